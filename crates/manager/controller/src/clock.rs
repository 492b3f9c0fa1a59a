//! Injectable wall clock, so that tests can control the time. Durations and sleeps use Tokio's
//! clock instead.

use std::fmt::{Debug, Formatter};
use std::sync::Arc;
use std::time::SystemTime;

use swarm_api::time::UnixTime;

/// Wall clock time source. Cheap to clone.
#[derive(Clone)]
pub struct Clock(Arc<dyn Fn() -> SystemTime + Send + Sync>);

impl Clock {
    /// Returns the system clock.
    pub fn system() -> Self {
        Self(Arc::new(SystemTime::now))
    }

    /// Creates a clock backed by the `now` callback.
    pub fn new(now: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self(Arc::new(now))
    }

    /// Returns the current time.
    pub fn now(&self) -> UnixTime {
        (self.0)().into()
    }

    /// Returns the current time in the type that certificates and tokens use.
    pub fn system_time(&self) -> SystemTime {
        (self.0)()
    }
}

impl Debug for Clock {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clock")
    }
}
