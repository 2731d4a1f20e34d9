//! The request generator of the host contract (`replicate-random`). Every host generates the same
//! requests.

/// The request generator of `replicate-random`.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Default for Random {
    fn default() -> Self {
        Self(88_172_645_463_325_252)
    }
}

impl Random {
    /// A generator that starts from a seed.
    pub fn seeded(seed: u64) -> Self {
        Self(seed | 1)
    }

    /// The next request of `size` bytes.
    pub fn request(&mut self, size: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(size + 8);
        while bytes.len() < size {
            self.0 ^= self.0 << 13;
            self.0 ^= self.0 >> 7;
            self.0 ^= self.0 << 17;
            bytes.extend(self.0.to_le_bytes());
        }
        bytes.truncate(size);
        // The state machine reserves a leading zero byte for its commands.
        if bytes.first() == Some(&0) {
            bytes[0] = 1;
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_requests_are_words_cut_to_size_that_never_look_like_commands() {
        let mut random = Random::seeded(6);
        let mut state: u64 = 7;
        let mut words = Vec::new();
        for _ in 0..3 {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            words.extend(state.to_le_bytes());
        }
        assert_eq!(random.request(20), words[..20]);
        let mut many = Random::default();
        assert!((0..5000).all(|_| many.request(1)[0] != 0));
    }
}
