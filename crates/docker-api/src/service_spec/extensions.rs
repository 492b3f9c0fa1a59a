//! Service spec fields that extend the Docker API. Docker clients update a service by reading its spec and sending it
//! back, which drops unknown fields; see [`preserve`].

use swarm_api::time::to_proto;
use swarm_api::{
    Autoscale, Concurrency, ContainerSpec, Dependency, DependencyCondition, DockerSocket,
    EndpointSpec, HostAccess, LbPolicy, PortConfig, Schedule, ServiceSpec, TaskSpec, Userns,
    docker_socket, host_access, userns,
};

use crate::error::{Error, Result};
use crate::fields::Fields;

/// Parses the service-level extension fields of `spec`.
pub(super) fn parse(spec: &mut Fields, service: &mut ServiceSpec) -> Result<()> {
    service.schedule = spec.optional_object("Schedule")?.map(parse_schedule).transpose()?;
    service.autoscale = spec.optional_object("Autoscale")?.map(parse_autoscale).transpose()?;
    service.depends_on =
        spec.objects("DependsOn")?.into_iter().map(parse_dependency).collect::<Result<_>>()?;
    service.priority = spec.number("Priority")?.unwrap_or(0);
    Ok(())
}

fn parse_schedule(mut schedule: Fields) -> Result<Schedule> {
    let concurrencies = [
        ("forbid", Concurrency::Forbid),
        ("allow", Concurrency::Allow),
        ("replace", Concurrency::Replace),
    ];
    Ok(Schedule {
        cron: schedule.string("Cron")?,
        timezone: schedule.string("Timezone")?,
        concurrency: schedule.one_of("Concurrency", &concurrencies)?.into(),
        history_limit: schedule.number("History")?.unwrap_or(0),
    })
}

fn parse_autoscale(mut autoscale: Fields) -> Result<Autoscale> {
    Ok(Autoscale {
        min: autoscale.number("Min")?.unwrap_or(0),
        max: autoscale.number("Max")?.unwrap_or(0),
        cpu_percent: autoscale.number("CPUPercent")?.unwrap_or(0),
        cooldown: autoscale.duration("Cooldown")?.map(to_proto),
    })
}

fn parse_dependency(mut dependency: Fields) -> Result<Dependency> {
    let conditions = [
        ("service_started", DependencyCondition::ServiceStarted),
        ("service_healthy", DependencyCondition::ServiceHealthy),
        ("service_completed_successfully", DependencyCondition::ServiceCompleted),
    ];
    Ok(Dependency {
        service: dependency.string("Service")?,
        condition: dependency.one_of("Condition", &conditions)?.into(),
    })
}

/// Parses the load balancing and idle timeout extensions of an endpoint spec.
pub(super) fn parse_endpoint(spec: &mut Fields, endpoint: &mut EndpointSpec) -> Result<()> {
    let policies = [
        ("round-robin", LbPolicy::RoundRobin),
        ("random", LbPolicy::Random),
        ("source-hash", LbPolicy::SourceHash),
    ];
    endpoint.set_lb_policy(spec.one_of("LBPolicy", &policies)?);
    endpoint.idle_timeout = spec.duration("IdleTimeout")?.map(to_proto);
    Ok(())
}

/// Parses the user namespace mode.
pub(super) fn parse_userns(spec: &mut Fields) -> Result<Userns> {
    match spec.string("UsernsMode")?.as_str() {
        "" => Ok(Userns::Default),
        value => userns::parse(value).map_err(|error| Error::invalid(error.to_string())),
    }
}

/// Parses the access mode for a mounted Docker API socket.
pub(super) fn parse_docker_socket(spec: &mut Fields) -> Result<DockerSocket> {
    match spec.string("DockerSocket")?.as_str() {
        "" => Ok(DockerSocket::Default),
        value => docker_socket::parse(value).map_err(|error| Error::invalid(error.to_string())),
    }
}

/// Parses the container's host access settings.
pub(super) fn parse_host_access(mut access: Fields) -> Result<HostAccess> {
    let devices = access.strings("Devices")?;
    let parse_device =
        |text: &String| host_access::parse_device(text).map_err(|e| Error::invalid(e.to_string()));
    Ok(HostAccess {
        privileged: access.flag("Privileged")?,
        devices: devices.iter().map(parse_device).collect::<Result<_>>()?,
        pid: access.flag("HostPID")?,
        ipc: access.flag("HostIPC")?,
    })
}

/// Fills in the extension fields that `spec` omits with the values from `stored`, so that they survive an update by a
/// client that does not support them.
pub fn preserve(spec: &mut ServiceSpec, stored: &ServiceSpec) {
    spec.schedule = spec.schedule.take().or_else(|| stored.schedule.clone());
    spec.autoscale = spec.autoscale.or(stored.autoscale);
    if spec.depends_on.is_empty() {
        spec.depends_on.clone_from(&stored.depends_on);
    }
    if spec.priority == 0 {
        spec.priority = stored.priority;
    }
    if let (Some(task), Some(stored)) = (&mut spec.task, &stored.task) {
        preserve_task(task, stored);
    }
    if let (Some(endpoint), Some(stored)) = (&mut spec.endpoint, &stored.endpoint) {
        preserve_endpoint(endpoint, stored);
    }
}

fn preserve_task(task: &mut TaskSpec, stored: &TaskSpec) {
    task.singleton |= stored.singleton;
    if let (Some(container), Some(stored)) = (&mut task.container, &stored.container) {
        preserve_container(container, stored);
    }
}

fn preserve_container(container: &mut ContainerSpec, stored: &ContainerSpec) {
    if container.userns() == Userns::Default {
        container.userns = stored.userns;
    }
    if container.docker_socket() == DockerSocket::Default {
        container.docker_socket = stored.docker_socket;
    }
    container.host_access = container.host_access.take().or_else(|| stored.host_access.clone());
    // Clients send the AppArmor mode back, but drop the profile name.
    let apparmor = |spec: &ContainerSpec| spec.privileges.as_ref()?.apparmor.clone();
    if let Some(stored) = apparmor(stored)
        && let Some(options) = container.privileges.as_mut().and_then(|p| p.apparmor.as_mut())
        && options.mode == stored.mode
        && options.profile.is_empty()
    {
        options.profile = stored.profile;
    }
}

fn preserve_endpoint(endpoint: &mut EndpointSpec, stored: &EndpointSpec) {
    if endpoint.lb_policy() == LbPolicy::RoundRobin && endpoint.mode == stored.mode {
        endpoint.lb_policy = stored.lb_policy;
    }
    if endpoint.mode == stored.mode {
        endpoint.idle_timeout = endpoint.idle_timeout.or(stored.idle_timeout);
    }
    let port_key = |port: &PortConfig| (port.protocol, port.target, port.published, port.mode);
    // Ports may differ only in their host IP, so match each stored port at most once.
    let mut unmatched: Vec<&PortConfig> = stored.ports.iter().collect();
    for port in endpoint.ports.iter_mut().filter(|port| port.host_ip.is_empty() && !port.proxy) {
        let Some(index) = unmatched.iter().position(|stored| port_key(stored) == port_key(port))
        else {
            continue;
        };
        let stored = unmatched.remove(index);
        port.host_ip.clone_from(&stored.host_ip);
        port.proxy = stored.proxy;
    }
}
