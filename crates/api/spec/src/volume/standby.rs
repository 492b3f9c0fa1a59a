//! Volume labels that configure a standby copy. Compose's `x-standby` is converted to them.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_api::text::duration;

/// Prefix of the standby labels. Any of them enables the standby copy.
pub const PREFIX: &str = "swarm.standby.";
/// Label whose only value, `off`, states that an update removes the standby copy on purpose.
pub const SWITCH_LABEL: &str = "swarm.standby";
/// Time from the end of a refresh to the start of the next.
pub const EVERY_LABEL: &str = "swarm.standby.every";
/// `manual` (the default) or `auto`.
pub const FAILOVER_LABEL: &str = "swarm.standby.failover";
/// Longest period of writes that an automatic failover may lose.
pub const MAX_LOSS_LABEL: &str = "swarm.standby.max-loss";

const LABELS: [&str; 3] = [EVERY_LABEL, FAILOVER_LABEL, MAX_LOSS_LABEL];

const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Default and minimum of the time by which the maximum loss exceeds the interval. It must cover
/// the duration of a refresh, the detection of the failure and the singleton lease.
const DEFAULT_LOSS_MARGIN: Duration = Duration::from_secs(240);
const MIN_LOSS_MARGIN: Duration = Duration::from_secs(60);

/// Standby configuration of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StandbyPolicy {
    pub interval: Duration,
    pub has_automatic_failover: bool,
    pub max_loss: Duration,
}

/// Error for an invalid standby label.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StandbyError {
    #[error("unknown label {0}: expected one of {list}", list = LABELS.join(", "))]
    UnknownLabel(String),
    #[error("invalid standby interval {0:?}: expected a duration of at least 1s")]
    Interval(String),
    #[error("invalid failover mode {0:?}: expected manual or auto")]
    Failover(String),
    #[error("invalid max-loss {0:?}: expected a duration that exceeds the interval by at least 1m")]
    MaxLoss(String),
}

/// Returns whether there is a standby label, valid or not.
pub fn is_declared(labels: &BTreeMap<String, String>) -> bool {
    labels.keys().any(|key| key.starts_with(PREFIX))
}

/// Returns the standby policy, or `None` if there are no standby labels.
pub fn policy(labels: &BTreeMap<String, String>) -> Result<Option<StandbyPolicy>, StandbyError> {
    if !is_declared(labels) {
        return Ok(None);
    }
    for key in labels.keys() {
        if key.starts_with(PREFIX) && !LABELS.contains(&key.as_str()) {
            return Err(StandbyError::UnknownLabel(key.clone()));
        }
    }

    let interval = match labels.get(EVERY_LABEL) {
        Some(text) => at_least(text, MIN_INTERVAL).ok_or(StandbyError::Interval(text.clone()))?,
        None => DEFAULT_INTERVAL,
    };
    let max_loss = match labels.get(MAX_LOSS_LABEL) {
        Some(text) => {
            at_least(text, interval + MIN_LOSS_MARGIN).ok_or(StandbyError::MaxLoss(text.clone()))?
        }
        None => interval + DEFAULT_LOSS_MARGIN,
    };
    let has_automatic_failover = match labels.get(FAILOVER_LABEL).map(String::as_str) {
        None | Some("manual") => false,
        Some("auto") => true,
        Some(other) => return Err(StandbyError::Failover(other.to_owned())),
    };

    Ok(Some(StandbyPolicy { interval, has_automatic_failover, max_loss }))
}

fn at_least(text: &str, minimum: Duration) -> Option<Duration> {
    duration::parse(text).ok().filter(|value| *value >= minimum)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(labels: &[(&str, &str)]) -> Result<Option<StandbyPolicy>, StandbyError> {
        policy(&labels.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect())
    }

    #[test]
    fn failover_is_manual_and_max_loss_follows_the_interval() {
        let policy = parse(&[(EVERY_LABEL, "1h")]).unwrap().unwrap();
        assert!(!policy.has_automatic_failover);
        assert_eq!(policy.max_loss, Duration::from_secs(3840));
        assert_eq!(parse(&[("other", "x")]), Ok(None));
    }

    #[test]
    fn rejects_invalid_labels() {
        for label in [
            (EVERY_LABEL, "10ms"),
            (EVERY_LABEL, "often"),
            (FAILOVER_LABEL, "yes"),
            (MAX_LOSS_LABEL, "90s"),
            ("swarm.standby.node", "w1"),
        ] {
            assert!(parse(&[label]).is_err(), "{label:?}");
        }
    }
}
