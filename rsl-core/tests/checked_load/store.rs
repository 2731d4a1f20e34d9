//! The replicated application: a sum for each key.

use std::io::{self, Read, Write};
use std::time::Duration;

use rsl_core::replicated::{Application, Codec};

pub(crate) const KEYS: u8 = 4;
/// What a command takes. The replay of a restart then lasts long enough for calls to meet it.
const WORK: Duration = Duration::from_micros(300);

/// Adds to a sum. Each write has another amount, so that a sum shows which writes it contains, and how often.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Add {
    pub(crate) key: u8,
    pub(crate) amount: u64,
    /// Bytes that only fill the log.
    pub(crate) padding: usize,
}

impl Codec for Add {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&[self.key])?;
        self.amount.encode(into)?;
        into.write_all(&vec![0; self.padding])
    }

    fn decode(bytes: &[u8]) -> io::Result<Add> {
        let ([key, amount @ ..], padding) =
            bytes.split_first_chunk::<9>().ok_or(io::ErrorKind::InvalidData)?;
        Ok(Add { key: *key, amount: u64::decode(amount)?, padding: padding.len() })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Store([u64; KEYS as usize]);

impl Store {
    pub(crate) fn get(&self, key: u8) -> u64 {
        self.0[usize::from(key)]
    }
}

impl Application for Store {
    type Command = Add;
    /// The sum before.
    type Answer = u64;

    fn apply(&mut self, Add { key, amount, .. }: Add) -> u64 {
        std::thread::sleep(WORK);
        let before = self.get(key);
        self.0[usize::from(key)] += amount;
        before
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|sum| sum.encode(into))
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        for sum in &mut self.0 {
            let mut bytes = [0; 8];
            from.read_exact(&mut bytes)?;
            *sum = u64::from_le_bytes(bytes);
        }
        Ok(())
    }
}
