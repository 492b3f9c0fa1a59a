//! Health check options.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::time::to_proto;
use swarm_api::{ContainerSpec, HealthConfig};

/// Minimum non-zero value of a health check duration.
const MIN_DURATION: Duration = Duration::from_millis(1);

// Health check options for `service create` and `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct HealthFlags {
    /// Health check command, run in a shell
    #[arg(long, value_name = "COMMAND")]
    health_cmd: Option<String>,
    /// Interval between health checks (default: 30s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    health_interval: Option<Duration>,
    /// Timeout for each health check (default: 30s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    health_timeout: Option<Duration>,
    /// Start period during which failed checks are not counted (default: 0s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    health_start_period: Option<Duration>,
    /// Health check interval within the start period (default: 5s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    health_start_interval: Option<Duration>,
    /// Number of failed checks in a row that mark the container unhealthy (default: 3)
    #[arg(long, value_name = "N")]
    health_retries: Option<u32>,
    /// Disable health checks, including the image's HEALTHCHECK
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    no_healthcheck: Option<bool>,
}

impl HealthFlags {
    fn has_options(&self) -> bool {
        self.health_cmd.is_some() || self.health_retries.is_some() || !self.durations().is_empty()
    }

    fn durations(&self) -> Vec<(&'static str, Duration)> {
        let all = [
            ("--health-interval", self.health_interval),
            ("--health-timeout", self.health_timeout),
            ("--health-start-period", self.health_start_period),
            ("--health-start-interval", self.health_start_interval),
        ];
        all.into_iter().filter_map(|(name, duration)| Some((name, duration?))).collect()
    }

    /// Updates `container` with the specified options.
    pub fn apply(&self, container: &mut ContainerSpec) -> Result<()> {
        if self.no_healthcheck == Some(true) {
            if self.has_options() {
                bail!("--no-healthcheck conflicts with --health-* options");
            }
            let test = vec!["NONE".to_owned()];
            container.healthcheck = Some(HealthConfig { test, ..HealthConfig::default() });
            return Ok(());
        }

        if !self.has_options() {
            return Ok(());
        }

        for (name, duration) in self.durations() {
            // Zero inherits the value from the image.
            if duration < MIN_DURATION && !duration.is_zero() {
                bail!("{name} cannot be less than 1ms");
            }
        }

        let health = container.healthcheck.get_or_insert_default();
        if health.test.first().is_some_and(|kind| kind == "NONE") {
            health.test.clear();
        }
        if let Some(command) = &self.health_cmd {
            health.test = if command.is_empty() {
                Vec::new()
            } else {
                vec!["CMD-SHELL".into(), command.clone()]
            };
        }

        health.interval = self.health_interval.map(to_proto).or(health.interval);
        health.timeout = self.health_timeout.map(to_proto).or(health.timeout);
        health.start_period = self.health_start_period.map(to_proto).or(health.start_period);
        health.start_interval = self.health_start_interval.map(to_proto).or(health.start_interval);
        health.retries = self.health_retries.unwrap_or(health.retries);
        Ok(())
    }
}
