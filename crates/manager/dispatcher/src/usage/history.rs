//! Multi-resolution usage history of a node or service for the last day. Recent samples have full
//! resolution, and older ones are averaged.

use std::collections::VecDeque;

use prost_types::Timestamp;
use swarm_api::time::UnixTime;
use swarm_rpc::UsageSample;

/// Number of values per sample.
const VALUE_COUNT: usize = 6;
/// With 5 s samples, the levels hold 10 minutes at 5 s, 3 hours at 1 minute, and 1 day at 10
/// minutes.
const LEVELS: [Resolution; 3] = [
    Resolution { factor: 1, capacity: 120 },
    Resolution { factor: 12, capacity: 180 },
    Resolution { factor: 10, capacity: 144 },
];

/// The parameters of one level.
struct Resolution {
    /// Number of samples of the previous level that are averaged into one.
    factor: usize,
    /// Number of samples that the level keeps.
    capacity: usize,
}

/// A sample packed into 28 bytes, with about seven significant digits per value.
#[derive(Clone, Copy, Debug, Default)]
struct PackedSample {
    /// Seconds since the epoch.
    timestamp: u32,
    values: [f32; VALUE_COUNT],
}

impl PackedSample {
    fn pack(sample: &UsageSample) -> Self {
        let at = sample.timestamp.map_or(0, |at| at.seconds);
        let values = [
            sample.nano_cpus,
            sample.memory_bytes,
            sample.rx_rate,
            sample.tx_rate,
            sample.disk_bytes,
            sample.disk_total,
        ];
        Self { timestamp: clamp_seconds(at), values: values.map(|value| value as f32) }
    }

    fn unpack(&self) -> UsageSample {
        let [cpus, memory, received, sent, disk, total] = self.values.map(|value| value as u64);
        UsageSample {
            timestamp: Some(Timestamp { seconds: self.timestamp.into(), nanos: 0 }),
            nano_cpus: cpus,
            memory_bytes: memory,
            rx_rate: received,
            tx_rate: sent,
            disk_bytes: disk,
            disk_total: total,
        }
    }
}

fn clamp_seconds(secs: i64) -> u32 {
    u32::try_from(secs.max(0)).unwrap_or(u32::MAX)
}

/// Samples at one resolution.
#[derive(Clone, Debug, Default)]
struct Level {
    samples: VecDeque<PackedSample>,
    /// Sum of the input samples that have not been averaged yet.
    sum: [f32; VALUE_COUNT],
    /// Number of input samples in `sum`.
    count: usize,
}

impl Level {
    /// Accumulates `sample`. Stores and returns the mean after every `factor` samples.
    fn add(
        &mut self,
        sample: PackedSample,
        factor: usize,
        capacity: usize,
    ) -> Option<PackedSample> {
        for (sum, value) in self.sum.iter_mut().zip(sample.values) {
            *sum += value;
        }
        self.count += 1;
        if self.count < factor {
            return None;
        }

        let values = std::mem::take(&mut self.sum).map(|sum| sum / self.count as f32);
        self.count = 0;
        let mean = PackedSample { timestamp: sample.timestamp, values };

        if self.samples.len() == capacity {
            self.samples.pop_front();
        } else if self.samples.is_empty() {
            // Allocate the final size at once, so that growth does not overshoot it.
            self.samples.reserve_exact(capacity);
        }
        self.samples.push_back(mean);
        Some(mean)
    }
}

/// Usage history of a node or service, with the finest level first. Uses at most 13 KB.
#[derive(Clone, Debug, Default)]
pub struct History([Level; LEVELS.len()]);

impl History {
    /// Appends a sample.
    pub fn push(&mut self, sample: &UsageSample) {
        // Each level passes the mean that it completes on to the next coarser level.
        let mut next = PackedSample::pack(sample);
        for (level, Resolution { factor, capacity }) in self.0.iter_mut().zip(LEVELS) {
            let Some(mean) = level.add(next, factor, capacity) else { return };
            next = mean;
        }
    }

    /// Returns the samples since `from`, oldest first, at the highest available resolution.
    pub fn since(&self, from: UnixTime) -> Vec<UsageSample> {
        // Each level contributes only the period before the oldest sample of the finer levels.
        let from = clamp_seconds(Timestamp::from(from).seconds);
        let mut until = u32::MAX;
        let mut newest_first = Vec::new();
        for level in &self.0 {
            let in_range =
                level.samples.iter().rev().filter(|s| s.timestamp >= from && s.timestamp < until);
            newest_first.extend(in_range.map(PackedSample::unpack));
            until = level.samples.front().map_or(until, |oldest| oldest.timestamp.min(until));
        }

        newest_first.reverse();
        newest_first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a history of `count` samples, five seconds apart, with the sequence number as memory
    /// usage.
    fn history(count: i64) -> History {
        let mut history = History::default();
        for number in 1..=count {
            let timestamp = Some(Timestamp { seconds: number * 5, nanos: 0 });
            let memory_bytes = number.unsigned_abs();
            history.push(&UsageSample { timestamp, memory_bytes, ..UsageSample::default() });
        }
        history
    }

    fn times(samples: &[UsageSample]) -> Vec<i64> {
        samples.iter().map(|sample| sample.timestamp.unwrap().seconds).collect()
    }

    #[test]
    fn averages_samples_older_than_ten_minutes() {
        let samples = history(156).since(UnixTime::EPOCH);
        assert_eq!(times(&samples)[..5], [60, 120, 180, 185, 190]);
        assert_eq!((samples[0].memory_bytes, samples.len()), (6, 3 + 120));

        let from = UnixTime::from(Timestamp { seconds: 770, nanos: 0 });
        assert_eq!(times(&history(156).since(from)), [770, 775, 780]);
    }

    #[test]
    fn history_is_bounded_and_ordered() {
        let week = 7 * 24 * 3600;
        let history = history(week / 5);
        let samples = history.since(UnixTime::EPOCH);
        assert!(times(&samples).is_sorted_by(|a, b| a < b));
        assert!(times(&samples)[0] > week - 25 * 3600, "{:?}", samples[0]);
        let bytes: usize =
            history.0.iter().map(|l| l.samples.capacity() * size_of::<PackedSample>()).sum();
        assert!(bytes < 13_000, "{bytes}");
    }
}
