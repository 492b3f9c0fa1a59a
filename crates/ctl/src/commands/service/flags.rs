//! Options shared by `service create` and `service update`. Each specified option replaces the
//! corresponding part of the spec. List options differ between the two commands; see `lists`.

mod auto_update;
mod autoscale;
mod canary;
mod cgroup;
mod container;
mod health;
mod job;
mod lifecycle;
pub mod lists;
mod network_policy;
mod policy;
mod resources;
pub mod route;
mod runtime;
mod unsupported;

use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use swarm_api::{
    ContainerSpec, EndpointMode, LbPolicy, LogDriver, ServiceSpec, TaskSpec, service_spec,
};

use crate::input::labels;
use crate::view::progress::{TimeoutFlag, WaitOptions};

/// Value of `--endpoint-mode`.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
pub enum EndpointModeFlag {
    /// Resolve the service name to a load-balanced virtual IP
    Vip,
    /// Resolve the service name to the addresses of all tasks
    Dnsrr,
}

// Options shared by `service create` and `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct SharedFlags {
    #[command(flatten)]
    container: container::ContainerFlags,
    #[command(flatten)]
    health: health::HealthFlags,
    #[command(flatten)]
    lifecycle: lifecycle::LifecycleFlags,
    #[command(flatten)]
    resources: resources::ResourceFlags,
    #[command(flatten)]
    cgroup: cgroup::CgroupFlags,
    #[command(flatten)]
    runtime: runtime::RuntimeFlags,
    #[command(flatten)]
    restart: policy::RestartFlags,
    #[command(flatten)]
    update: policy::UpdatePolicyFlags,
    #[command(flatten)]
    canary: canary::CanaryFlags,
    #[command(flatten)]
    rollback: policy::RollbackPolicyFlags,
    #[command(flatten)]
    job: job::JobFlags,
    #[command(flatten)]
    unsupported: unsupported::UnsupportedFlags,
    /// Number of tasks (for a job, the number of completions)
    #[arg(long, value_name = "N")]
    pub replicas: Option<u64>,
    /// Scale the service based on load (format:
    /// min=2,max=10[,cpu=70%][,rps=100][,cooldown=1m][,idle=5m], or "off"). cpu is relative to the
    /// task's CPU reservation, or its limit, or one CPU if neither is set. rps is the number of
    /// requests per second and task on the service's routes. With min=0, the service sleeps after
    /// idle without requests
    #[arg(long, value_name = "RULE", value_parser = autoscale::parse)]
    autoscale: Option<autoscale::AutoscaleRule>,
    #[command(flatten)]
    auto_update: auto_update::AutoUpdateFlags,
    /// Per-node limit on the service's tasks (0 = unlimited)
    #[arg(long, value_name = "N")]
    replicas_max_per_node: Option<u64>,
    /// Never run two instances of a task, even during a network partition. An isolated node stops
    /// its task after 15s, before the replacement starts
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    singleton: Option<bool>,
    /// Scheduling priority (default: 0). Higher-priority tasks are scheduled first and can preempt
    /// other tasks if enabled (see 'swarmctl cluster update --preemption')
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    priority: Option<i32>,
    /// Endpoint mode
    #[arg(long, value_enum, value_name = "MODE")]
    endpoint_mode: Option<EndpointModeFlag>,
    /// Load balancing policy ("round-robin", "random", "source-hash"; default: round-robin)
    #[arg(long, value_name = "POLICY", value_parser = parse_lb_policy)]
    lb_policy: Option<LbPolicy>,
    /// Reset TCP connections to the service after this idle time, e.g. 2h30m (0 for the default of
    /// 5 days)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    idle_timeout: Option<Duration>,
    #[command(flatten)]
    network_policy: network_policy::NetworkPolicyFlags,
    /// Log driver
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Log driver options
    #[arg(long, value_name = "KEY=VALUE")]
    log_opt: Vec<String>,
    /// Pass your registry credentials to the nodes for image pulls (see 'swarmctl login')
    #[arg(long)]
    pub with_registry_auth: bool,
    /// Do not resolve the image digest; each node resolves the image independently
    #[arg(long)]
    pub no_resolve_image: bool,
    /// Show task placement and scheduling errors without applying any changes
    #[arg(long)]
    pub dry_run: bool,
    /// Return without waiting for the tasks to converge
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    detach: Option<bool>,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    timeout: TimeoutFlag,
}

impl SharedFlags {
    /// Returns whether `--detach` is set.
    pub fn is_detached(&self) -> bool {
        self.detach.unwrap_or(false)
    }

    /// Returns the options for waiting on convergence.
    pub fn wait_options(&self) -> WaitOptions {
        self.timeout.to_wait_options(self.quiet)
    }

    /// Returns whether none of the specified options modifies the spec.
    pub fn has_no_spec_changes(&self) -> bool {
        let SharedFlags { detach, quiet, dry_run, timeout, .. } = *self;
        *self == SharedFlags { detach, quiet, dry_run, timeout, ..SharedFlags::default() }
    }

    /// Applies the specified options to `spec`.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        self.unsupported.check()?;

        if let Some(rule) = &self.autoscale {
            spec.autoscale = rule.0;
        }
        self.apply_mode(spec)?;
        self.job.apply(spec)?;
        self.lifecycle.apply(spec)?;
        self.auto_update.apply(spec)?;
        self.canary.apply(spec)?;
        self.network_policy.apply(spec)?;
        spec.priority = self.priority.unwrap_or(spec.priority);

        let task = task_mut(spec);
        self.resources.apply(task);
        self.cgroup.apply(task);
        self.restart.apply(task);
        task.singleton = self.singleton.unwrap_or(task.singleton);

        if let Some(driver) = &self.log_driver {
            let options = labels::parse(&self.log_opt)?;
            task.log_driver = Some(LogDriver { name: driver.clone(), options });
        } else if !self.log_opt.is_empty() {
            bail!("--log-opt requires --log-driver");
        }

        let container = container_mut(task);
        self.container.apply(container)?;
        self.runtime.apply(container)?;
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
            let idle = if idle.is_zero() { None } else { Some(swarm_api::time::to_proto(idle)) };
            spec.endpoint.get_or_insert_default().idle_timeout = idle;
        }
        Ok(())
    }

    /// Sets the update and rollback orders that the routes of `spec` imply, unless an option sets
    /// them.
    pub fn apply_default_order(&self, before: &ServiceSpec, spec: &mut ServiceSpec) {
        let is_explicit =
            [self.update.update_order.is_some(), self.rollback.rollback_order.is_some()];
        route::apply_default_order(before, spec, is_explicit);
    }

    /// Returns whether `--replicas` is specified.
    pub fn has_replicas(&self) -> bool {
        self.replicas.is_some()
    }

    fn apply_mode(&self, spec: &mut ServiceSpec) -> Result<()> {
        use service_spec::Mode::{Replicated, ReplicatedJob};

        if let Some(replicas) = self.replicas
            && !spec.set_replicas(replicas)
        {
            bail!("replicas can only be used with replicated or replicated-job mode");
        }

        let Some(max_per_node) = self.replicas_max_per_node else { return Ok(()) };
        if !matches!(spec.mode, Some(Replicated(_) | ReplicatedJob(_))) {
            bail!("replicas-max-per-node can only be used with replicated or replicated-job mode");
        }
        task_mut(spec).placement.get_or_insert_default().max_replicas = max_per_node;
        Ok(())
    }
}

/// Parses the value of `--lb-policy`.
fn parse_lb_policy(text: &str) -> Result<LbPolicy> {
    match text {
        "round-robin" => Ok(LbPolicy::RoundRobin),
        "random" => Ok(LbPolicy::Random),
        "source-hash" => Ok(LbPolicy::SourceHash),
        "least-conn" => bail!(
            "least-conn is not supported because the kernel packet filter does not track \
             connection counts per backend; use round-robin, random or source-hash"
        ),
        _ => bail!("expected round-robin, random or source-hash"),
    }
}

/// Returns the task spec, inserting a default if it is missing.
pub fn task_mut(spec: &mut ServiceSpec) -> &mut TaskSpec {
    spec.task.get_or_insert_default()
}

/// Returns the container spec, inserting a default if it is missing.
pub fn container_mut(task: &mut TaskSpec) -> &mut ContainerSpec {
    task.container.get_or_insert_default()
}

#[cfg(test)]
mod tests;
