//! Large values that make the state outgrow the witness's memory, and fill the logs when they are replaced.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::suites::containers::stack::{Member, Stack};
use crate::suites::containers::until;

/// With its key, a command has just under 1 MiB.
const VALUE_LEN: usize = (1 << 20) - 100;
const PREFIX: &str = "ballast-";
const TIMEOUT: Duration = Duration::from_secs(10);

/// Write `n` goes to the key `n % keys`, and its value begins with `n`.
pub(super) struct Ballast {
    pub(super) keys: usize,
    acknowledged: usize,
    filler: String,
}

impl Ballast {
    pub(super) fn new(keys: usize) -> Ballast {
        // Even a compressed checkpoint of these random characters has over four fifths of their size.
        let mut random = 1_u64;
        let letters = std::iter::repeat_with(|| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(random.to_be_bytes()[0])
        });
        let is_plain = |letter: &char| letter.is_ascii_graphic() && !matches!(letter, '"' | '\\');
        let filler = letters.filter(is_plain).take(VALUE_LEN).collect();
        Ballast { keys, acknowledged: 0, filler }
    }

    fn value(&self, write: usize) -> String {
        format!("{write}:{}", self.filler)
    }

    /// Makes so many further writes at this member, each until it is acknowledged.
    pub(super) fn write(&mut self, stack: &Stack, member: Member, count: usize) -> Result<()> {
        for _ in 0..count {
            let key = format!("{PREFIX}{}", self.acknowledged % self.keys);
            let value = self.value(self.acknowledged);
            until(&format!("{key} is written"), || stack.put(member, &key, &value, TIMEOUT).expect(200))?;
            self.acknowledged += 1;
        }
        Ok(())
    }

    /// Every key must have the value of its last write.
    pub(super) fn check(&self, stack: &Stack, member: Member) -> Result<()> {
        for write in self.acknowledged - self.keys..self.acknowledged {
            let found = stack.get_patiently(member, &format!("{PREFIX}{}", write % self.keys)).body;
            ensure!(found == self.value(write), "member {member} has {found:.20} for large write {write}");
        }
        Ok(())
    }
}
