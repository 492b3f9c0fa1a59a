//! Parses the request body of `/containers/create`.

pub mod block_io;
pub mod devices;
mod limits;
mod mounts;
pub mod namespaces;
mod network;
mod resource_ranges;
mod security;
mod update;
mod workdir;

use std::time::Duration;

use serde_json::{Value, json};
use swarm_docker_types::container::{self as docker, ContainerConfig, CreateRequest, HostConfig};
use swarm_engine::{ContainerSpec, Healthcheck, LogConfig};
use swarm_spec::log_driver::Driver;
use swarm_standalone::host_config::{ContainerSettings, Endpoint};
use swarm_standalone::restart::RestartPolicy;

use crate::error::{Error, Result};
use crate::fields::Fields;

pub use mounts::VolumesFrom;
pub use network::parse_endpoint;
pub use update::{ContainerUpdate, parse_update};

/// Name under which the built-in runtime is reported. It is Docker's default, so `inspect` output
/// is also valid for Docker.
pub const DEFAULT_RUNTIME: &str = swarm_api::container::runtime::BUILT_IN;

/// Shortest duration that a health check setting accepts.
const MIN_HEALTHCHECK_DURATION: Duration = Duration::from_millis(1);

/// A parsed container create request.
#[derive(Debug, Default)]
pub struct ContainerCreate {
    pub spec: ContainerSpec,
    /// Settings that only apply to standalone containers, such as the restart policy and ports.
    pub settings: ContainerSettings,
    /// Networks to connect to, by name or ID.
    pub endpoints: Vec<(String, Endpoint)>,
    /// The mounts to inherit from other containers.
    pub volumes_from: VolumesFrom,
    /// CDI and GPU device requests.
    pub devices: Vec<devices::DeviceRequest>,
    /// Whether the image's command applies although its entrypoint is cleared.
    pub keeps_image_command: bool,
    /// Namespace modes that use the daemon's defaults.
    pub unset_modes: namespaces::UnsetModes,
}

/// Parses the request body. `name` is the container name and may be empty.
pub fn parse(name: &str, body: Fields) -> Result<ContainerCreate> {
    let request = decode(body)?;
    let CreateRequest { config, host_config, .. } = &request;

    let mut settings = ContainerSettings {
        request: echoed_request(config, host_config),
        auto_remove: host_config.auto_remove,
        stdin_once: config.stdin_once,
        restart: parse_restart_policy(&host_config.restart_policy)?,
        ..ContainerSettings::default()
    };
    if settings.auto_remove && settings.restart != RestartPolicy::Never {
        let message = "can't create 'AutoRemove' container with restart policy";
        return Err(Error::invalid(message));
    }

    // Unlike `[""]`, an empty list clears only the entrypoint.
    let keeps_image_command = config.entrypoint.as_ref().is_some_and(Vec::is_empty);
    let mut spec = parse_config(name, config)?;

    if host_config.annotations.contains_key("") {
        let message = "invalid Annotations: the empty string is not permitted as an annotation key";
        return Err(Error::invalid(message));
    }
    spec.annotations.clone_from(&host_config.annotations);

    let volumes_from = mounts::parse(config, host_config, &mut spec)?;
    limits::parse(host_config, &mut spec)?;

    security::parse(host_config, &mut spec)?;
    let unset_modes = namespaces::parse(host_config, &mut spec, &mut settings)?;

    let requests = list(&host_config.device_requests).into_iter();
    let mut devices: Vec<_> = requests.map(devices::parse).collect::<Result<_>>()?;
    devices::apply_runtime(&host_config.runtime, &spec.env, &mut devices)?;
    spec.runtime = swarm_api::container::runtime::canonical(&host_config.runtime).to_owned();

    spec.log_config = parse_log_config(&host_config.log_config)?;
    let endpoints = network::parse(&request, &mut spec, &mut settings)?;

    Ok(ContainerCreate {
        spec,
        settings,
        endpoints,
        volumes_from,
        devices,
        unset_modes,
        keeps_image_command,
    })
}

fn decode(mut body: Fields) -> Result<CreateRequest> {
    if !["Image", "Cmd", "Entrypoint"].iter().any(|key| body.has(key)) {
        return Err(Error::invalid("config cannot be empty in order to create a container"));
    }

    let fields = body.object("HostConfig")?;
    let resources = fields.clone_as()?;
    let block_io = fields.clone_as()?;
    let mut host_config = HostConfig { resources, block_io, ..fields.decode::<HostConfig>()? };

    // Early Docker clients send `Runtime` at the top level.
    if host_config.runtime.is_empty() {
        host_config.runtime = body.string("Runtime")?;
    }

    let networking_config = body.object("NetworkingConfig")?.decode()?;
    Ok(CreateRequest { config: body.decode()?, host_config, networking_config })
}

/// Returns the parts of the request that inspect returns as they were written.
fn echoed_request(config: &ContainerConfig, host_config: &HostConfig) -> Value {
    // The environment, commands and log options may contain credentials, so only the engine stores
    // them.
    let mut config = ContainerConfig {
        env: Vec::new(),
        cmd: None,
        entrypoint: None,
        healthcheck: None,
        labels: Default::default(),
        ..config.clone()
    };
    // The settings have all ports, but not whether the request has left out their protocol.
    config.exposed_ports.retain(|port, _| !port.contains('/'));

    let host_config =
        HostConfig { log_config: docker::LogConfig::default(), ..host_config.clone() };
    json!({ "Config": config, "HostConfig": host_config })
}

/// Parses the top-level fields of the body, which Docker calls `Config`.
fn parse_config(name: &str, config: &ContainerConfig) -> Result<ContainerSpec> {
    let cmd = list(&config.cmd);
    if config.image.is_empty() {
        let missing =
            if cmd.is_empty() && config.entrypoint.is_none() { "command" } else { "image" };
        return Err(Error::invalid(format!("no {missing} specified")));
    }

    if let Some(entry) = config.env.iter().find(|entry| entry.is_empty() || entry.starts_with('='))
    {
        return Err(Error::invalid(format!("invalid environment variable: {entry}")));
    }

    Ok(ContainerSpec {
        name: validate_name(name.trim_start_matches('/'))?,
        labels: config.labels.clone(),
        image: config.image.clone(),
        // `[""]` clears the entrypoint.
        entrypoint: config
            .entrypoint
            .clone()
            .map(|args| if args == [""] { Vec::new() } else { args }),
        cmd,
        env: config.env.clone(),
        workdir: workdir::parse(&config.working_dir)?,
        user: non_empty_string(&config.user),
        hostname: non_empty_string(&config.hostname),
        domainname: non_empty_string(&config.domainname),
        tty: config.tty,
        stdin: config.open_stdin,
        stop_signal: non_empty_string(&config.stop_signal),
        stop_grace: config.stop_timeout.map(stop_timeout),
        healthcheck: config.healthcheck.as_ref().map(parse_healthcheck).transpose()?,
        ..ContainerSpec::default()
    })
}

fn non_empty_string(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Copies a list for which null means the same as no items.
fn list<T: Clone>(items: &Option<Vec<T>>) -> Vec<T> {
    items.clone().unwrap_or_default()
}

/// Converts a stop timeout in seconds. Negative values are treated as effectively unlimited.
fn stop_timeout(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(u64::from(u32::MAX)))
}

/// Validates a container name against Docker's rules, which ensure that it is safe to display.
pub fn validate_name(name: &str) -> Result<String> {
    let is_valid = name.len() != 1
        && !name.starts_with(['_', '.', '-'])
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
        && name.len() <= MAX_NAME_LEN;
    if is_valid {
        return Ok(name.to_owned());
    }

    Err(Error::invalid(format!(
        "Invalid container name ({name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed (2 to \
         {MAX_NAME_LEN} characters)"
    )))
}

/// Maximum name length, equal to the file name limit.
const MAX_NAME_LEN: usize = 255;

/// Parses a `Healthcheck` object.
pub fn parse_healthcheck(check: &docker::Healthcheck) -> Result<Healthcheck> {
    let interval = parse_healthcheck_duration("Interval", check.interval)?;
    let timeout = parse_healthcheck_duration("Timeout", check.timeout)?;
    let start_period = parse_healthcheck_duration("StartPeriod", check.start_period)?;
    let start_interval = parse_healthcheck_duration("StartInterval", check.start_interval)?;
    let retries = parse_count(check.retries)
        .ok_or_else(|| Error::invalid("Retries in Healthcheck cannot be negative"))?;

    Ok(Healthcheck {
        test: check.test.clone(),
        interval,
        timeout,
        start_period,
        start_interval,
        retries: Some(retries).filter(|retries| *retries > 0),
    })
}

/// Parses the duration `key`. Returns `None` for 0.
fn parse_healthcheck_duration(key: &str, nanos: i64) -> Result<Option<Duration>> {
    if nanos == 0 {
        return Ok(None);
    }

    let duration = Duration::from_nanos(u64::try_from(nanos).unwrap_or(0));
    if duration < MIN_HEALTHCHECK_DURATION {
        return Err(Error::invalid(format!("{key} in Healthcheck cannot be less than 1ms")));
    }
    Ok(Some(duration))
}

/// Converts a count, which saturates. Returns `None` if it is negative.
fn parse_count(count: i64) -> Option<u32> {
    (count >= 0).then(|| u32::try_from(count).unwrap_or(u32::MAX))
}

/// Parses a `RestartPolicy` object.
fn parse_restart_policy(policy: &docker::RestartPolicy) -> Result<RestartPolicy> {
    let max_retries = parse_count(policy.maximum_retry_count).ok_or_else(|| {
        Error::invalid("invalid restart policy: maximum retry count cannot be negative")
    })?;

    match policy.name.as_str() {
        "on-failure" => Ok(RestartPolicy::OnFailure(max_retries)),
        _ if max_retries > 0 => Err(Error::invalid(
            "invalid restart policy: maximum retry count can only be used with 'on-failure'",
        )),
        "" | "no" => Ok(RestartPolicy::Never),
        "always" => Ok(RestartPolicy::Always),
        "unless-stopped" => Ok(RestartPolicy::UnlessStopped),
        other => Err(Error::invalid(format!(
            "invalid restart policy: unknown policy '{other}'; use one of 'no', 'always', \
             'on-failure', or 'unless-stopped'"
        ))),
    }
}

/// Parses a `LogConfig` object. The options are validated once the engine has applied the daemon's
/// defaults.
fn parse_log_config(config: &docker::LogConfig) -> Result<LogConfig> {
    let docker::LogConfig { driver, config: options } = config.clone();

    if !driver.is_empty() {
        Driver::parse(&driver).map_err(|error| Error::invalid(error.to_string()))?;
    }

    Ok(LogConfig { driver, options, ..LogConfig::default() })
}

#[cfg(test)]
mod tests;
