//! The `--health-*` flags, which containers and services share.

use std::time::Duration;

use clap::Args;

// The settings of a health check. A flag that is not specified is `None`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct HealthOptions {
    /// Health check command, run in a shell
    #[arg(long, value_name = "COMMAND")]
    pub health_cmd: Option<String>,
    /// Interval between health checks
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    pub health_interval: Option<Duration>,
    /// Timeout for each health check
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    pub health_timeout: Option<Duration>,
    /// Start period during which failed checks are not counted
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    pub health_start_period: Option<Duration>,
    /// Health check interval within the start period
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    pub health_start_interval: Option<Duration>,
    /// Number of failed checks in a row that mark the container unhealthy
    #[arg(long, value_name = "N")]
    pub health_retries: Option<u32>,
}
