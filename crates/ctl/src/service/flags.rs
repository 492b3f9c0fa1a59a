//! Flags that `service create` and `service update` share. Each given flag replaces its part of the spec. Lists, which the
//! two commands treat differently, are in [`lists`].

mod autoscale;
mod container;
mod health;
mod job;
pub mod lists;
mod policy;
mod resources;
mod unsupported;

use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use swarm_api::{
    ContainerSpec, EndpointMode, LbPolicy, LogDriver, ServiceSpec, TaskSpec, log_driver,
    service_spec,
};

use crate::labels;
use crate::progress::{TimeoutFlag, WaitOptions};

/// How a service's name resolves.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
pub enum EndpointModeFlag {
    /// To one address, balanced over the tasks
    Vip,
    /// To the addresses of all tasks
    Dnsrr,
}

/// Flags of both commands.
#[derive(Args, Debug, Default, PartialEq)]
pub struct SharedFlags {
    #[command(flatten)]
    container: container::ContainerFlags,
    #[command(flatten)]
    health: health::HealthFlags,
    #[command(flatten)]
    resources: resources::ResourceFlags,
    #[command(flatten)]
    restart: policy::RestartFlags,
    #[command(flatten)]
    update: policy::RolloutFlags,
    #[command(flatten)]
    rollback: policy::RollbackPolicyFlags,
    #[command(flatten)]
    job: job::JobFlags,
    #[command(flatten)]
    unsupported: unsupported::UnsupportedFlags,
    /// Number of tasks; of a job: that are to complete
    #[arg(long, value_name = "N")]
    pub replicas: Option<u64>,
    /// Number of tasks by their load, as min=2,max=10,cpu=70%[,cooldown=1m]; "off" for no more. CPU is
    /// of what a task reserves, or else of its limit, or else of one CPU
    #[arg(long, value_name = "RULE", value_parser = autoscale::parse)]
    autoscale: Option<autoscale::Rule>,
    /// Most tasks on one node; 0 is no limit
    #[arg(long, value_name = "N")]
    replicas_max_per_node: Option<u64>,
    /// Never run a task twice, also while nodes cannot reach each other: a node that is cut off ends
    /// its task after 15s, and only then another starts
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    singleton: Option<bool>,
    /// Tasks of a higher priority are placed first, and may displace others if the cluster permits it (see
    /// 'update --preemption'); 0 is that of most services
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    priority: Option<i32>,
    /// How the service's name resolves
    #[arg(long, value_enum)]
    endpoint_mode: Option<EndpointModeFlag>,
    /// Which task gets a new connection: round-robin (default), random or source-hash
    #[arg(long, value_name = "POLICY", value_parser = parse_lb_policy)]
    lb_policy: Option<LbPolicy>,
    /// Silence after which a TCP connection to the service is reset, as 2h30m; 0 is the default,
    /// five days
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    idle_timeout: Option<Duration>,
    /// Log driver
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Option of the log driver; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    log_opt: Vec<String>,
    /// Give the login at the image's registry ('swarmctl login') to the nodes that run the service
    #[arg(long)]
    pub with_registry_auth: bool,
    /// Let every node look the image up by itself
    #[arg(long)]
    pub no_resolve_image: bool,
    /// Change nothing: show where tasks would go, or why they would not run
    #[arg(long)]
    pub dry_run: bool,
    /// Do not wait until the tasks run
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    detach: Option<bool>,
    /// Wait without showing progress
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    timeout: TimeoutFlag,
}

impl SharedFlags {
    /// Whether to return at once.
    pub fn is_detached(&self) -> bool {
        self.detach.unwrap_or(false)
    }

    /// How to wait for the tasks.
    pub fn wait_options(&self) -> WaitOptions {
        self.timeout.options(self.quiet)
    }

    /// Whether none of the flags changes a spec.
    pub fn has_no_spec_changes(&self) -> bool {
        let SharedFlags { detach, quiet, dry_run, timeout, .. } = *self;
        *self == SharedFlags { detach, quiet, dry_run, timeout, ..SharedFlags::default() }
    }

    /// Warns of log options that have no effect.
    pub fn warn_ignored_options(&self) -> Result<()> {
        let name = self.log_driver.clone().unwrap_or_default();
        let driver = LogDriver { name, options: labels::parse(&self.log_opt)? };
        for option in log_driver::ignored_options(&driver) {
            crate::output::diagnostic(format_args!("--log-opt {option} is ignored"));
        }
        Ok(())
    }

    /// Writes the given flags into `spec`.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        self.unsupported.check()?;
        self.apply_mode(spec)?;
        self.job.apply(spec)?;
        if let Some(rule) = &self.autoscale {
            spec.autoscale = rule.0;
        }
        spec.priority = self.priority.unwrap_or(spec.priority);
        let task = task_mut(spec);
        self.resources.apply(task);
        self.restart.apply(task);
        task.singleton = self.singleton.unwrap_or(task.singleton);
        if let Some(driver) = &self.log_driver {
            let options = labels::parse(&self.log_opt)?;
            task.log_driver = Some(LogDriver { name: driver.clone(), options });
        } else if !self.log_opt.is_empty() {
            bail!("--log-opt needs --log-driver");
        }
        let container = container_mut(task);
        self.container.apply(container)?;
        self.health.apply(container)?;
        self.update.apply(&mut spec.update);
        self.rollback.apply(&mut spec.rollback);
        if let Some(mode) = self.endpoint_mode {
            let mode = match mode {
                EndpointModeFlag::Vip => EndpointMode::Vip,
                EndpointModeFlag::Dnsrr => EndpointMode::Dnsrr,
            };
            spec.endpoint.get_or_insert_default().mode = mode.into();
        }
        if let Some(policy) = self.lb_policy {
            spec.endpoint.get_or_insert_default().lb_policy = policy.into();
        }
        if let Some(idle) = self.idle_timeout {
            let idle = Some(idle).filter(|idle| !idle.is_zero()).map(swarm_api::time::to_proto);
            spec.endpoint.get_or_insert_default().idle_timeout = idle;
        }
        Ok(())
    }

    fn apply_mode(&self, spec: &mut ServiceSpec) -> Result<()> {
        if let Some(replicas) = self.replicas
            && !set_replicas(spec, replicas)
        {
            bail!("replicas can only be used with replicated or replicated-job mode");
        }
        let Some(max) = self.replicas_max_per_node else { return Ok(()) };
        use service_spec::Mode::{Replicated, ReplicatedJob};
        if !matches!(spec.mode, Some(Replicated(_) | ReplicatedJob(_))) {
            bail!("replicas-max-per-node can only be used with replicated or replicated-job mode");
        }
        task_mut(spec).placement.get_or_insert_default().max_replicas = max;
        Ok(())
    }
}

/// Sets the number of tasks; false if the service's mode has none. A job whose tasks may all run at the same time keeps
/// that property.
pub fn set_replicas(spec: &mut ServiceSpec, replicas: u64) -> bool {
    match &mut spec.mode {
        Some(service_spec::Mode::Replicated(mode)) => mode.replicas = replicas,
        Some(service_spec::Mode::ReplicatedJob(mode)) => {
            if mode.max_concurrent >= mode.total_completions {
                mode.max_concurrent = replicas;
            }
            mode.total_completions = replicas;
        }
        _ => return false,
    }
    true
}

/// A value of `--lb-policy`.
fn parse_lb_policy(text: &str) -> Result<LbPolicy> {
    match text {
        "round-robin" => Ok(LbPolicy::RoundRobin),
        "random" => Ok(LbPolicy::Random),
        "source-hash" => Ok(LbPolicy::SourceHash),
        "least-conn" => bail!(
            "least-conn is not built: the kernel's packet filter, which shares connections out, \
             does not count them by backend; use round-robin, random or source-hash"
        ),
        _ => bail!("want round-robin, random or source-hash"),
    }
}

/// The spec's task, created if missing.
pub fn task_mut(spec: &mut ServiceSpec) -> &mut TaskSpec {
    spec.task.get_or_insert_default()
}

/// The task's container, created if missing.
pub fn container_mut(task: &mut TaskSpec) -> &mut ContainerSpec {
    task.container.get_or_insert_default()
}

#[cfg(test)]
mod tests;
