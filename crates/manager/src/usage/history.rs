//! What one node or service used over the last day: every few seconds for the last minutes, and the means of longer spans
//! before that.

use std::collections::VecDeque;

use prost_types::Timestamp;
use swarm_api::UsageSample;

/// Numbers of a sample.
const NUMBERS: usize = 6;
/// How many samples of the level before make one, and how many are kept. With one every five seconds: ten minutes of them,
/// three hours of minutes, and a day of ten minutes each.
const LEVELS: [(usize, usize); 3] = [(1, 120), (12, 180), (10, 144)];

/// A sample in 28 bytes. Its numbers are exact to seven digits.
#[derive(Clone, Copy, Debug, Default)]
struct Packed {
    /// Seconds since 1970.
    at: u32,
    numbers: [f32; NUMBERS],
}

impl Packed {
    fn of(sample: &UsageSample) -> Self {
        let at = sample.at.map_or(0, |at| at.seconds);
        let numbers = [
            sample.nano_cpus,
            sample.memory_bytes,
            sample.received_rate,
            sample.sent_rate,
            sample.disk_bytes,
            sample.disk_total,
        ];
        Self { at: seconds(at), numbers: numbers.map(|number| number as f32) }
    }

    fn sample(&self) -> UsageSample {
        let [cpus, memory, received, sent, disk, total] = self.numbers.map(|number| number as u64);
        UsageSample {
            at: Some(Timestamp { seconds: self.at.into(), nanos: 0 }),
            nano_cpus: cpus,
            memory_bytes: memory,
            received_rate: received,
            sent_rate: sent,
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
    samples: VecDeque<Packed>,
    /// The sum of those that have yet to make one.
    sum: [f32; NUMBERS],
    count: usize,
}

impl Level {
    /// Returns the mean once there are `of` samples.
    fn add(&mut self, sample: Packed, of: usize, most: usize) -> Option<Packed> {
        self.sum.iter_mut().zip(sample.numbers).for_each(|(sum, number)| *sum += number);
        self.count += 1;
        if self.count < of {
            return None;
        }
        let numbers = std::mem::take(&mut self.sum).map(|sum| sum / self.count as f32);
        self.count = 0;
        let mean = Packed { at: sample.at, numbers };
        if self.samples.len() == most {
            self.samples.pop_front();
        } else if self.samples.is_empty() {
            self.samples.reserve_exact(most);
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
        let mut next = Packed::of(sample);
        for (level, (of, most)) in self.0.iter_mut().zip(LEVELS) {
            let Some(mean) = level.add(next, of, most) else { return };
            next = mean;
        }
    }

    /// The samples since a time in seconds since 1970, the oldest first. What is known more exactly is not repeated as a mean.
    pub fn since(&self, from: i64) -> Vec<UsageSample> {
        let (from, mut until) = (seconds(from), u32::MAX);
        let mut newest_first = Vec::new();
        for level in &self.0 {
            let wanted = level.samples.iter().rev().filter(|s| s.at >= from && s.at < until);
            newest_first.extend(wanted.map(Packed::sample));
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
            let at = Some(Timestamp { seconds: number * 5, nanos: 0 });
            let memory_bytes = number.unsigned_abs();
            history.push(&UsageSample { at, memory_bytes, ..UsageSample::default() });
        }
        history
    }

    fn times(samples: &[UsageSample]) -> Vec<i64> {
        samples.iter().map(|sample| sample.at.unwrap().seconds).collect()
    }

    #[test]
    fn what_is_older_than_ten_minutes_is_known_by_its_means() {
        let samples = history(156).since(0);
        assert_eq!(times(&samples)[..5], [60, 120, 180, 185, 190]);
        assert_eq!((samples[0].memory_bytes, samples.len()), (6, 3 + 120));
        assert_eq!(times(&history(156).since(770)), [770, 775, 780]);
    }

    #[test]
    fn a_week_takes_no_more_than_a_day_and_stays_in_order() {
        let week = 7 * 24 * 3600;
        let history = history(week / 5);
        let samples = history.since(0);
        assert!(times(&samples).is_sorted_by(|a, b| a < b));
        assert!(times(&samples)[0] > week - 25 * 3600, "{:?}", samples[0]);
        let bytes: usize =
            history.0.iter().map(|l| l.samples.capacity() * size_of::<Packed>()).sum();
        assert!(bytes < 13_000, "{bytes}");
    }
}
