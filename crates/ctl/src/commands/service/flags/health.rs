//! Health check options.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Arg, Args};
use swarm_api::time::to_proto;
use swarm_api::{ContainerSpec, HealthConfig};

use crate::input::health::HealthOptions;

/// Minimum non-zero value of a health check duration.
const MIN_DURATION: Duration = Duration::from_millis(1);

// Health check options for `service create` and `service update`.
#[derive(Args, Debug, Default, PartialEq)]
#[command(mut_args(with_default_in_help))]
pub struct HealthFlags {
    #[command(flatten)]
    options: HealthOptions,
    /// Disable health checks, including the image's HEALTHCHECK
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    no_healthcheck: Option<bool>,
}

/// Appends the default of a health check setting to its help.
fn with_default_in_help(arg: Arg) -> Arg {
    let default = match arg.get_id().as_str() {
        "health_interval" | "health_timeout" => "30s",
        "health_start_period" => "0s",
        "health_start_interval" => "5s",
        "health_retries" => "3",
        _ => return arg,
    };

    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    arg.help(format!("{help} (default: {default})"))
}

impl HealthFlags {
    fn durations(&self) -> Vec<(&'static str, Duration)> {
        let options = &self.options;
        let all = [
            ("--health-interval", options.health_interval),
            ("--health-timeout", options.health_timeout),
            ("--health-start-period", options.health_start_period),
            ("--health-start-interval", options.health_start_interval),
        ];
        all.into_iter().filter_map(|(name, duration)| Some((name, duration?))).collect()
    }

    /// Updates `container` with the specified options.
    pub fn apply(&self, container: &mut ContainerSpec) -> Result<()> {
        let options = &self.options;
        let has_options = *options != HealthOptions::default();

        if self.no_healthcheck == Some(true) {
            if has_options {
                bail!("--no-healthcheck conflicts with --health-* options");
            }
            let test = vec!["NONE".to_owned()];
            container.healthcheck = Some(HealthConfig { test, ..HealthConfig::default() });
            return Ok(());
        }

        if !has_options {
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
        if let Some(command) = &options.health_cmd {
            health.test = if command.is_empty() {
                Vec::new()
            } else {
                vec!["CMD-SHELL".into(), command.clone()]
            };
        }

        health.interval = options.health_interval.map(to_proto).or(health.interval);
        health.timeout = options.health_timeout.map(to_proto).or(health.timeout);
        health.start_period = options.health_start_period.map(to_proto).or(health.start_period);
        health.start_interval =
            options.health_start_interval.map(to_proto).or(health.start_interval);
        health.retries = options.health_retries.unwrap_or(health.retries);
        Ok(())
    }
}
