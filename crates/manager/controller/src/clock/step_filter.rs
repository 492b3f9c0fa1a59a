//! Follows a wall clock, but accepts a step only after it has lasted for a day. The time for which
//! the daemon was not running counts as a step, because nothing has observed it.

use std::time::{Duration, Instant};

use swarm_api::time::UnixTime;

use super::STEP_TOLERANCE;

/// Time after which a step that was not undone is accepted as a correction.
const STEP_PROBATION: Duration = Duration::from_secs(24 * 3600);
/// Interval at which a daemon must store a [`Checkpoint`].
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Largest gap since the last checkpoint that is accepted at once. It covers a reboot.
const RESTART_TOLERANCE: Duration = Duration::from_secs(15 * 60);

/// The state of a clock that a daemon must remember across a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The time without the unconfirmed step, if any.
    pub accepted: UnixTime,
    /// The earliest step that is still on probation.
    pub step: Option<Step>,
}

/// A step that has not been accepted yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The time with this step, but without later ones.
    pub time: UnixTime,
    /// Time for which the step has been observed.
    pub age: Duration,
}

pub(super) struct StepFilter {
    state: Checkpoint,
    updated_at: Instant,
}

impl StepFilter {
    /// Creates a filter that accepts `time`, which was read at `now`.
    pub(super) fn new(time: UnixTime, now: Instant) -> Self {
        Self { state: Checkpoint { accepted: time, step: None }, updated_at: now }
    }

    /// Continues from the `checkpoint` of an earlier process.
    pub(super) fn resume(checkpoint: Checkpoint, time: UnixTime, now: Instant) -> Self {
        if distance(time, checkpoint.accepted) <= RESTART_TOLERANCE {
            return Self::new(time, now);
        }
        Self { state: checkpoint, updated_at: now }
    }

    /// Records that the clock shows `time` at `now`, and returns the new state.
    pub(super) fn update(&mut self, time: UnixTime, now: Instant) -> Checkpoint {
        let elapsed = now.saturating_duration_since(self.updated_at);
        let mut accepted = self.state.accepted + elapsed;
        let step = self.state.step.map(|Step { time, age }| Step {
            time: time + elapsed,
            age: age.saturating_add(elapsed),
        });

        // A later step in the same direction, such as each night of a machine that is switched off,
        // does not undo the first one. But it gets a probation of the same length afterwards.
        let earliest = accepted.min(time) - STEP_TOLERANCE;
        let latest = accepted.max(time) + STEP_TOLERANCE;
        let mut step = step.filter(|step| (earliest..=latest).contains(&step.time));
        if let Some(confirmed) = step.take_if(|step| step.age >= STEP_PROBATION) {
            accepted = confirmed.time;
        }

        *self = Self::new(time, now);
        if distance(time, accepted) > STEP_TOLERANCE {
            let step = step.unwrap_or(Step { time, age: Duration::ZERO });
            self.state = Checkpoint { accepted, step: Some(step) };
        }
        self.state
    }
}

fn distance(a: UnixTime, b: UnixTime) -> Duration {
    a.max(b).saturating_duration_since(a.min(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const START: UnixTime = UnixTime::from_nanos(1_700_000_000_000_000_000);

    #[test]
    fn forward_step_counts_only_after_a_day() {
        let start = Instant::now();
        let mut filter = StepFilter::new(START, start);
        let mut accepted_at = |hours: u32, offset_hours: u32| {
            filter.update(START + HOUR * (hours + offset_hours), start + HOUR * hours).accepted
        };

        assert_eq!(accepted_at(1, 0), START + HOUR);
        assert_eq!(accepted_at(2, 9000), START + HOUR * 2);
        assert_eq!(accepted_at(3, 0), START + HOUR * 3, "the step was undone");
        assert_eq!(accepted_at(4, 50), START + HOUR * 4);
        assert_eq!(accepted_at(27, 50), START + HOUR * 27);
        assert_eq!(accepted_at(28, 50), START + HOUR * 78);
    }

    #[test]
    fn second_step_gets_a_whole_probation() {
        let start = Instant::now();
        let mut filter = StepFilter::new(START, start);
        let mut accepted_at = |hours: u32, offset_hours: u32| {
            filter.update(START + HOUR * (hours + offset_hours), start + HOUR * hours).accepted
        };

        accepted_at(0, 1);
        accepted_at(23, 9000);
        assert_eq!(accepted_at(24, 9000), START + HOUR * 25, "only the first step is confirmed");
        accepted_at(47, 50);
        assert_eq!(accepted_at(48, 50), START + HOUR * 49);
        assert_eq!(accepted_at(71, 50), START + HOUR * 121);
    }

    #[test]
    fn restarts_neither_end_nor_extend_the_probation() {
        let mut checkpoint = Checkpoint { accepted: START, step: None };
        let mut time = START + HOUR * 9000;
        let mut run_for_ten_hours = || {
            let start = Instant::now();
            let mut filter = StepFilter::resume(checkpoint, time, start);
            filter.update(time, start);
            time += HOUR * 10;
            checkpoint = filter.update(time, start + HOUR * 10);
            checkpoint.accepted
        };

        assert_eq!(run_for_ten_hours(), START + HOUR * 10);
        assert_eq!(run_for_ten_hours(), START + HOUR * 20);
        assert_eq!(run_for_ten_hours(), START + HOUR * 9030);
    }

    #[test]
    fn clock_that_is_behind_at_the_start_is_not_accepted() {
        let checkpoint = Checkpoint { accepted: START, step: None };
        let now = Instant::now();
        let mut filter = StepFilter::resume(checkpoint, START - HOUR * 30, now);
        assert_eq!(filter.update(START - HOUR * 29, now + HOUR).accepted, START + HOUR);
    }

    #[test]
    fn reboot_is_no_step() {
        let checkpoint = Checkpoint { accepted: START, step: None };
        let time = START + CHECKPOINT_INTERVAL * 2;
        let now = Instant::now();
        assert_eq!(StepFilter::resume(checkpoint, time, now).update(time, now).accepted, time);
    }
}
