//! Service spec JSON. Fields are omitted or included exactly as in Docker; extension fields are appended to each object.

mod container;

use serde_json::{Value, json};
use swarm_api::{
    Autoscale, Concurrency, Dependency, DependencyCondition, EndpointMode, EndpointSpec,
    FailureAction, GenericResource, LbPolicy, LogDriver, NetworkAttachmentConfig, Placement,
    PortConfig, ResourceRequirements, Resources, RestartCondition, RestartPolicy, Schedule,
    ServiceSpec, TaskSpec, UpdateConfig, UpdateOrder, service_spec,
};

use crate::{ObjectBuilder, list, map, nanos};

pub use container::userns_mode;

/// Converts a service spec.
pub fn service(spec: &ServiceSpec) -> Value {
    let labels = spec.annotations.as_ref().map(|annotations| map(&annotations.labels));
    let mut template = spec.task.as_ref().map(task).unwrap_or_default();
    let mut networks = Value::Null;
    if let Value::Object(fields) = &mut template {
        fields.insert("Runtime".into(), "container".into());
        if spec.legacy_networks {
            networks = fields.remove("Networks").unwrap_or_default();
        }
    }
    ObjectBuilder::default()
        .set("Name", spec.name())
        .set("Labels", labels.unwrap_or_else(|| json!({})))
        .set("TaskTemplate", template)
        .set("Mode", mode(spec))
        .some("UpdateConfig", spec.update.as_ref().map(update_config))
        .some("RollbackConfig", spec.rollback.as_ref().map(update_config))
        .opt("Networks", networks)
        .some("EndpointSpec", spec.endpoint.as_ref().map(endpoint))
        .opt("Schedule", spec.schedule.as_ref().map(schedule))
        .opt("Autoscale", spec.autoscale.as_ref().map(autoscale))
        .opt("DependsOn", list(&spec.depends_on, dependency))
        .opt("Priority", spec.priority)
        .build()
}

fn mode(spec: &ServiceSpec) -> Value {
    match &spec.mode {
        Some(service_spec::Mode::Global(_)) => json!({"Global": {}}),
        Some(service_spec::Mode::Replicated(r)) => json!({"Replicated": {"Replicas": r.replicas}}),
        Some(service_spec::Mode::GlobalJob(_)) => json!({"GlobalJob": {}}),
        Some(service_spec::Mode::ReplicatedJob(job)) => json!({"ReplicatedJob": {
            "MaxConcurrent": job.max_concurrent,
            "TotalCompletions": job.total_completions,
        }}),
        None => json!({}),
    }
}

fn autoscale(a: &Autoscale) -> Value {
    ObjectBuilder::default()
        .set("Min", a.min)
        .set("Max", a.max)
        .set("CPUPercent", a.cpu_percent)
        .opt("Cooldown", nanos(a.cooldown.as_ref()))
        .build()
}

fn schedule(s: &Schedule) -> Value {
    ObjectBuilder::default()
        .set("Cron", s.cron.as_str())
        .opt("Timezone", s.timezone.as_str())
        .set("Concurrency", concurrency(s.concurrency()))
        .opt("History", s.history_limit)
        .build()
}

/// Returns `forbid`, `allow` or `replace`.
pub fn concurrency(concurrency: Concurrency) -> &'static str {
    match concurrency {
        Concurrency::Forbid => "forbid",
        Concurrency::Allow => "allow",
        Concurrency::Replace => "replace",
    }
}

fn dependency(d: &Dependency) -> Value {
    json!({"Service": d.service, "Condition": dependency_condition(d.condition())})
}

/// Returns the Compose name of a dependency condition.
pub fn dependency_condition(condition: DependencyCondition) -> &'static str {
    match condition {
        DependencyCondition::ServiceStarted => "service_started",
        DependencyCondition::ServiceHealthy => "service_healthy",
        DependencyCondition::ServiceCompleted => "service_completed_successfully",
    }
}

/// Converts a task spec (`TaskTemplate`).
pub fn task(spec: &TaskSpec) -> Value {
    ObjectBuilder::default()
        .some("ContainerSpec", spec.container.as_ref().map(container::container))
        .some("Resources", spec.resources.as_ref().map(resources))
        .some("RestartPolicy", spec.restart.as_ref().map(restart))
        .some("Placement", spec.placement.as_ref().map(placement))
        .opt("Networks", list(&spec.networks, attachment))
        .some("LogDriver", spec.log_driver.as_ref().map(log_driver))
        .set("ForceUpdate", spec.force_update)
        .opt("Singleton", spec.singleton)
        .build()
}

fn attachment(config: &NetworkAttachmentConfig) -> Value {
    ObjectBuilder::default()
        .set("Target", config.target.as_str())
        .opt("Aliases", config.aliases.clone())
        .opt("DriverOpts", map(&config.driver_opts))
        .build()
}

fn log_driver(driver: &LogDriver) -> Value {
    ObjectBuilder::default()
        .opt("Name", driver.name.as_str())
        .opt("Options", map(&driver.options))
        .build()
}

fn resources(resources: &ResourceRequirements) -> Value {
    ObjectBuilder::default()
        .some("Limits", resources.limits.as_ref().map(resource_values))
        .some("Reservations", resources.reservations.as_ref().map(resource_values))
        .build()
}

fn resource_values(r: &Resources) -> Value {
    ObjectBuilder::default()
        .opt("NanoCPUs", r.nano_cpus)
        .opt("MemoryBytes", r.memory_bytes)
        .opt("Pids", r.pids)
        .opt("GenericResources", generic(&r.generic))
        .build()
}

/// Converts generic resources. Each named resource produces a separate entry.
pub fn generic(resources: &[GenericResource]) -> Value {
    let mut entries = Vec::new();
    for GenericResource { kind, count, names } in resources {
        if names.is_empty() {
            entries.push(json!({"DiscreteResourceSpec": {"Kind": kind, "Value": count}}));
        }
        let named = |name| json!({"NamedResourceSpec": {"Kind": kind, "Value": name}});
        entries.extend(names.iter().map(named));
    }
    entries.into()
}

/// Returns `any`, `on-failure` or `none`.
pub fn condition(condition: RestartCondition) -> &'static str {
    match condition {
        RestartCondition::Any => "any",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::None => "none",
    }
}

fn restart(r: &RestartPolicy) -> Value {
    ObjectBuilder::default()
        .set("Condition", condition(r.condition()))
        .some("Delay", r.delay.as_ref().map(|delay| nanos(Some(delay))))
        .set("MaxAttempts", r.max_attempts)
        .some("Window", r.window.as_ref().map(|window| nanos(Some(window))))
        .build()
}

fn placement(p: &Placement) -> Value {
    let preference =
        |p: &swarm_api::PlacementPreference| json!({"Spread": {"SpreadDescriptor": p.spread}});
    let platform = |p: &swarm_api::Platform| {
        ObjectBuilder::default()
            .opt("Architecture", p.architecture.as_str())
            .opt("OS", p.os.as_str())
            .build()
    };
    ObjectBuilder::default()
        .opt("Constraints", p.constraints.clone())
        .opt("Preferences", list(&p.preferences, preference))
        .opt("MaxReplicas", p.max_replicas)
        .opt("Platforms", list(&p.platforms, platform))
        .build()
}

/// Returns `pause`, `continue` or `rollback`.
pub fn failure_action(action: FailureAction) -> &'static str {
    match action {
        FailureAction::FailurePause => "pause",
        FailureAction::FailureContinue => "continue",
        FailureAction::FailureRollback => "rollback",
    }
}

/// Returns `stop-first` or `start-first`.
pub fn order(order: UpdateOrder) -> &'static str {
    match order {
        UpdateOrder::StopFirst => "stop-first",
        UpdateOrder::StartFirst => "start-first",
    }
}

fn update_config(u: &UpdateConfig) -> Value {
    ObjectBuilder::default()
        .set("Parallelism", u.parallelism)
        .opt("Delay", nanos(u.delay.as_ref()))
        .set("FailureAction", failure_action(u.failure_action()))
        .opt("Monitor", nanos(u.monitor.as_ref()))
        .set("MaxFailureRatio", ratio(u.max_failure_ratio))
        .set("Order", order(u.order()))
        .build()
}

/// Widens an `f32` using its shortest decimal representation, to produce 0.4 rather than 0.4000000059604645.
fn ratio(ratio: f32) -> f64 {
    ratio.to_string().parse().unwrap_or_default()
}

/// Returns `vip` or `dnsrr`.
pub fn endpoint_mode(mode: EndpointMode) -> &'static str {
    match mode {
        EndpointMode::Vip => "vip",
        EndpointMode::Dnsrr => "dnsrr",
    }
}

/// Converts an endpoint spec.
pub fn endpoint(e: &EndpointSpec) -> Value {
    let policy = (e.lb_policy() != LbPolicy::RoundRobin).then(|| lb_policy(e.lb_policy()));
    ObjectBuilder::default()
        .set("Mode", endpoint_mode(e.mode()))
        .opt("Ports", list(&e.ports, port))
        .opt("LBPolicy", policy)
        .opt("IdleTimeout", nanos(e.idle_timeout.as_ref()))
        .build()
}

/// Returns the name of a load balancing policy.
pub fn lb_policy(policy: LbPolicy) -> &'static str {
    match policy {
        LbPolicy::RoundRobin => "round-robin",
        LbPolicy::Random => "random",
        LbPolicy::SourceHash => "source-hash",
    }
}

/// Converts a published port.
pub fn port(p: &PortConfig) -> Value {
    ObjectBuilder::default()
        .opt("Name", p.name.as_str())
        .set("Protocol", swarm_api::port::protocol_name(p.protocol()))
        .set("TargetPort", p.target)
        .opt("PublishedPort", p.published)
        .set("PublishMode", swarm_api::port::mode_name(p))
        .opt("HostIP", p.host_ip.as_str())
        .opt("Proxy", if p.proxy { "v2" } else { "" })
        .build()
}
