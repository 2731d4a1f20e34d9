//! Writes with an idempotency key.

use std::io;
use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::{Replicable, Replicated, WriteError};
use crate::node::replicated::{Key, Kind, Time};

const LONGEST_KEY: usize = 1024;
/// The shortest time for which an idempotency key is retained. The members' clocks may differ by this much,
/// so a shorter retention could expire before the request arrives.
const SHORTEST_RETENTION: Duration = Duration::from_secs(1);

/// Validates an idempotency key. Returns the key's hash, and how long to keep the key, in microseconds.
fn encoded(key: &[u8], retention: Duration) -> Result<([u64; 2], u64), WriteError> {
    let invalid = |why: String| Err(WriteError::Invalid(io::Error::new(io::ErrorKind::InvalidInput, why)));
    if key.is_empty() {
        return invalid("its key is empty".to_owned());
    } else if key.len() > LONGEST_KEY {
        return invalid(format!("its key has {} bytes, and the limit is {LONGEST_KEY}", key.len()));
    } else if retention.is_zero() {
        return invalid("the retention of its key is zero".to_owned());
    }
    // Clients choose the keys, so the hash must not let a client find a key that collides with another
    // client's key.
    let digest = Sha256::digest(key);
    let (words, _) = digest.as_chunks();
    let retention = u64::try_from(retention.max(SHORTEST_RETENTION).as_micros()).unwrap_or(u64::MAX);
    Ok(([words[0], words[1]].map(u64::from_le_bytes), retention))
}

/// Binds a key to the bytes of a client's request, as [`Replicated::write_idempotent`] does.
#[must_use]
pub fn with_request(key: Key, request: &[u8]) -> Key {
    Key { request: Some(Sha256::digest(request).into()), ..key }
}

impl<A: Replicable> Replicated<A> {
    /// Like [`write_once_anywhere`](Self::write_once_anywhere), with an idempotency key of 1 to 1,024 bytes.
    /// The set remembers the key for `retention` (at least one second), measured from the start of the first
    /// call. During that time, a retry at any member gets the answer of the first call, or
    /// [`WriteError::AnswerLost`]. Afterwards the key is treated as new. A retry must reach the log within
    /// that time, so `retention` has to cover the timeouts of all attempts.
    ///
    /// `request` is what the client has asked for, such as the method, path and body of an HTTP request. A
    /// call is a retry exactly if it has the same key and the same `request`, byte for byte. The commands are
    /// not compared, so each attempt may put a new random id into its command. Only the SHA-256 of `request`
    /// is replicated, so it may have any length.
    ///
    /// A key that was first written without a request, as the C ABI allows, is compared by its command.
    ///
    /// # Errors
    /// The errors of [`write_anywhere`](Self::write_anywhere), and these:
    ///
    /// | error | when |
    /// |---|---|
    /// | [`WriteError::OtherCommand`] | the key belongs to another request, whose command stands |
    /// | [`WriteError::KeysFull`] | the keys fill the [`key_memory`](super::Settings::key_memory) |
    /// | [`WriteError::AnswerLost`] | later answers have evicted the first answer |
    /// | [`WriteError::KeyExpired`] | the retention was over before the request got into the log |
    ///
    /// Do not retry after the last two, because a retry after the retention is applied again.
    pub async fn write_idempotent(
        &self,
        key: impl AsRef<[u8]>,
        request: impl AsRef<[u8]>,
        retention: Duration,
        command: &A::Command,
        timeout: Duration,
    ) -> Result<A::Answer, WriteError> {
        // The block frees what the caller has passed by value, and keeps the hashes out of the future.
        {
            let (key, request) = (key, request);
            let key = with_request(self.key(key.as_ref(), retention)?, request.as_ref());
            self.forward(Kind::Keyed(key), command, timeout)
        }
        .await
    }

    pub(super) fn key(&self, key: &[u8], retention: Duration) -> Result<Key, WriteError> {
        let (hash, retention) = encoded(key, retention)?;
        let (core, shared) = (&self.inner.machine.core, self.inner.replica.shared());
        let key = core.key(hash, retention, shared.config.key_memory.as_bytes());
        let clocks = || (Time::reaching(self.inner.wall_clock.now()), shared.clock.now());
        Ok(core.within_share(key, &shared.service, clocks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Logs and checkpoints hold this hash.
    #[test]
    fn the_hash_is_the_beginning_of_sha_256() {
        let (hash, retention) = encoded(b"abc", Duration::from_millis(1)).unwrap();
        assert_eq!(hash.map(u64::swap_bytes), [0xba78_16bf_8f01_cfea, 0x4141_40de_5dae_2223]);
        assert_eq!(retention, 1_000_000);
    }
}
