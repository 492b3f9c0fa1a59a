//! Parses Docker's `ServiceSpec`. Every Docker field is either converted or rejected with an error that names it. The
//! extension fields that this API returns are accepted as well.

mod container;
mod endpoint;
mod extensions;
pub mod mount;
mod policy;

use swarm_api::service_spec::Mode;
use swarm_api::{
    Annotations, GenericResource, GlobalJobMode, GlobalMode, LogDriver, NetworkAttachmentConfig,
    Placement, PlacementPreference, Platform, ReplicatedJobMode, ReplicatedMode,
    ResourceRequirements, Resources, ServiceSpec, TaskSpec,
};

use crate::error::{Error, Result};
use crate::fields::Fields;

pub use extensions::preserve as preserve_extensions;

/// Parses a service spec.
pub fn parse(mut spec: Fields) -> Result<ServiceSpec> {
    let mut name = spec.string("Name")?;
    if name.is_empty() {
        name = swarm_api::name::random();
    }
    let mut task = parse_task(spec.object("TaskTemplate")?)?;
    let networks = parse_networks(&mut spec)?;
    let legacy_networks = task.networks.is_empty() && !networks.is_empty();
    if legacy_networks {
        task.networks = networks;
    }
    let mut service = ServiceSpec {
        annotations: Some(Annotations { name, labels: spec.string_map("Labels")? }),
        task: Some(task),
        mode: parse_mode(spec.object("Mode")?)?,
        update: spec.optional_object("UpdateConfig")?.map(policy::parse_update).transpose()?,
        rollback: spec.optional_object("RollbackConfig")?.map(policy::parse_update).transpose()?,
        endpoint: spec.optional_object("EndpointSpec")?.map(endpoint::parse).transpose()?,
        legacy_networks,
        ..ServiceSpec::default()
    };
    extensions::parse(&mut spec, &mut service)?;
    Ok(service)
}

/// Parses the service mode. As in Docker, replicas and concurrency default to 1, and total completions default to the
/// concurrency.
fn parse_mode(mut modes: Fields) -> Result<Option<Mode>> {
    let mut parsed = Vec::new();
    if let Some(mut mode) = modes.optional_object("Replicated")? {
        let replicas = mode.number("Replicas")?.unwrap_or(1);
        parsed.push(Mode::Replicated(ReplicatedMode { replicas }));
    }
    if modes.optional_object("Global")?.is_some() {
        parsed.push(Mode::Global(GlobalMode {}));
    }
    if let Some(mut mode) = modes.optional_object("ReplicatedJob")? {
        let max_concurrent = mode.number("MaxConcurrent")?.unwrap_or(1);
        let total_completions = mode.number("TotalCompletions")?.unwrap_or(max_concurrent);
        parsed.push(Mode::ReplicatedJob(ReplicatedJobMode { max_concurrent, total_completions }));
    }
    if modes.optional_object("GlobalJob")?.is_some() {
        parsed.push(Mode::GlobalJob(GlobalJobMode {}));
    }
    match parsed.len() {
        0 | 1 => Ok(parsed.pop()),
        _ => Err(Error::invalid("must specify only one service mode")),
    }
}

fn parse_task(mut task: Fields) -> Result<TaskSpec> {
    let runtime = task.string("Runtime")?;
    if !matches!(runtime.as_str(), "" | "container") {
        return Err(Error::unsupported(&format!("runtime {runtime}")));
    }
    task.reject_if_set("PluginSpec")?;
    task.reject_if_set("NetworkAttachmentSpec")?;
    let container = task.optional_object("ContainerSpec")?;
    let container =
        container.ok_or_else(|| Error::invalid("mismatched Runtime and *Spec fields"))?;
    Ok(TaskSpec {
        container: Some(container::parse(container)?),
        resources: task.optional_object("Resources")?.map(parse_requirements).transpose()?,
        restart: task.optional_object("RestartPolicy")?.map(policy::parse_restart).transpose()?,
        placement: task.optional_object("Placement")?.map(parse_placement).transpose()?,
        log_driver: task.optional_object("LogDriver")?.map(parse_log_driver).transpose()?,
        networks: parse_networks(&mut task)?,
        force_update: task.number("ForceUpdate")?.unwrap_or(0),
        singleton: task.flag("Singleton")?,
    })
}

fn parse_log_driver(mut driver: Fields) -> Result<LogDriver> {
    Ok(LogDriver { name: driver.string("Name")?, options: driver.string_map("Options")? })
}

fn parse_networks(parent: &mut Fields) -> Result<Vec<NetworkAttachmentConfig>> {
    let parse_attachment = |mut config: Fields| {
        Ok(NetworkAttachmentConfig {
            target: config.string("Target")?,
            aliases: config.strings("Aliases")?,
            driver_opts: config.string_map("DriverOpts")?,
        })
    };
    parent.objects("Networks")?.into_iter().map(parse_attachment).collect()
}

fn parse_requirements(mut requirements: Fields) -> Result<ResourceRequirements> {
    // These fields were added in Docker API 1.52, which is newer than the supported version.
    requirements.reject_if_set("SwapBytes")?;
    requirements.reject_if_set("MemorySwappiness")?;
    Ok(ResourceRequirements {
        limits: requirements.optional_object("Limits")?.map(parse_resources).transpose()?,
        reservations: requirements
            .optional_object("Reservations")?
            .map(parse_resources)
            .transpose()?,
    })
}

fn parse_resources(mut amounts: Fields) -> Result<Resources> {
    let generic = amounts.objects("GenericResources")?.into_iter().map(parse_generic_resource);
    Ok(Resources {
        generic: generic.collect::<Result<_>>()?,
        nano_cpus: amounts.number("NanoCPUs")?.unwrap_or(0),
        memory_bytes: amounts.number("MemoryBytes")?.unwrap_or(0),
        pids: amounts.number("Pids")?.unwrap_or(0),
    })
}

fn parse_generic_resource(mut resource: Fields) -> Result<GenericResource> {
    if let Some(mut named) = resource.optional_object("NamedResourceSpec")? {
        let (kind, names) = (named.string("Kind")?, vec![named.string("Value")?]);
        return Ok(GenericResource { kind, names, count: 0 });
    }
    let mut discrete = resource.object("DiscreteResourceSpec")?;
    let count = discrete.number("Value")?.unwrap_or(0);
    Ok(GenericResource { kind: discrete.string("Kind")?, count, names: Vec::new() })
}

fn parse_placement(mut placement: Fields) -> Result<Placement> {
    let preference = |mut preference: Fields| {
        let spread = preference.object("Spread")?.string("SpreadDescriptor")?;
        Ok(PlacementPreference { spread })
    };
    let platform = |mut platform: Fields| {
        Ok(Platform { architecture: platform.string("Architecture")?, os: platform.string("OS")? })
    };
    let preferences = placement.objects("Preferences")?.into_iter().map(preference);
    let preferences = preferences.collect::<Result<_>>()?;
    let platforms = placement.objects("Platforms")?.into_iter().map(platform);
    let platforms = platforms.collect::<Result<_>>()?;
    Ok(Placement {
        constraints: placement.strings("Constraints")?,
        preferences,
        platforms,
        max_replicas: placement.number("MaxReplicas")?.unwrap_or(0),
    })
}

#[cfg(test)]
mod tests;
