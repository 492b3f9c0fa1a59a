//! Injectable wall clock, so that tests can control the time. Durations and sleeps use Tokio's
//! clock instead.
//!
//! A wall clock can *step*: jump in either direction, because it was wrong or now is. Code that has
//! derived timers from it restarts after [`Clock::wait_for_step`], and code that deletes old data
//! uses [`Clock::retention_time`].

use std::fmt::{Debug, Formatter};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use swarm_api::time::UnixTime;

/// Largest jump that is not a step.
const STEP_TOLERANCE: Duration = Duration::from_secs(2);
/// Interval between comparisons with the monotonic clock.
const STEP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a forward step that was not undone is accepted as a correction.
const STEP_PROBATION: Duration = Duration::from_secs(24 * 3600);

/// The steps of the system clock since this process first used it.
static SYSTEM_STEPS: LazyLock<Mutex<StepFilter>> =
    LazyLock::new(|| Mutex::new(StepFilter::new(SystemTime::now().into(), Instant::now())));

/// Wall clock time source. Cheap to clone.
#[derive(Clone)]
pub struct Clock {
    source: Arc<dyn Fn() -> SystemTime + Send + Sync>,
    /// `None` for the clock of a test, which jumps to let time pass.
    steps: Option<&'static Mutex<StepFilter>>,
}

impl Clock {
    /// Returns the system clock.
    pub fn system() -> Self {
        Self { source: Arc::new(SystemTime::now), steps: Some(LazyLock::force(&SYSTEM_STEPS)) }
    }

    /// Creates a clock backed by the `now` callback.
    pub fn new(now: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self { source: Arc::new(now), steps: None }
    }

    /// Returns the current time.
    pub fn now(&self) -> UnixTime {
        self.system_time().into()
    }

    /// Returns the current time in the type that certificates and tokens use.
    pub fn system_time(&self) -> SystemTime {
        (self.source)()
    }

    /// Returns the time that decides whether data is old enough to be deleted. It ignores a forward
    /// step for a day, so that a clock that is briefly a year ahead deletes nothing.
    pub fn retention_time(&self) -> UnixTime {
        self.now() - self.unconfirmed_step()
    }

    /// Returns by how much [`Self::now`] is ahead of [`Self::retention_time`].
    pub fn unconfirmed_step(&self) -> Duration {
        let Some(steps) = self.steps else { return Duration::ZERO };
        steps.lock().unconfirmed_step(self.now(), Instant::now())
    }

    /// Waits until the clock steps in either direction.
    pub async fn wait_for_step(&self) {
        let mut previous = self.read();
        loop {
            tokio::time::sleep(STEP_CHECK_INTERVAL).await;
            let current = self.read();

            let earliest = previous.time + (current.before - previous.after) - STEP_TOLERANCE;
            let latest = previous.time + (current.after - previous.before) + STEP_TOLERANCE;
            if current.time < earliest || current.time > latest {
                return;
            }
            previous = current;
        }
    }

    fn read(&self) -> Reading {
        let before = tokio::time::Instant::now();
        let time = self.now();
        Reading { before, time, after: tokio::time::Instant::now() }
    }
}

impl Debug for Clock {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clock")
    }
}

/// A wall clock time between two monotonic ones, because the thread can be preempted between reads.
struct Reading {
    before: tokio::time::Instant,
    time: UnixTime,
    after: tokio::time::Instant,
}

/// Follows a wall clock, but accepts its forward steps only after [`STEP_PROBATION`].
struct StepFilter {
    /// The last accepted time, and when it was read.
    accepted: UnixTime,
    accepted_at: Instant,
    /// When the clock was first found to be ahead.
    ahead_since: Option<Instant>,
}

impl StepFilter {
    fn new(accepted: UnixTime, accepted_at: Instant) -> Self {
        Self { accepted, accepted_at, ahead_since: None }
    }

    /// Returns by how much `time`, read at `now`, is ahead of the accepted time.
    fn unconfirmed_step(&mut self, time: UnixTime, now: Instant) -> Duration {
        let expected = self.accepted + (now - self.accepted_at);
        let step = time.saturating_duration_since(expected);
        if step > STEP_TOLERANCE && now - *self.ahead_since.get_or_insert(now) < STEP_PROBATION {
            return step;
        }

        *self = Self::new(time, now);
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use tokio::time::timeout;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const START: UnixTime = UnixTime::from_nanos(1_700_000_000_000_000_000);

    #[test]
    fn forward_step_counts_only_after_a_day() {
        let start = Instant::now();
        let mut filter = StepFilter::new(START, start);
        let mut step_at = |hours: u32, offset_hours: u32| {
            filter.unconfirmed_step(START + HOUR * (hours + offset_hours), start + HOUR * hours)
        };

        assert_eq!(step_at(1, 0), Duration::ZERO);
        assert_eq!(step_at(2, 9000), HOUR * 9000);
        assert_eq!(step_at(3, 0), Duration::ZERO, "the step was undone");
        assert_eq!(step_at(4, 50), HOUR * 50);
        assert_eq!(step_at(27, 50), HOUR * 50);
        assert_eq!(step_at(28, 50), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn detects_steps_in_both_directions() {
        for step_secs in [-60, 60] {
            let start = tokio::time::Instant::now();
            let offset = Arc::new(AtomicI64::new(0));
            let clock = Clock::new({
                let offset = Arc::clone(&offset);
                move || {
                    let base = START.as_nanos() + offset.load(Ordering::Relaxed);
                    (UnixTime::from_nanos(base) + start.elapsed()).into()
                }
            });

            let mut step = std::pin::pin!(clock.wait_for_step());
            assert!(timeout(HOUR, &mut step).await.is_err());
            offset.store(step_secs * 1_000_000_000, Ordering::Relaxed);
            timeout(STEP_CHECK_INTERVAL * 2, step).await.unwrap();
        }
    }
}
