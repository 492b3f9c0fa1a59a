//! What one node or service used over the last day: every few seconds for the last minutes, and the means of longer spans
//! before that.

use std::collections::VecDeque;

use prost_types::Timestamp;
use swarm_api::UsageSample;

/// Numbers of a sample.
const VALUE_COUNT: usize = 6;
/// How many samples of the level before make one, and how many are kept. With one every five seconds: ten minutes of them,
/// three hours of minutes, and a day of ten minutes each.
const LEVELS: [(usize, usize); 3] = [(1, 120), (12, 180), (10, 144)];

/// A sample in 28 bytes. Its numbers are exact to seven digits.
#[derive(Clone, Copy, Debug, Default)]
struct PackedSample {
    /// Seconds since 1970.
    at: u32,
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
        Self { at: seconds(at), values: values.map(|value| value as f32) }
    }

    fn unpack(&self) -> UsageSample {
        let [cpus, memory, received, sent, disk, total] = self.values.map(|value| value as u64);
        UsageSample {
            timestamp: Some(Timestamp { seconds: self.at.into(), nanos: 0 }),
            nano_cpus: cpus,
            memory_bytes: memory,
            rx_rate: received,
            tx_rate: sent,
            disk_bytes: disk,
            disk_total: total,
        }
    }
}

fn seconds(at: i64) -> u32 {
    u32::try_from(at.max(0)).unwrap_or(u32::MAX)
}

/// Samples at one distance.
#[derive(Clone, Debug, Default)]
struct Level {
    samples: VecDeque<PackedSample>,
    /// The sum of those that have yet to make one.
    sum: [f32; VALUE_COUNT],
    count: usize,
}

impl Level {
    /// Returns the mean once there are `of` samples.
    fn add(
        &mut self,
        sample: PackedSample,
        factor: usize,
        capacity: usize,
    ) -> Option<PackedSample> {
        self.sum.iter_mut().zip(sample.values).for_each(|(sum, value)| *sum += value);
        self.count += 1;
        if self.count < factor {
            return None;
        }
        let values = std::mem::take(&mut self.sum).map(|sum| sum / self.count as f32);
        self.count = 0;
        let mean = PackedSample { at: sample.at, values };
        if self.samples.len() == capacity {
            self.samples.pop_front();
        } else if self.samples.is_empty() {
            self.samples.reserve_exact(capacity);
        }
        self.samples.push_back(mean);
        Some(mean)
    }
}

/// The past of a node or service, in at most 13 KB.
#[derive(Clone, Debug, Default)]
pub struct History([Level; LEVELS.len()]);

impl History {
    /// Adds the newest sample.
    pub fn push(&mut self, sample: &UsageSample) {
        let mut next = PackedSample::pack(sample);
        for (level, (factor, capacity)) in self.0.iter_mut().zip(LEVELS) {
            let Some(mean) = level.add(next, factor, capacity) else { return };
            next = mean;
        }
    }

    /// The samples since a time in seconds since 1970, the oldest first. What is known more exactly is not repeated as a mean.
    pub fn since(&self, from: i64) -> Vec<UsageSample> {
        let (from, mut until) = (seconds(from), u32::MAX);
        let mut newest_first = Vec::new();
        for level in &self.0 {
            let in_range = level.samples.iter().rev().filter(|s| s.at >= from && s.at < until);
            newest_first.extend(in_range.map(PackedSample::unpack));
            until = level.samples.front().map_or(until, |oldest| oldest.at.min(until));
        }
        newest_first.reverse();
        newest_first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history of `count` samples, five seconds apart. Each has its number as its memory.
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
        let samples = history(156).since(0);
        assert_eq!(times(&samples)[..5], [60, 120, 180, 185, 190]);
        assert_eq!((samples[0].memory_bytes, samples.len()), (6, 3 + 120));
        assert_eq!(times(&history(156).since(770)), [770, 775, 780]);
    }

    #[test]
    fn history_is_bounded_and_ordered() {
        let week = 7 * 24 * 3600;
        let history = history(week / 5);
        let samples = history.since(0);
        assert!(times(&samples).is_sorted_by(|a, b| a < b));
        assert!(times(&samples)[0] > week - 25 * 3600, "{:?}", samples[0]);
        let bytes: usize =
            history.0.iter().map(|l| l.samples.capacity() * size_of::<PackedSample>()).sum();
        assert!(bytes < 13_000, "{bytes}");
    }
}
