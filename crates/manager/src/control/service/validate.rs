//! Fills in the defaults of a service's spec and checks everything that can be checked without the store.
//!
//! Pure. Names and ports of other services are checked by `resolve` and `ports`.

use swarm_api::constraint::Constraint;
use swarm_api::limits::{AUTOSCALE_PERCENT, REPLICAS};
use swarm_api::service_spec::Mode;
use swarm_api::*;

use crate::error::ApiError;

mod container;
mod endpoint;
mod job;
mod limits;
mod network;
#[cfg(test)]
mod tests;

pub use self::limits::list_entries;

/// A thousandth of a CPU.
const MIN_NANO_CPUS: i64 = 1_000_000;
/// Containers do not start with less memory.
const MIN_MEMORY: i64 = 4 << 20;
/// Ten years.
const MAX_SECONDS: i64 = 10 * 365 * 24 * 3600;
/// Most units of one generic resource.
const MAX_COUNT: i64 = 1_000_000_000;

/// Fills in the defaults of a spec and validates it.
pub fn service(mut spec: ServiceSpec) -> Result<ServiceSpec, ApiError> {
    let name = spec.name().to_owned();
    name::service(&name).map_err(invalid)?;
    let about = |refusal: ApiError| match refusal {
        ApiError::Invalid(text) => ApiError::Invalid(format!("service {name}: {text}")),
        ApiError::NotBuilt(text) => ApiError::NotBuilt(format!("service {name}: {text}")),
        other => other,
    };
    // Checks of large lists would take too long.
    limits::check(&spec).map_err(about)?;
    spec.fill_defaults();
    check(&spec).map_err(about)?;
    Ok(spec)
}

/// Longest registry name, user name, password or token: tokens of cloud registries have a few kilobytes.
const MAX_REGISTRY_AUTH: usize = 16 << 10;

/// Validates registry credentials that are to be kept with a service.
pub(super) fn registry_auth(auth: Option<&RegistryAuth>) -> Result<(), ApiError> {
    let Some(auth) = auth else { return Ok(()) };
    if auth.registry.is_empty() {
        return Err(invalid("registry credentials must name their registry"));
    }
    let fields = [&auth.registry, &auth.username, &auth.password, &auth.identity_token];
    if let Some(longest) = fields.iter().map(|f| f.len()).max().filter(|l| *l > MAX_REGISTRY_AUTH) {
        return Err(invalid(format!(
            "registry credentials have {longest} bytes in one field, more than the \
             {MAX_REGISTRY_AUTH} allowed"
        )));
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
    if replicas > REPLICAS {
        let text = format!("{replicas} replicas are more than the {REPLICAS} allowed");
        return Err(ApiError::Invalid(text));
    }
    job::check(spec)?;
    if spec.is_global() && spec.task.as_ref().is_some_and(|t| t.singleton) {
        return Err(invalid("a singleton needs replicated or replicated-job mode"));
    }
    check_dependencies(spec)?;
    check_autoscale(spec)?;
    for (config, what) in [(&spec.update, "update"), (&spec.rollback, "rollback")] {
        check_update(config.as_ref(), what)?;
    }
    endpoint::check(spec.endpoint.as_ref())?;
    let task = spec.task.as_ref().ok_or_else(|| invalid("the task template is missing"))?;
    check_resources(task.resources.as_ref())?;
    check_placement(task.placement.as_ref())?;
    check_restart(task.restart.as_ref())?;
    check_log_driver(task.log_driver.as_ref())?;
    network::check(&task.networks, spec.endpoint.as_ref())?;
    check_users(task)?;
    let container = task.container.as_ref();
    container::check(container.ok_or_else(|| invalid("the container spec is missing"))?)
}

/// Refuses a private user namespace where the container cannot have one.
fn check_users(task: &TaskSpec) -> Result<(), ApiError> {
    let private = task.container.as_ref().is_some_and(|c| c.userns() == Userns::Private);
    match userns::obstacle(task).filter(|_| private) {
        Some(reason) => Err(ApiError::Invalid(format!("user namespace private: {reason}"))),
        None => Ok(()),
    }
}

/// Refuses durations that are negative, or so long that sums of them could overflow.
pub(super) fn not_negative(
    duration: Option<&prost_types::Duration>,
    what: &str,
) -> Result<(), ApiError> {
    match duration {
        Some(d) if d.seconds < 0 || d.nanos < 0 => {
            Err(ApiError::Invalid(format!("{what} must not be negative")))
        }
        Some(d) if d.seconds > MAX_SECONDS => {
            let most = MAX_SECONDS / 3600;
            Err(ApiError::Invalid(format!("{what} must be at most {most}h")))
        }
        _ => Ok(()),
    }
}

fn check_autoscale(spec: &ServiceSpec) -> Result<(), ApiError> {
    let Some(autoscale) = &spec.autoscale else { return Ok(()) };
    if !matches!(spec.mode(), Mode::Replicated(_)) {
        return Err(invalid("autoscale can only be used with replicated mode"));
    }
    let Autoscale { min, max, cpu_percent, .. } = *autoscale;
    if min == 0 || max < min || max > REPLICAS {
        let text = format!("autoscale min={min},max={max}: want 1 <= min <= max <= {REPLICAS}");
        return Err(ApiError::Invalid(text));
    }
    if !AUTOSCALE_PERCENT.contains(&cpu_percent) {
        let (least, most) = (AUTOSCALE_PERCENT.start(), AUTOSCALE_PERCENT.end());
        let text = format!("autoscale cpu={cpu_percent}%: want {least}% to {most}%");
        return Err(ApiError::Invalid(text));
    }
    not_negative(autoscale.cooldown.as_ref(), "autoscale cooldown")
}

fn check_dependencies(spec: &ServiceSpec) -> Result<(), ApiError> {
    let own = spec.name();
    for dependency in &spec.depends_on {
        name::service(&dependency.service).map_err(invalid)?;
        if dependency.service == own {
            return Err(invalid("it cannot depend on itself"));
        }
    }
    Ok(())
}

fn check_update(config: Option<&UpdateConfig>, what: &str) -> Result<(), ApiError> {
    let Some(config) = config else { return Ok(()) };
    not_negative(config.delay.as_ref(), &format!("{what} delay"))?;
    not_negative(config.monitor.as_ref(), &format!("{what} monitor"))?;
    if !(0.0..=1.0).contains(&config.max_failure_ratio) {
        let ratio = config.max_failure_ratio;
        let text = format!("{what} max failure ratio {ratio} must be between 0 and 1");
        return Err(ApiError::Invalid(text));
    }
    if what == "rollback" && config.failure_action() == FailureAction::FailureRollback {
        return Err(invalid("a failed rollback cannot be rolled back: pause or continue"));
    }
    Ok(())
}

fn check_restart(restart: Option<&RestartPolicy>) -> Result<(), ApiError> {
    not_negative(restart.and_then(|r| r.delay.as_ref()), "restart delay")?;
    not_negative(restart.and_then(|r| r.window.as_ref()), "restart window")
}

fn check_resources(resources: Option<&ResourceRequirements>) -> Result<(), ApiError> {
    let Some(resources) = resources else { return Ok(()) };
    for amount in [&resources.limits, &resources.reservations].into_iter().flatten() {
        if amount.nano_cpus != 0 && amount.nano_cpus < MIN_NANO_CPUS {
            return Err(ApiError::Invalid(format!(
                "invalid cpu value {}: must be at least 0.001",
                amount.nano_cpus as f64 / 1e9
            )));
        }
        if amount.memory_bytes != 0 && amount.memory_bytes < MIN_MEMORY {
            return Err(ApiError::Invalid(format!(
                "invalid memory value {}: must be at least 4MiB",
                amount.memory_bytes
            )));
        }
        let is_count = |count: i64| (0..=MAX_COUNT).contains(&count);
        if let Some(wrong) = amount.generic.iter().find(|generic| !is_count(generic.count)) {
            return Err(ApiError::Invalid(format!(
                "invalid count {} of resource {}: must be from 0 to {MAX_COUNT}",
                wrong.count, wrong.kind
            )));
        }
        if amount.pids < 0 {
            let text = format!("invalid pids limit {}: must not be negative", amount.pids);
            return Err(ApiError::Invalid(text));
        }
    }
    Ok(())
}

fn check_placement(placement: Option<&Placement>) -> Result<(), ApiError> {
    let Some(placement) = placement else { return Ok(()) };
    for text in &placement.constraints {
        Constraint::parse_satisfiable(text).map_err(invalid)?;
    }
    Ok(())
}

fn check_log_driver(driver: Option<&LogDriver>) -> Result<(), ApiError> {
    use log_driver::LogDriverError;
    match driver.map(log_driver::check) {
        Some(Err(error @ LogDriverError::Driver(_))) => Err(ApiError::NotBuilt(error.to_string())),
        Some(Err(error)) => Err(invalid(error)),
        None | Some(Ok(())) => Ok(()),
    }
}
