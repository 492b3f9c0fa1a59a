//! Applies defaults to a service spec and runs all validation that does not require the store.
//!
//! This module performs no I/O. `resolve` and `ports` check references and port conflicts.

use swarm_access::error::ApiError;
use swarm_api::container::userns;
use swarm_api::limits::{MAX_OBJECT_BYTES, MAX_REPLICAS};
use swarm_api::network::static_address;
use swarm_api::service::constraint::Constraint;
use swarm_api::service::{auto_update, readiness};
use swarm_api::service_spec::Mode;
use swarm_api::*;
use swarm_spec::log_driver;
use swarm_spec::route;
use swarm_spec::runnable;

mod container;
mod endpoint;
mod job;
mod limits;
mod network;
mod templates;
#[cfg(test)]
mod tests;
mod volume_policy;

pub use self::limits::count_list_entries;

const NANO_CPUS_PER_CPU: f64 = 1e9;
/// Minimum CPU limit or reservation: 0.001 CPUs.
const MIN_NANO_CPUS: i64 = 1_000_000;
/// Minimum memory in bytes that a container needs to start.
const MIN_MEMORY_BYTES: i64 = 4 << 20;
/// Maximum duration in seconds (ten years).
const MAX_DURATION_SECS: i64 = 10 * 365 * 24 * 3600;
/// Maximum count of a generic resource.
const MAX_GENERIC_RESOURCE_COUNT: i64 = 1_000_000_000;

/// Applies defaults to a spec and validates it. If `allow_unrunnable` is set, accepts a well-formed
/// spec even if every node would reject its tasks.
pub fn service(mut spec: ServiceSpec, allow_unrunnable: bool) -> Result<ServiceSpec, ApiError> {
    let name = spec.name().to_owned();
    name::validate_service(&name).map_err(invalid)?;

    // Check size limits first, because validating large lists is slow.
    limits::check(&spec).map_err(|error| with_name(&name, error))?;

    spec.fill_defaults();
    if let Some(policy) = &mut spec.auto_update {
        policy.interval = Some(time::to_proto(policy.period()));
    }
    route::canonicalize_all(&mut spec.routes).map_err(|error| with_name(&name, invalid(error)))?;
    super::network_policy::canonicalize(&mut spec).map_err(|error| with_name(&name, error))?;

    check(&spec).map_err(|error| with_name(&name, error))?;

    if !allow_unrunnable {
        runnable(&spec)?;
    }
    Ok(spec)
}

/// Adds the name of the service to a validation error. The name comes last, because Docker's clients
/// match the start of the message.
fn with_name(name: &str, error: ApiError) -> ApiError {
    match error {
        ApiError::Invalid(message) => ApiError::Invalid(format!("{message} (service {name})")),
        ApiError::Unsupported(message) => {
            ApiError::Unsupported(format!("{message} (service {name})"))
        }
        other => other,
    }
}

/// Rejects a spec whose tasks every node rejects.
pub fn runnable(spec: &ServiceSpec) -> Result<(), ApiError> {
    let Some(task) = &spec.task else { return Ok(()) };
    runnable::check(task, spec.ports())
        .map_err(|error| invalid(format!("service {}: {error}", spec.name())))
}

/// Maximum size in bytes of a registry name, username, password or token. Cloud registry tokens are
/// a few kilobytes.
const MAX_REGISTRY_AUTH_BYTES: usize = 16 << 10;

/// Validates registry credentials to be stored with a service.
pub(super) fn registry_auth(auth: Option<&RegistryAuth>) -> Result<(), ApiError> {
    let Some(auth) = auth else { return Ok(()) };
    if auth.registry.is_empty() {
        return Err(invalid("registry credentials must specify a registry"));
    }

    let fields = [&auth.registry, &auth.username, &auth.password, &auth.identity_token];
    if let Some(len) = fields.iter().map(|field| field.len()).max()
        && len > MAX_REGISTRY_AUTH_BYTES
    {
        return Err(invalid(format!(
            "a registry credential field is {len} bytes, which exceeds the limit of \
             {MAX_REGISTRY_AUTH_BYTES}"
        )));
    }
    Ok(())
}

/// Limits the size of `Service.submitted_values`.
pub(super) fn submitted_values(values: &str) -> Result<(), ApiError> {
    if values.len() > MAX_OBJECT_BYTES {
        return Err(invalid(format!("the spec exceeds the limit of {MAX_OBJECT_BYTES} bytes")));
    }
    Ok(())
}

pub(super) fn invalid(error: impl std::fmt::Display) -> ApiError {
    ApiError::Invalid(error.to_string())
}

fn check(spec: &ServiceSpec) -> Result<(), ApiError> {
    let replicas = match spec.mode() {
        Mode::Replicated(mode) => mode.replicas,
        Mode::ReplicatedJob(mode) => mode.total_completions,
        Mode::Global(_) | Mode::GlobalJob(_) => 0,
    };
    if replicas > MAX_REPLICAS {
        let message = format!("too many replicas: {replicas}, the limit is {MAX_REPLICAS}");
        return Err(ApiError::Invalid(message));
    }

    job::check(spec)?;
    if !spec.routes.is_empty()
        && let Some(reason) = route::unroutable_reason(spec)
    {
        return Err(invalid(format!("cannot have routes: {reason}")));
    }
    if spec.is_global() && spec.task.as_ref().is_some_and(|t| t.singleton) {
        return Err(invalid("a singleton requires replicated or replicated-job mode"));
    }

    check_dependencies(spec)?;
    check_autoscale(spec)?;
    auto_update::validate(spec).map_err(|error| ApiError::Invalid(error.to_string()))?;
    check_update_config(spec.update.as_ref(), "update")?;
    check_update_config(spec.rollback.as_ref(), "rollback")?;

    endpoint::check(spec.endpoint.as_ref())?;

    let task = spec.task.as_ref().ok_or_else(|| invalid("the task template is missing"))?;
    check_resources(task.resources.as_ref())?;
    check_placement(task.placement.as_ref())?;
    check_restart(task.restart.as_ref())?;
    check_log_driver(task.log_driver.as_ref())?;
    network::check(&task.networks)?;
    static_address::validate(spec).map_err(invalid)?;
    swarm_spec::canary::validate(spec).map_err(invalid)?;
    check_userns(task)?;
    check_namespaces_and_mac_address(spec, replicas)?;

    let container =
        task.container.as_ref().ok_or_else(|| invalid("the container spec is missing"))?;
    container::check(container)?;
    readiness::validate_labels(container).map_err(invalid)?;
    templates::check(spec)?;
    volume_policy::check(spec)
}

/// Rejects a service that joins its own namespaces, and a MAC address that several tasks would
/// have.
fn check_namespaces_and_mac_address(spec: &ServiceSpec, replicas: u64) -> Result<(), ApiError> {
    let access = spec.container().and_then(|container| container.host_access.as_ref());
    if access.is_some_and(|access| access.joined_services().contains(spec.name())) {
        return Err(invalid("a service cannot join its own namespaces"));
    }

    let mut interfaces = spec.networks().iter().filter_map(|network| network.interface.as_ref());
    let has_many_tasks = replicas > 1 || spec.is_global() || spec.autoscale.is_some();
    if has_many_tasks && interfaces.any(|interface| !interface.mac_address.is_empty()) {
        return Err(invalid("a MAC address requires a service with a single replica"));
    }
    Ok(())
}

/// Rejects a private user namespace if the container is incompatible with one.
fn check_userns(task: &TaskSpec) -> Result<(), ApiError> {
    let is_private =
        task.container.as_ref().is_some_and(|container| container.userns() == Userns::Private);
    if is_private && let Some(reason) = userns::private_userns_conflict(task) {
        return Err(ApiError::Invalid(format!("user namespace private: {reason}")));
    }
    Ok(())
}

/// Rejects durations that are negative or long enough to overflow when added.
pub(super) fn check_duration(
    duration: Option<&prost_types::Duration>,
    field: &str,
) -> Result<(), ApiError> {
    match duration {
        Some(d) if d.seconds < 0 || d.nanos < 0 => {
            Err(ApiError::Invalid(format!("{field} must not be negative")))
        }
        Some(d) if d.seconds > MAX_DURATION_SECS => {
            let max = MAX_DURATION_SECS / 3600;
            Err(ApiError::Invalid(format!("{field} must be at most {max}h")))
        }
        _ => Ok(()),
    }
}

fn check_autoscale(spec: &ServiceSpec) -> Result<(), ApiError> {
    let Some(autoscale) = &spec.autoscale else { return Ok(()) };
    if !matches!(spec.mode(), Mode::Replicated(_)) {
        return Err(invalid("autoscale can only be used with replicated mode"));
    }

    check_duration(autoscale.idle.as_ref(), "autoscale idle")?;
    autoscale.validate().map_err(|error| ApiError::Invalid(error.to_string()))?;
    check_duration(autoscale.cooldown.as_ref(), "autoscale cooldown")
}

fn check_dependencies(spec: &ServiceSpec) -> Result<(), ApiError> {
    let service_name = spec.name();
    for dependency in &spec.depends_on {
        name::validate_service(&dependency.service).map_err(invalid)?;
        if dependency.restart && dependency.ordering_only {
            return Err(invalid("a dependency with restart requires a condition"));
        }
        if dependency.service == service_name {
            return Err(invalid("a service cannot depend on itself"));
        }
    }
    Ok(())
}

fn check_update_config(config: Option<&UpdateConfig>, field: &str) -> Result<(), ApiError> {
    let Some(config) = config else { return Ok(()) };
    check_duration(config.delay.as_ref(), &format!("{field} delay"))?;
    check_duration(config.monitor.as_ref(), &format!("{field} monitor"))?;
    check_duration(config.ready_timeout.as_ref(), &format!("{field} ready timeout"))?;

    if !(0.0..=1.0).contains(&config.max_failure_ratio) {
        let ratio = config.max_failure_ratio;
        let message = format!("{field} max failure ratio {ratio} must be between 0 and 1");
        return Err(ApiError::Invalid(message));
    }
    Ok(())
}

fn check_restart(restart: Option<&RestartPolicy>) -> Result<(), ApiError> {
    check_duration(restart.and_then(|r| r.delay.as_ref()), "restart delay")?;
    check_duration(restart.and_then(|r| r.window.as_ref()), "restart window")
}

fn check_resources(resources: Option<&ResourceRequirements>) -> Result<(), ApiError> {
    let Some(resources) = resources else { return Ok(()) };
    for amount in [&resources.limits, &resources.reservations].into_iter().flatten() {
        if amount.nano_cpus != 0 && amount.nano_cpus < MIN_NANO_CPUS {
            return Err(ApiError::Invalid(format!(
                "invalid cpu value {}: must be at least 0.001",
                amount.nano_cpus as f64 / NANO_CPUS_PER_CPU
            )));
        }
        if amount.memory_bytes != 0 && amount.memory_bytes < MIN_MEMORY_BYTES {
            return Err(ApiError::Invalid(format!(
                "invalid memory value {}: Must be at least 4MiB",
                amount.memory_bytes
            )));
        }

        let valid_counts = 0..=MAX_GENERIC_RESOURCE_COUNT;
        if let Some(resource) =
            amount.generic.iter().find(|generic| !valid_counts.contains(&generic.count))
        {
            return Err(ApiError::Invalid(format!(
                "invalid count {} of resource {}: must be from 0 to {MAX_GENERIC_RESOURCE_COUNT}",
                resource.count, resource.kind
            )));
        }
    }
    Ok(())
}

fn check_placement(placement: Option<&Placement>) -> Result<(), ApiError> {
    let Some(placement) = placement else { return Ok(()) };
    for expression in &placement.constraints {
        Constraint::parse(expression).map_err(invalid)?;
    }
    Ok(())
}

fn check_log_driver(driver: Option<&LogDriver>) -> Result<(), ApiError> {
    use log_driver::LogDriverError;

    let Some(driver) = driver else { return Ok(()) };
    log_driver::check(driver).map_err(|error| match error {
        LogDriverError::Driver(_) | LogDriverError::Unsupported(_) => {
            ApiError::Unsupported(error.to_string())
        }
        _ => invalid(error),
    })
}
