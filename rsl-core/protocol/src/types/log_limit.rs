//! Limits log lines that one peer or one fault could repeat without end.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Instant;

/// The shortest time between two lines for one key.
const INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of keys that are tracked at a time. The lines of further keys are left out, and counted
/// together.
const MAX_KEYS: usize = 16;

/// Allows one log line a minute for each key, and counts the lines that were left out. A key distinguishes
/// the causes of a line: a peer, an address, or `()` if there is only one cause.
#[derive(Clone, Debug)]
pub struct LogLimit<K = ()> {
    entries: BTreeMap<K, Entry>,
    /// The number of log lines that were suppressed for keys that did not fit into the table, or have been
    /// removed from it.
    untracked_left_out: u64,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// When a line was last logged.
    logged_at: Instant,
    /// The number of lines that were suppressed since the last logged line.
    left_out: u64,
}

impl<K> Default for LogLimit<K> {
    fn default() -> LogLimit<K> {
        LogLimit { entries: BTreeMap::new(), untracked_left_out: 0 }
    }
}

impl<K: Ord> LogLimit<K> {
    /// Decides whether a line for `key` may be logged now. If so, returns the number of lines that were
    /// suppressed since the last logged line.
    pub fn allows(&mut self, now: Instant, key: K) -> Option<u64> {
        if let Some(entry) = self.entries.get_mut(&key) {
            if now.since(entry.logged_at) < INTERVAL {
                entry.left_out += 1;
                return None;
            }
            let left_out = entry.left_out;
            *entry = Entry { logged_at: now, left_out: 0 };
            return Some(left_out);
        }
        // The key is new. A full table first drops the keys whose interval is over.
        if self.entries.len() >= MAX_KEYS {
            for (_, expired) in self.entries.extract_if(.., |_, entry| now.since(entry.logged_at) >= INTERVAL)
            {
                self.untracked_left_out += expired.left_out;
            }
        }
        if self.entries.len() >= MAX_KEYS {
            self.untracked_left_out += 1;
            return None;
        }
        self.entries.insert(key, Entry { logged_at: now, left_out: 0 });
        Some(std::mem::take(&mut self.untracked_left_out))
    }
}

/// A [`LogLimit`] for each topic, so that a topic with many keys does not suppress the lines of other topics.
/// The topics must come from a fixed list.
#[derive(Clone, Debug)]
pub struct TopicLimits<T, K>(BTreeMap<T, LogLimit<K>>);

impl<T, K> Default for TopicLimits<T, K> {
    fn default() -> TopicLimits<T, K> {
        TopicLimits(BTreeMap::new())
    }
}

impl<T: Ord, K: Ord> TopicLimits<T, K> {
    /// See [`LogLimit::allows`].
    pub fn allows(&mut self, now: Instant, (topic, key): (T, K)) -> Option<u64> {
        self.0.entry(topic).or_default().allows(now, key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    /// One line a minute for each cause. The next line counts the ones that were left out [HARD-101].
    #[test]
    fn repeated_lines_are_counted_instead_of_logged() {
        let mut limit = LogLimit::default();
        assert_eq!(limit.allows(at(100), "a"), Some(0));
        for second in 100..160 {
            assert_eq!(limit.allows(at(second), "a"), None);
        }
        assert_eq!(limit.allows(at(130), "b"), Some(0), "another cause is told at once");
        assert_eq!(limit.allows(at(160), "a"), Some(60));
        assert_eq!(limit.allows(at(220), "a"), Some(0));
    }

    /// [HARD-101]
    #[test]
    fn many_causes_of_one_line_silence_no_other() {
        let mut limits = TopicLimits::default();
        assert_eq!((0..1000).filter_map(|peer| limits.allows(at(100), ("refusal", peer))).count(), MAX_KEYS);
        assert_eq!(limits.allows(at(100), ("lost files", 0)), Some(0));
    }

    /// A peer that causes new keys all the time gets no more lines and no more memory [HARD-101].
    #[test]
    fn the_number_of_causes_is_bounded() {
        let mut limit = LogLimit::default();
        let lines = |limit: &mut LogLimit<u64>, second: u64| {
            (0..1000).filter_map(|key| limit.allows(at(second), second * 1000 + key)).collect::<Vec<u64>>()
        };
        assert_eq!(lines(&mut limit, 100), [0; MAX_KEYS]);
        assert!(lines(&mut limit, 101).is_empty());
        let later = lines(&mut limit, 161);
        assert_eq!((later.len(), later[0]), (MAX_KEYS, 2000 - MAX_KEYS as u64));
        assert_eq!(limit.entries.len(), MAX_KEYS);
    }
}
