//! Autoscaling rules: validation, and the state of a service that scales to zero.

use std::fmt;
use std::time::Duration;

use crate::generated::{Autoscale, Node, Service, ServiceSpec, service_spec::Mode};
use crate::id::Id;
use crate::limits::{AUTOSCALE_PERCENT_RANGE, MAX_REPLICAS};
use crate::time::to_std_or;

/// Time without requests after which a service is scaled to zero, unless its rule specifies one.
pub const DEFAULT_IDLE: Duration = Duration::from_secs(300);
/// Shortest idle period. Nodes report their traffic once per second.
pub const MIN_IDLE: Duration = Duration::from_secs(1);

/// Error returned for an invalid autoscaling rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AutoscaleError {
    /// The replica range is empty or too large.
    #[error(
        "invalid autoscale min={0},max={1}: expected min <= max and 1 <= max <= {MAX_REPLICAS}"
    )]
    Range(u64, u64),
    /// The CPU target is out of range.
    #[error(
        "invalid autoscale cpu={0}%: expected {low}% to {high}%",
        low = AUTOSCALE_PERCENT_RANGE.start(),
        high = AUTOSCALE_PERCENT_RANGE.end()
    )]
    CpuPercent(u32),
    /// Nothing determines the replica count.
    #[error("autoscale requires a cpu or rps target, unless min is 0 and max is 1")]
    NoTarget,
    /// The idle period would have no effect.
    #[error("autoscale idle requires min 0")]
    IdleWithoutZero,
    /// The idle period is too short.
    #[error("autoscale idle must be at least {MIN_IDLE:?}")]
    IdleTooShort,
}

impl Autoscale {
    /// Checks the rule, independently of its service.
    pub fn validate(&self) -> Result<(), AutoscaleError> {
        let Self { min, max, cpu_percent, .. } = *self;
        if max < min.max(1) || max > MAX_REPLICAS {
            return Err(AutoscaleError::Range(min, max));
        }
        if cpu_percent != 0 && !AUTOSCALE_PERCENT_RANGE.contains(&cpu_percent) {
            return Err(AutoscaleError::CpuPercent(cpu_percent));
        }
        if cpu_percent == 0 && self.requests_per_second == 0 && (min, max) != (0, 1) {
            return Err(AutoscaleError::NoTarget);
        }
        if self.idle.is_some() && min > 0 {
            return Err(AutoscaleError::IdleWithoutZero);
        }
        if self.idle_period() < MIN_IDLE {
            return Err(AutoscaleError::IdleTooShort);
        }
        Ok(())
    }

    /// Returns whether the rule depends on the traffic of the service's HTTP routes.
    pub fn uses_requests(&self) -> bool {
        self.min == 0 || self.requests_per_second > 0
    }

    /// Returns the time without requests after which the service is scaled to zero.
    pub fn idle_period(&self) -> Duration {
        to_std_or(self.idle.as_ref(), DEFAULT_IDLE)
    }
}

impl fmt::Display for Autoscale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {} tasks", self.min, self.max)?;
        if self.cpu_percent > 0 {
            write!(f, ", cpu {}%", self.cpu_percent)?;
        }
        if self.requests_per_second > 0 {
            write!(f, ", {} requests/s per task", self.requests_per_second)?;
        }
        if self.min == 0 {
            write!(f, ", sleeps after {} idle", crate::text::duration::format(self.idle_period()))?;
        }
        Ok(())
    }
}

impl ServiceSpec {
    /// If the spec is autoscaled, copies the replica count of `stored`, clamped to the range of the
    /// rule.
    pub fn keep_autoscaled_replicas(&mut self, stored: &Service) {
        if let (Some(rule), Some(Mode::Replicated(mode)), Some(replicas)) =
            (&self.autoscale, &mut self.mode, stored.replicas())
        {
            mode.replicas = replicas.min(rule.max).max(rule.min);
        }
    }

    /// Raises a replica count that was copied from `stored`, a service that scales to zero, to the
    /// minimum of this spec's rule, or to 1 without a rule. A sleeping service would otherwise stay
    /// down, because requests no longer wake it.
    pub fn wake_if_needed(&mut self, stored: &Service) {
        if let Some(Mode::Replicated(mode)) = &mut self.mode
            && stored.is_wakeable()
            && stored.replicas() == Some(mode.replicas)
        {
            mode.replicas = mode.replicas.max(self.autoscale.map_or(1, |rule| rule.min));
        }
    }
}

impl Service {
    /// Returns the autoscaling rule, if any.
    pub fn autoscale(&self) -> Option<&Autoscale> {
        self.spec.as_ref()?.autoscale.as_ref()
    }

    /// Returns whether a request scales the service up from zero. See
    /// `HttpServiceAssignment.wakeable`.
    pub fn is_wakeable(&self) -> bool {
        self.autoscale().is_some_and(|rule| rule.min == 0)
    }

    /// Returns whether the service has no replicas until it receives a request.
    pub fn is_sleeping(&self) -> bool {
        self.is_wakeable() && self.replicas() == Some(0)
    }

    /// Returns whether the service has no replicas until a user scales it.
    pub fn is_stopped(&self) -> bool {
        !self.is_wakeable() && self.replicas() == Some(0)
    }

    /// Returns the node that ran `slot` before the service was last scaled to zero by the
    /// autoscaler.
    pub fn node_before_sleep(&self, slot: u64) -> Option<&Id<Node>> {
        // The event that put the service to sleep precedes the last one that started from zero.
        let woken = self.scale_events.iter().rposition(|event| event.from == 0)?;
        let slept = self.scale_events[..woken].last()?;

        let index = usize::try_from(slot).ok()?.checked_sub(1)?;
        slept.node_ids.get(index).and_then(|id| Id::non_empty(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::to_proto;

    fn rule(min: u64, max: u64, cpu_percent: u32, requests_per_second: u32) -> Autoscale {
        Autoscale { min, max, cpu_percent, requests_per_second, ..Autoscale::default() }
    }

    #[test]
    fn validates_rules() {
        let idle = |millis, rule| Autoscale {
            idle: Some(to_proto(Duration::from_millis(millis))),
            ..rule
        };
        for (rule, expected) in [
            (rule(1, 3, 70, 0), Ok(())),
            (rule(0, 3, 70, 50), Ok(())),
            (idle(1000, rule(0, 1, 0, 0)), Ok(())),
            (rule(0, 0, 70, 0), Err(AutoscaleError::Range(0, 0))),
            (rule(3, 2, 70, 0), Err(AutoscaleError::Range(3, 2))),
            (rule(1, 2, 1001, 0), Err(AutoscaleError::CpuPercent(1001))),
            (rule(0, 2, 0, 0), Err(AutoscaleError::NoTarget)),
            (idle(1000, rule(1, 2, 0, 5)), Err(AutoscaleError::IdleWithoutZero)),
            (idle(999, rule(0, 2, 0, 5)), Err(AutoscaleError::IdleTooShort)),
        ] {
            assert_eq!(rule.validate(), expected, "{rule:?}");
        }
    }
}
