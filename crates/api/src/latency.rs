//! Latency histograms of the HTTP ingress (`HttpTraffic.latency_buckets`). The buckets are part of
//! the protocol between nodes and managers, and must not change.
//!
//! Bounds grow by a factor of about 1.41, from 250 µs to 65.5 s. The last bucket has no upper
//! bound.

use std::time::Duration;

/// Number of buckets in a histogram.
pub const BUCKET_COUNT: usize = 38;

/// Inclusive upper bounds, in microseconds.
const BOUNDS: [u64; BUCKET_COUNT - 1] = {
    let mut bounds = [0; BUCKET_COUNT - 1];
    let mut index = 0;
    while index < bounds.len() {
        bounds[index] = (if index % 2 == 0 { 250 } else { 354 }) << (index / 2);
        index += 1;
    }
    bounds
};

/// Returns the index of the bucket that counts `latency`.
pub fn bucket(latency: Duration) -> usize {
    let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
    BOUNDS.partition_point(|bound| *bound < micros)
}

/// Returns the inclusive upper bound of a bucket, or `None` for the last one.
pub fn upper_bound(index: usize) -> Option<Duration> {
    BOUNDS.get(index).copied().map(Duration::from_micros)
}

/// Returns the upper bound of the bucket that contains the quantile `q` (0 to 1), or `None` if the
/// histogram is empty. A quantile in the last bucket is reported as that bucket's lower bound.
pub fn quantile(counts: &[u64], q: f64) -> Option<Duration> {
    let total = counts.iter().fold(0, |sum: u64, count| sum.saturating_add(*count));
    let rank = ((total as f64 * q).ceil() as u64).min(total).max(1);

    let mut seen: u64 = 0;
    for (index, count) in counts.iter().enumerate() {
        seen = seen.saturating_add(*count);
        if seen >= rank {
            return upper_bound(index.min(BOUNDS.len() - 1));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_inclusive() {
        for index in 0..BUCKET_COUNT - 1 {
            let bound = upper_bound(index).unwrap();
            assert_eq!(bucket(bound), index);
            assert_eq!(bucket(bound + Duration::from_micros(1)), index + 1);
        }
        assert_eq!(bucket(Duration::MAX), BUCKET_COUNT - 1);
        assert_eq!(upper_bound(BUCKET_COUNT - 1), None);
    }

    #[test]
    fn quantile_selects_bucket_by_rank() {
        let mut counts = [0; BUCKET_COUNT];
        assert_eq!(quantile(&counts, 0.5), None);
        (counts[4], counts[BUCKET_COUNT - 1]) = (99, 1);
        assert_eq!(quantile(&counts, 0.0), Some(Duration::from_millis(1)));
        assert_eq!(quantile(&counts, 0.99), Some(Duration::from_millis(1)));
        assert_eq!(quantile(&counts, 1.0), Some(Duration::from_millis(65_536)));
    }
}
