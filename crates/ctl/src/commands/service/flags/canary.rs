//! Options for canary releases.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::service::canary;
use swarm_api::text::duration;
use swarm_api::time::to_proto;
use swarm_api::{CanaryConfig, CanaryTimeoutAction, ServiceSpec};

// Options that set `ServiceSpec::canary`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct CanaryFlags {
    /// Shift the requests of the service's routes to a new version in steps, and roll back if
    /// errors or latency increase. The other --canary options imply it
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    canary: Option<bool>,
    /// Percentage of requests that the new version receives in each step (default: 10,25,50)
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = canary::parse_step)]
    canary_steps: Vec<u32>,
    /// Minimum duration of a step (default: 1m)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    canary_interval: Option<Duration>,
    /// Requests that each version must receive in a step before they are compared (default: 100)
    #[arg(long, value_name = "N")]
    canary_min_requests: Option<u64>,
    /// Tolerated increase of the error rate, in percentage points (default: 1%)
    #[arg(long, value_name = "PERCENT", value_parser = canary::parse_percent)]
    canary_max_error_increase: Option<f32>,
    /// Tolerated increase of the 95th percentile of the latency (default: 25%)
    #[arg(long, value_name = "PERCENT", value_parser = canary::parse_percent)]
    canary_max_latency_increase: Option<f32>,
    /// Latency increase that is always tolerated (default: 20ms)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    canary_latency_floor: Option<Duration>,
    /// Time after the interval for which a step waits for enough requests (default: 15m)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    canary_timeout: Option<Duration>,
    /// Action if a step has too few requests at its timeout (default: pause)
    #[arg(long, value_name = "pause|rollback", value_parser = CanaryTimeoutAction::parse)]
    canary_on_timeout: Option<CanaryTimeoutAction>,
}

impl CanaryFlags {
    /// Applies the specified options to `spec`.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        let has_settings = *self != CanaryFlags { canary: self.canary, ..CanaryFlags::default() };
        match self.canary {
            Some(false) if has_settings => {
                bail!("--canary=false cannot be combined with other --canary options")
            }
            Some(false) => spec.canary = None,
            None if !has_settings => {}
            Some(true) | None => {
                let config = spec.canary.get_or_insert_with(CanaryConfig::standard);
                self.apply_settings(config);
                config.validate()?;
            }
        }
        Ok(())
    }

    fn apply_settings(&self, config: &mut CanaryConfig) {
        if !self.canary_steps.is_empty() {
            config.steps.clone_from(&self.canary_steps);
        }

        config.interval = self.canary_interval.map(to_proto).or(config.interval);
        config.min_requests = self.canary_min_requests.or(config.min_requests);
        config.max_error_increase = self.canary_max_error_increase.or(config.max_error_increase);
        config.max_latency_increase =
            self.canary_max_latency_increase.or(config.max_latency_increase);
        config.latency_floor = self.canary_latency_floor.map(to_proto).or(config.latency_floor);
        config.timeout = self.canary_timeout.map(to_proto).or(config.timeout);
        config.timeout_action = self.canary_on_timeout.map_or(config.timeout_action, Into::into);
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::service::spec_from_args;

    #[test]
    fn settings_imply_a_canary_release_with_defaults() {
        let config = |flags: &[&str]| Ok::<_, anyhow::Error>(spec_from_args(flags)?.canary);
        assert_eq!(config(&["nginx"]).unwrap(), None);
        let custom = config(&["--canary-steps", "5,50%", "nginx"]).unwrap().unwrap();
        assert_eq!((&custom.steps[..], custom.min_requests), (&[5, 50][..], Some(100)));
        for invalid in
            [["--canary-steps=50,10", "--canary"], ["--canary=false", "--canary-steps=5"]]
        {
            assert!(config(&[invalid[0], invalid[1], "nginx"]).is_err(), "{invalid:?}");
        }
    }
}
