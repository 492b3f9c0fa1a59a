//! Flags for the main process, health check and logging.

use anyhow::{Result, bail};
use clap::Args;
use swarm_docker_types::container::{ContainerConfig, CreateRequest, Healthcheck, LogConfig};
use swarm_docker_types::non_empty;
use swarm_docker_types::time::nanos_or_zero;

use super::super::streams::console_size;
use super::parse_pairs;
use crate::commands::service::parse_env;
use crate::input::env_file::EnvFileFlags;
use crate::input::health::HealthOptions;
use crate::input::labels;

#[derive(Args, Debug)]
pub struct ProcessFlags {
    /// Set an environment variable (KEY alone uses the local value; repeatable)
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
    #[command(flatten)]
    env_file: EnvFileFlags,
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
    /// Set an OCI annotation (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    annotation: Vec<String>,
    /// Signal that requests a graceful stop
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// Seconds between the stop signal and SIGKILL
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    stop_timeout: Option<i64>,
    /// Log driver ("json-file", "local", "none", "syslog", "journald", "fluentd", "gelf", "loki")
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Set a log driver option (e.g., max-size=10m; repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    log_opt: Vec<String>,
    #[command(flatten)]
    health: HealthFlags,
}

// Health check options.
#[derive(Args, Debug)]
struct HealthFlags {
    #[command(flatten)]
    options: HealthOptions,
    /// Disable health checks, including the image's HEALTHCHECK
    #[arg(long)]
    no_healthcheck: bool,
}

impl ProcessFlags {
    /// Adds the flags to the request. `will_attach` indicates that a client will attach before the
    /// container starts.
    pub fn apply(&self, will_attach: bool, request: &mut CreateRequest) -> Result<()> {
        let mut env = self.env_file.read()?;
        env.extend(parse_env(&self.env, |name| std::env::var(name).ok())?);

        let CreateRequest { config, host_config, .. } = request;
        host_config.init = self.init.then_some(true);
        host_config.annotations = parse_pairs("--annotation", &self.annotation)?;
        host_config.group_add = non_empty(self.group_add.clone());
        host_config.log_config = LogConfig {
            driver: self.log_driver.clone().unwrap_or_default(),
            config: parse_pairs("--log-opt", &self.log_opt)?,
        };
        if self.tty {
            host_config.console_size = console_size();
        }

        *config = ContainerConfig {
            env,
            entrypoint: self.entrypoint.clone().map(|command| vec![command]),
            working_dir: self.workdir.clone().unwrap_or_default(),
            user: self.user.clone().unwrap_or_default(),
            tty: self.tty,
            open_stdin: self.interactive,
            stdin_once: self.interactive && will_attach,
            attach_stdin: self.interactive && will_attach,
            attach_stdout: will_attach,
            attach_stderr: will_attach,
            labels: labels::parse(&self.label)?,
            stop_signal: self.stop_signal.clone().unwrap_or_default(),
            stop_timeout: self.stop_timeout,
            healthcheck: self.health.to_healthcheck()?,
            ..std::mem::take(config)
        };
        Ok(())
    }
}

impl HealthFlags {
    fn to_healthcheck(&self) -> Result<Option<Healthcheck>> {
        let options = &self.options;
        let test = match &options.health_cmd {
            Some(command) => vec!["CMD-SHELL".into(), command.clone()],
            None => Vec::new(),
        };
        let check = Healthcheck {
            test,
            interval: nanos_or_zero(options.health_interval).cast_signed(),
            timeout: nanos_or_zero(options.health_timeout).cast_signed(),
            start_period: nanos_or_zero(options.health_start_period).cast_signed(),
            start_interval: nanos_or_zero(options.health_start_interval).cast_signed(),
            retries: options.health_retries.unwrap_or(0).into(),
        };
        let has_options = check != Healthcheck::default();

        if !self.no_healthcheck {
            return Ok(has_options.then_some(check));
        }
        if has_options {
            bail!("--no-healthcheck conflicts with --health-* options");
        }
        Ok(Some(Healthcheck { test: vec!["NONE".into()], ..check }))
    }
}
