//! When a container that has ended is started again. Pure.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Pause before the first restart.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(100);
/// Longest pause: each one is twice as long as the last.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(60);
/// A container that has run for so long gets the first pause again.
const BACKOFF_RESET_UPTIME: Duration = Duration::from_secs(10);

/// What happens after the end of a container, as with `docker run --restart`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartPolicy {
    #[default]
    Never,
    /// It is started again if it has failed, at most so many times. 0 stands for no limit.
    OnFailure(u32),
    /// It is always started again. If somebody has stopped it, it stays so until the daemon is started.
    Always,
    /// As `Always`, but a container that somebody has stopped stays so.
    UnlessStopped,
}

impl RestartPolicy {
    /// Whether a container is started again that has ended by itself with this code, after so many restarts.
    pub fn should_restart(self, code: i32, restart_count: u32) -> bool {
        match self {
            Self::Never => false,
            Self::OnFailure(max_retries) => {
                code != 0 && (max_retries == 0 || restart_count < max_retries)
            }
            Self::Always | Self::UnlessStopped => true,
        }
    }

    /// Whether a container that does not run is started when the daemon is.
    pub fn starts_with_daemon(self, was_stopped: bool) -> bool {
        match self {
            Self::Never | Self::OnFailure(_) => false,
            Self::Always => true,
            Self::UnlessStopped => !was_stopped,
        }
    }
}

/// The pause before the next restart, after the last one and the time that the container has run.
pub fn next_delay(last: Option<Duration>, uptime: Duration) -> Duration {
    let last = last.filter(|_| uptime < BACKOFF_RESET_UPTIME);
    last.map_or(MIN_RESTART_DELAY, |last| (last * 2).min(MAX_RESTART_DELAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_failure_respects_max_retries() {
        let policy = RestartPolicy::OnFailure(2);
        assert_eq!([0, 1, 2].map(|count| policy.should_restart(1, count)), [true, true, false]);
        assert!(!policy.should_restart(0, 0) && RestartPolicy::OnFailure(0).should_restart(1, 99));
        assert!(
            RestartPolicy::Always.should_restart(0, 99)
                && !RestartPolicy::Never.should_restart(1, 0)
        );
    }

    #[test]
    fn stopped_container_starts_with_daemon_only_if_always() {
        assert!(RestartPolicy::Always.starts_with_daemon(true));
        assert!(!RestartPolicy::UnlessStopped.starts_with_daemon(true));
        assert!(RestartPolicy::UnlessStopped.starts_with_daemon(false));
        assert!(!RestartPolicy::OnFailure(0).starts_with_daemon(false));
    }

    #[test]
    fn delay_doubles_and_resets_after_uptime() {
        let mut last = None;
        for expected in [100, 200, 400, 800] {
            last = Some(next_delay(last, Duration::from_secs(1)));
            assert_eq!(last, Some(Duration::from_millis(expected)));
        }
        assert_eq!(next_delay(Some(MAX_RESTART_DELAY), Duration::ZERO), MAX_RESTART_DELAY);
        assert_eq!(next_delay(last, BACKOFF_RESET_UPTIME), MIN_RESTART_DELAY);
    }
}
