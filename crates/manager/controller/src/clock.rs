//! Injectable wall clock, so that tests can control the time. Durations and sleeps use Tokio's
//! clock instead.
//!
//! A wall clock can *step*: jump in either direction, because it was wrong or now is. It can also
//! be wrong from the start. Where a wrong duration does harm, only the time that a monotonic clock
//! has confirmed counts:
//!
//! - Code that deletes old data uses [`Clock::retention_time`].
//! - Code that waits for a lease counts from the start of a [`SteadyPeriod`] at the earliest.
//! - Code that waits for a timeout counts from [`Clock::start_of_wait`].
//! - Code that issues a certificate dates it by [`Clock::issue_time`].
//! - Code that has derived other timers from the clock restarts after [`Clock::wait_for_step`].

mod issue_time;
mod step_filter;
mod wait_starts;

use std::fmt::{Debug, Formatter};
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use swarm_api::time::UnixTime;

pub use self::issue_time::IssueTime;
use self::step_filter::StepFilter;
pub use self::step_filter::{CHECKPOINT_INTERVAL, Checkpoint, Step};
use self::wait_starts::WaitStarts;

/// Largest jump that is not a step.
const STEP_TOLERANCE: Duration = Duration::from_secs(2);
/// Interval between comparisons with the monotonic clock.
const STEP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Shared, so that all users know the steps since this process first used it.
static SYSTEM_CLOCK: LazyLock<Clock> = LazyLock::new(|| Clock::with_steps(SystemTime::now));

/// Wall clock time source. Cheap to clone.
#[derive(Clone)]
pub struct Clock {
    source: Arc<dyn Fn() -> SystemTime + Send + Sync>,
    /// `None` for the clock of a test, which jumps to let time pass.
    steps: Option<Arc<Mutex<StepFilter>>>,
    wait_starts: Arc<Mutex<WaitStarts>>,
}

impl Clock {
    /// Returns the system clock.
    pub fn system() -> Self {
        SYSTEM_CLOCK.clone()
    }

    /// Creates a clock backed by the `now` callback.
    pub fn new(now: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self { source: Arc::new(now), steps: None, wait_starts: Arc::default() }
    }

    /// Like [`Self::new`], but a jump is a step, which [`Self::accepted_time`] ignores for a day.
    pub fn with_steps(now: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        let filter = StepFilter::new(now().into(), Instant::now());
        Self { steps: Some(Arc::new(Mutex::new(filter))), ..Self::new(now) }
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
        self.accepted_time().min(self.now())
    }

    /// Returns the time without the steps, in either direction, that have lasted less than a day.
    pub fn accepted_time(&self) -> UnixTime {
        self.checkpoint().accepted
    }

    /// Returns how far the clock has stepped back in the last day. It is unknown whether it was
    /// wrong before or is wrong now, so a new certificate must be valid at both times.
    pub fn lag(&self) -> Duration {
        let lag = self.accepted_time().saturating_duration_since(self.now());
        if lag > STEP_TOLERANCE { lag } else { Duration::ZERO }
    }

    /// Returns when a wait began by this clock, if `stored` was recorded by any leader's clock at
    /// its beginning. The result stays the same while the clock catches up with `stored`.
    pub fn start_of_wait(&self, stored: UnixTime) -> UnixTime {
        let now = self.now();
        self.wait_starts.lock().convert(stored, now)
    }

    /// Returns the state that the next process passes to [`Self::resume`].
    pub fn checkpoint(&self) -> Checkpoint {
        match &self.steps {
            Some(steps) => steps.lock().update(self.now(), Instant::now()),
            None => Checkpoint { accepted: self.now(), step: None },
        }
    }

    /// Makes [`Self::accepted_time`] treat the time since `checkpoint` as a step, unless
    /// it is as short as a reboot.
    pub fn resume(&self, checkpoint: Checkpoint) {
        if let Some(steps) = &self.steps {
            *steps.lock() = StepFilter::resume(checkpoint, self.now(), Instant::now());
        }
    }

    /// Waits until the clock steps in either direction.
    pub async fn wait_for_step(&self) {
        let mut previous = self.read();
        let steady_since = previous.time;
        loop {
            tokio::time::sleep(STEP_CHECK_INTERVAL).await;
            let current = self.read();
            if current.has_stepped_since(&previous) {
                let expected = previous.time + (current.after - previous.after);
                let size = expected.saturating_duration_since(current.time);
                *self.wait_starts.lock() =
                    WaitStarts::after_step(steady_since..expected, size, previous.time);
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

impl Reading {
    fn has_stepped_since(&self, previous: &Self) -> bool {
        let earliest = previous.time + (self.before - previous.after) - STEP_TOLERANCE;
        let latest = previous.time + (self.after - previous.before) + STEP_TOLERANCE;
        self.time < earliest || self.time > latest
    }
}

/// The period for which its owner has seen a clock run without a step. An earlier timestamp may be
/// from another clock, such as that of a previous leader, so its age is unknown.
pub struct SteadyPeriod {
    clock: Clock,
    /// The start of the period, and the latest reading.
    state: Mutex<(UnixTime, Reading)>,
}

impl SteadyPeriod {
    /// Starts a period now.
    pub fn new(clock: Clock) -> Self {
        let reading = clock.read();
        Self { clock, state: Mutex::new((reading.time, reading)) }
    }

    /// Returns the period up to the present. It starts again if the clock has stepped.
    pub fn current(&self) -> Range<UnixTime> {
        let (start, previous) = &mut *self.state.lock();
        let reading = self.clock.read();
        if reading.has_stepped_since(previous) {
            *start = reading.time;
        }

        *previous = reading;
        *start..previous.time
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use tokio::time::timeout;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const START: UnixTime = UnixTime::from_nanos(1_700_000_000_000_000_000);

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

            let steady = SteadyPeriod::new(clock.clone());
            let mut step = std::pin::pin!(clock.wait_for_step());
            assert!(timeout(HOUR, &mut step).await.is_err());
            assert_eq!(steady.current(), START..clock.now());

            offset.store(step_secs * 1_000_000_000, Ordering::Relaxed);
            timeout(STEP_CHECK_INTERVAL * 2, step).await.unwrap();
            assert_eq!(steady.current(), clock.now()..clock.now());
        }
    }
}
