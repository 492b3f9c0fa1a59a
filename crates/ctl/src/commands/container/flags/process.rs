//! Flags for the main process, health check and logging.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use serde_json::{Value, json};

use super::super::streams::console_size;
use super::{array_or_null, parse_pairs, set_non_null};
use crate::commands::service::{parse_env, read_env_file};
use crate::labels;

#[derive(Args, Debug)]
pub struct ProcessFlags {
    /// Set an environment variable (KEY alone uses the local value; repeatable)
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
    /// Load environment variables from a file (repeatable)
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Replace the image's ENTRYPOINT ("" to clear it)
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Working directory of the process
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// User to run as (format: NAME|UID[:GROUP|GID])
    #[arg(short, long)]
    user: Option<String>,
    /// Add a supplementary group (repeatable)
    #[arg(long, value_name = "GROUP")]
    group_add: Vec<String>,
    /// Forward STDIN to the container's process
    #[arg(short, long)]
    pub interactive: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    pub tty: bool,
    /// Run an init process as PID 1 to reap zombies and relay signals
    #[arg(long)]
    init: bool,
    /// Set a container label (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Signal that requests a graceful stop
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// Seconds between the stop signal and SIGKILL
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    stop_timeout: Option<i64>,
    /// Log driver ("json-file", "local", "none")
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Set a log driver option (e.g., max-size=10m; repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    log_opt: Vec<String>,
    #[command(flatten)]
    health: HealthFlags,
}

/// Health check options.
#[derive(Args, Debug)]
struct HealthFlags {
    /// Health check command, run in a shell
    #[arg(long, value_name = "COMMAND")]
    health_cmd: Option<String>,
    /// Interval between health checks
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    health_interval: Option<Duration>,
    /// Timeout for each health check
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    health_timeout: Option<Duration>,
    /// Start period during which failed checks are not counted
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    health_start_period: Option<Duration>,
    /// Health check interval within the start period
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    health_start_interval: Option<Duration>,
    /// Number of failed checks in a row that mark the container unhealthy
    #[arg(long, value_name = "N")]
    health_retries: Option<u32>,
    /// Disable health checks, including the image's HEALTHCHECK
    #[arg(long)]
    no_healthcheck: bool,
}

impl ProcessFlags {
    /// Adds the flags to the request. `will_attach` indicates that a client will attach before the container starts.
    pub fn apply(
        &self,
        will_attach: bool,
        config: &mut Value,
        host_config: &mut Value,
    ) -> Result<()> {
        let mut env = Vec::new();
        for file in &self.env_file {
            env.extend(read_env_file(file)?);
        }
        env.extend(parse_env(&self.env, |name| std::env::var(name).ok())?);
        let labels = labels::parse(&self.label)?;
        let log_options = parse_pairs("--log-opt", &self.log_opt)?;
        let has_log_config = self.log_driver.is_some() || !log_options.is_null();
        let log_driver = self.log_driver.as_deref().unwrap_or_default();
        let log_config = || json!({ "Type": log_driver, "Config": log_options });
        set_non_null(
            host_config,
            [
                ("Init", if self.init { json!(true) } else { Value::Null }),
                ("GroupAdd", array_or_null(&self.group_add)),
                ("LogConfig", if has_log_config { log_config() } else { Value::Null }),
                ("ConsoleSize", if self.tty { json!(console_size()) } else { Value::Null }),
            ],
        );
        set_non_null(
            config,
            [
                ("Env", array_or_null(&env)),
                ("Entrypoint", json!(self.entrypoint.as_ref().map(|command| [command]))),
                ("WorkingDir", json!(self.workdir)),
                ("User", json!(self.user)),
                ("Tty", json!(self.tty)),
                ("OpenStdin", json!(self.interactive)),
                ("StdinOnce", json!(self.interactive && will_attach)),
                ("AttachStdin", json!(self.interactive && will_attach)),
                ("AttachStdout", json!(will_attach)),
                ("AttachStderr", json!(will_attach)),
                ("Labels", if labels.is_empty() { Value::Null } else { json!(labels) }),
                ("StopSignal", json!(self.stop_signal)),
                ("StopTimeout", json!(self.stop_timeout)),
                ("Healthcheck", self.health.to_config()?),
            ],
        );
        Ok(())
    }
}

impl HealthFlags {
    fn to_config(&self) -> Result<Value> {
        let nanos = |time: Option<Duration>| {
            time.map(|time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX))
        };
        let mut check = json!({});
        set_non_null(
            &mut check,
            [
                ("Test", json!(self.health_cmd.as_ref().map(|command| ["CMD-SHELL", command]))),
                ("Interval", json!(nanos(self.health_interval))),
                ("Timeout", json!(nanos(self.health_timeout))),
                ("StartPeriod", json!(nanos(self.health_start_period))),
                ("StartInterval", json!(nanos(self.health_start_interval))),
                ("Retries", json!(self.health_retries)),
            ],
        );
        match (self.no_healthcheck, check.as_object().is_none_or(serde_json::Map::is_empty)) {
            (true, true) => Ok(json!({ "Test": ["NONE"] })),
            (true, false) => bail!("--no-healthcheck conflicts with --health-* options"),
            (false, true) => Ok(Value::Null),
            (false, false) => Ok(check),
        }
    }
}
