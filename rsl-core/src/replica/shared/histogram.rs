//! Histograms whose bucket bounds double. They are cheap enough to update for every decree.

use std::time::Duration;

/// A histogram. Bucket `i` counts the values up to `2^(LOWEST + i)` that do not fall into an earlier bucket.
/// Values that are too large for the last bucket fall into no bucket, but are included in `count`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Histogram<const LOWEST: u32, const BUCKETS: usize> {
    buckets: [u64; BUCKETS],
    /// The number of values.
    pub(crate) count: u64,
    /// The sum of the values.
    pub(crate) sum: u64,
}

/// A histogram of durations in microseconds, with bucket bounds from 32 us to 8.4 s.
pub(crate) type Times = Histogram<5, 19>;
/// A histogram of counts, with bucket bounds from 1 to 65,536.
pub(crate) type Sizes = Histogram<0, 17>;

impl<const LOWEST: u32, const BUCKETS: usize> Default for Histogram<LOWEST, BUCKETS> {
    fn default() -> Self {
        Histogram { buckets: [0; BUCKETS], count: 0, sum: 0 }
    }
}

impl<const LOWEST: u32, const BUCKETS: usize> Histogram<LOWEST, BUCKETS> {
    pub(crate) fn add(&mut self, value: u64) {
        self.count += 1;
        self.sum += value;
        // Find the smallest `power` with `value <= 2^power`.
        let power = u64::BITS - value.saturating_sub(1).leading_zeros();
        if let Some(bucket) = self.buckets.get_mut(power.saturating_sub(LOWEST) as usize) {
            *bucket += 1;
        }
    }

    /// The upper bound of each bucket, and the number of values in it.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        (LOWEST..).map(|power| 1 << power).zip(self.buckets)
    }
}

impl Times {
    pub(crate) fn took(&mut self, time: Duration) {
        self.add(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A value equal to a bound belongs to the bucket of that bound, as Prometheus defines it.
    #[test]
    fn values_are_in_the_first_bucket_that_holds_them() {
        let mut sizes = Histogram::<1, 3>::default();
        for value in [0, 1, 2, 3, 4, 5, 8, 9, 1000] {
            sizes.add(value);
        }
        assert_eq!(sizes.buckets().collect::<Vec<_>>(), [(2, 3), (4, 2), (8, 2)]);
        assert_eq!((sizes.count, sizes.sum), (9, 1032));
        let mut times = Times::default();
        times.took(Duration::from_micros(32));
        times.took(Duration::from_millis(1));
        let filled: Vec<_> = times.buckets().filter(|(_, count)| *count > 0).collect();
        assert_eq!(filled, [(32, 1), (1024, 1)]);
        assert_eq!(times.buckets().last().map(|(bound, _)| bound), Some(8_388_608));
    }
}
