//! Latency buckets whose bounds grow by 9% (`HttpTraffic.fine_latency_buckets`). With the coarse
//! ones, a canary that is twice as slow could stay within a tolerance of 25%.
//!
//! Each coarse bucket between the first and the last is divided into four.

use std::time::Duration;

/// Ratios of the fine bounds to the coarse bound below them, in thousandths.
const STEPS: [u64; 4] = [1000, 1091, 1189, 1297];

/// Number of buckets in a histogram.
pub const BUCKET_COUNT: usize = (super::BUCKET_COUNT - 2) * STEPS.len() + 2;

/// Inclusive upper bounds, in microseconds.
const BOUNDS: [u64; BUCKET_COUNT - 1] = {
    let mut bounds = [0; BUCKET_COUNT - 1];
    let mut index = 0;
    while index < bounds.len() {
        bounds[index] = super::BOUNDS[index / STEPS.len()] * STEPS[index % STEPS.len()] / 1000;
        index += 1;
    }
    bounds
};

/// Returns the index of the bucket that counts `latency`.
pub fn bucket(latency: Duration) -> usize {
    let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
    BOUNDS.partition_point(|bound| *bound < micros)
}

/// Returns the coarse bucket that contains the fine bucket `index`.
pub fn to_coarse(index: usize) -> usize {
    index.div_ceil(STEPS.len())
}

/// Returns the fine bucket with the same upper bound as the coarse bucket `index`.
pub fn from_coarse(index: usize) -> usize {
    index.saturating_mul(STEPS.len()).min(BUCKET_COUNT - 1)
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
            return Some(Duration::from_micros(BOUNDS[index.min(BOUNDS.len() - 1)]));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingress::latency;

    #[test]
    fn buckets_subdivide_the_coarse_ones() {
        for micros in BOUNDS.into_iter().flat_map(|bound| [bound, bound + 1]) {
            let time = Duration::from_micros(micros);
            let coarse = latency::bucket(time);
            assert_eq!(to_coarse(bucket(time)), coarse, "{time:?}");
            assert_eq!(to_coarse(from_coarse(coarse)), coarse, "{time:?}");
        }
    }

    #[test]
    fn quantile_selects_bucket_by_rank() {
        let mut counts = [0; BUCKET_COUNT];
        assert_eq!(quantile(&counts, 0.5), None);
        (counts[16], counts[BUCKET_COUNT - 1]) = (99, 1);
        assert_eq!(quantile(&counts, 0.0), Some(Duration::from_millis(1)));
        assert_eq!(quantile(&counts, 0.99), Some(Duration::from_millis(1)));
        assert_eq!(quantile(&counts, 1.0), Some(Duration::from_millis(65_536)));
    }
}
