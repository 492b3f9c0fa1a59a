//! Latency histograms of the HTTP ingress (`HttpTraffic.latency_buckets`). The buckets are part of
//! the protocol between nodes and managers, and must not change.
//!
//! Bounds grow by a factor of about 1.41, from 250 µs to 65.5 s. The last bucket has no upper
//! bound. That suits metrics, but comparisons need the [`fine`] buckets.

pub mod fine;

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
}
