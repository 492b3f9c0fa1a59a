//! Restart policies and restart backoff for standalone containers.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/restartmanager/restartmanager.go>.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_throttle::Backoff;

/// Delay before the first restart.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(100);
/// Maximum restart delay. The delay doubles with each restart.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(60);
/// Uptime after which the restart delay is reset.
const BACKOFF_RESET_UPTIME: Duration = Duration::from_secs(10);

/// Restart policy of a container, as set by `docker run --restart`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartPolicy {
    #[default]
    Never,
    /// Restart after a non-zero exit, up to this many times. 0 means unlimited.
    OnFailure(u32),
    /// Always restart. A manually stopped container is restarted only when the daemon starts.
    Always,
    /// Like `Always`, but a manually stopped container is never restarted.
    UnlessStopped,
}

impl RestartPolicy {
    /// Returns whether to restart a container that exited with `code` after `restart_count`
    /// restarts.
    pub fn should_restart(self, code: i32, restart_count: u32) -> bool {
        match self {
            Self::Never => false,
            Self::OnFailure(max_retries) => {
                code != 0 && (max_retries == 0 || restart_count < max_retries)
            }
            Self::Always | Self::UnlessStopped => true,
        }
    }

    /// Returns whether a stopped container is started when the daemon starts.
    pub fn starts_with_daemon(self, was_stopped: bool) -> bool {
        match self {
            Self::Never | Self::OnFailure(_) => false,
            Self::Always => true,
            Self::UnlessStopped => !was_stopped,
        }
    }
}

/// Returns the delay before the next restart, based on the previous delay and the container's
/// uptime.
pub fn next_restart_delay(last: Option<Duration>, uptime: Duration) -> Duration {
    let last =
        if uptime < BACKOFF_RESET_UPTIME { last.unwrap_or_default() } else { Duration::ZERO };
    Backoff::new(MIN_RESTART_DELAY, MAX_RESTART_DELAY).after(last)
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
            last = Some(next_restart_delay(last, Duration::from_secs(1)));
            assert_eq!(last, Some(Duration::from_millis(expected)));
        }
        assert_eq!(next_restart_delay(Some(MAX_RESTART_DELAY), Duration::ZERO), MAX_RESTART_DELAY);
        assert_eq!(next_restart_delay(last, BACKOFF_RESET_UPTIME), MIN_RESTART_DELAY);
    }
}
