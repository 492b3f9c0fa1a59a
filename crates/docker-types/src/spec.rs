//! Service spec JSON. Fields are omitted or included exactly as in Docker; extension fields are appended to each object.

mod container;

use serde_json::{Value, json};
use swarm_api::{
    Autoscale, Concurrency, Dependency, DependencyCondition, EndpointMode, EndpointSpec,
    FailureAction, GenericResource, LbPolicy, LogDriver, NetworkAttachmentConfig, Placement,
    PortConfig, ResourceRequirements, Resources, RestartCondition, RestartPolicy, Schedule,
    ServiceSpec, TaskSpec, UpdateConfig, UpdateOrder, service_spec,
};

use crate::{ObjectBuilder, duration_nanos, map_to_json, to_json_array};

pub use container::{mount_json, userns_mode};

/// Converts a service spec.
pub fn service(spec: &ServiceSpec) -> Value {
    let labels = spec.annotations.as_ref().map(|annotations| map_to_json(&annotations.labels));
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
        .set_some("UpdateConfig", spec.update.as_ref().map(update_config))
        .set_some("RollbackConfig", spec.rollback.as_ref().map(update_config))
        .set_non_empty("Networks", networks)
        .set_some("EndpointSpec", spec.endpoint.as_ref().map(endpoint))
        .set_non_empty("Schedule", spec.schedule.as_ref().map(schedule))
        .set_non_empty("Autoscale", spec.autoscale.as_ref().map(autoscale))
        .set_non_empty("DependsOn", to_json_array(&spec.depends_on, dependency))
        .set_non_empty("Priority", spec.priority)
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
        .set_non_empty("Cooldown", duration_nanos(a.cooldown.as_ref()))
        .build()
}

fn schedule(s: &Schedule) -> Value {
    ObjectBuilder::default()
        .set("Cron", s.cron.as_str())
        .set_non_empty("Timezone", s.timezone.as_str())
        .set("Concurrency", concurrency(s.concurrency()))
        .set_non_empty("History", s.history_limit)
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
        .set_some("ContainerSpec", spec.container.as_ref().map(container::container))
        .set_some("Resources", spec.resources.as_ref().map(resources))
        .set_some("RestartPolicy", spec.restart.as_ref().map(restart_policy))
        .set_some("Placement", spec.placement.as_ref().map(placement))
        .set_non_empty("Networks", to_json_array(&spec.networks, attachment))
        .set_some("LogDriver", spec.log_driver.as_ref().map(log_driver))
        .set("ForceUpdate", spec.force_update)
        .set_non_empty("Singleton", spec.singleton)
        .build()
}

fn attachment(config: &NetworkAttachmentConfig) -> Value {
    ObjectBuilder::default()
        .set("Target", config.target.as_str())
        .set_non_empty("Aliases", config.aliases.clone())
        .set_non_empty("DriverOpts", map_to_json(&config.driver_opts))
        .build()
}

fn log_driver(driver: &LogDriver) -> Value {
    ObjectBuilder::default()
        .set_non_empty("Name", driver.name.as_str())
        .set_non_empty("Options", map_to_json(&driver.options))
        .build()
}

fn resources(resources: &ResourceRequirements) -> Value {
    ObjectBuilder::default()
        .set_some("Limits", resources.limits.as_ref().map(resource_values))
        .set_some("Reservations", resources.reservations.as_ref().map(resource_values))
        .build()
}

fn resource_values(r: &Resources) -> Value {
    ObjectBuilder::default()
        .set_non_empty("NanoCPUs", r.nano_cpus)
        .set_non_empty("MemoryBytes", r.memory_bytes)
        .set_non_empty("Pids", r.pids)
        .set_non_empty("GenericResources", generic_resources(&r.generic))
        .build()
}

/// Converts generic resources. Each named resource produces a separate entry.
pub fn generic_resources(resources: &[GenericResource]) -> Value {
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
pub fn restart_condition(restart_condition: RestartCondition) -> &'static str {
    match restart_condition {
        RestartCondition::Any => "any",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::None => "none",
    }
}

fn restart_policy(r: &RestartPolicy) -> Value {
    ObjectBuilder::default()
        .set("Condition", restart_condition(r.condition()))
        .set_some("Delay", r.delay.as_ref().map(|delay| duration_nanos(Some(delay))))
        .set("MaxAttempts", r.max_attempts)
        .set_some("Window", r.window.as_ref().map(|window| duration_nanos(Some(window))))
        .build()
}

fn placement(p: &Placement) -> Value {
    let preference =
        |p: &swarm_api::PlacementPreference| json!({"Spread": {"SpreadDescriptor": p.spread}});
    let platform = |p: &swarm_api::Platform| {
        ObjectBuilder::default()
            .set_non_empty("Architecture", p.architecture.as_str())
            .set_non_empty("OS", p.os.as_str())
            .build()
    };
    ObjectBuilder::default()
        .set_non_empty("Constraints", p.constraints.clone())
        .set_non_empty("Preferences", to_json_array(&p.preferences, preference))
        .set_non_empty("MaxReplicas", p.max_replicas)
        .set_non_empty("Platforms", to_json_array(&p.platforms, platform))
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
pub fn update_order(update_order: UpdateOrder) -> &'static str {
    match update_order {
        UpdateOrder::StopFirst => "stop-first",
        UpdateOrder::StartFirst => "start-first",
    }
}

fn update_config(u: &UpdateConfig) -> Value {
    ObjectBuilder::default()
        .set("Parallelism", u.parallelism)
        .set_non_empty("Delay", duration_nanos(u.delay.as_ref()))
        .set("FailureAction", failure_action(u.failure_action()))
        .set_non_empty("Monitor", duration_nanos(u.monitor.as_ref()))
        .set("MaxFailureRatio", ratio(u.max_failure_ratio))
        .set("Order", update_order(u.order()))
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
        .set_non_empty("Ports", to_json_array(&e.ports, port))
        .set_non_empty("LBPolicy", policy)
        .set_non_empty("IdleTimeout", duration_nanos(e.idle_timeout.as_ref()))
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
        .set_non_empty("Name", p.name.as_str())
        .set("Protocol", swarm_api::port::protocol_name(p.protocol()))
        .set("TargetPort", p.target)
        .set_non_empty("PublishedPort", p.published)
        .set("PublishMode", swarm_api::port::mode_name(p))
        .set_non_empty("HostIP", p.host_ip.as_str())
        .set_non_empty("Proxy", if p.proxy { "v2" } else { "" })
        .build()
}
