//! Parses `DeviceRequests`, which select CDI devices by name or request GPUs, and `Runtime`, which
//! can request GPUs too.

use std::path::PathBuf;

use swarm_api::GpuRequest;
use swarm_api::container::gpu;
use swarm_docker_types::container as docker;
use swarm_engine::cdi;

use crate::error::{Error, Result};

/// A parsed device request.
#[derive(Debug, PartialEq, Eq)]
pub enum DeviceRequest {
    /// Fully qualified CDI device names.
    Named(Vec<String>),
    /// Unqualified GPU names, and the error message to return if no GPU vendor is available.
    Gpus(Vec<String>, String),
}

pub(super) fn parse(request: docker::DeviceRequest) -> Result<DeviceRequest> {
    let docker::DeviceRequest { driver, count, device_ids, capabilities, .. } = request;
    let names = device_ids.unwrap_or_default();
    let capabilities = capabilities.unwrap_or_default();

    if count != 0 && !names.is_empty() {
        return Err(Error::invalid("cannot set both Count and DeviceIDs on device request"));
    }

    // The Docker CLI sends -1 to request all GPUs.
    let count = u32::try_from(count.max(0)).unwrap_or(u32::MAX);
    if count > gpu::MAX_COUNT {
        return Err(Error::invalid(format!(
            "invalid Count {count}: expected at most {} devices",
            gpu::MAX_COUNT
        )));
    }

    if driver == "cdi" {
        return match names.iter().find(|name| !cdi::is_qualified_name(name)) {
            Some(name) => Err(Error::invalid(format!("invalid CDI device name {name:?}"))),
            None => Ok(DeviceRequest::Named(names)),
        };
    }

    let formatted: Vec<String> =
        capabilities.iter().map(|set| format!("[{}]", set.join(" "))).collect();
    let error_message = format!(
        "could not select device driver \"{driver}\" with capabilities: [{}]",
        formatted.join(" ")
    );

    let request = GpuRequest { driver, count, device_ids: names };
    if request.kinds().next().is_none() || !capabilities.iter().any(|set| selects_gpu(set)) {
        return Err(Error::invalid(error_message));
    }
    Ok(DeviceRequest::Gpus(request.device_names(), error_message))
}

/// For NVIDIA's runtime, adds the GPUs that `env` selects, unless the container has other
/// `requests`.
pub(super) fn apply_runtime(
    name: &str,
    env: &[String],
    requests: &mut Vec<DeviceRequest>,
) -> Result<()> {
    if name != gpu::NVIDIA_RUNTIME {
        return Ok(());
    }

    if let Some(request) = GpuRequest::for_nvidia_runtime(env).filter(|_| requests.is_empty()) {
        request.check().map_err(|error| Error::invalid(error.to_string()))?;
        let message = "runtime nvidia requires a CDI specification for the GPUs of this node";
        requests.push(DeviceRequest::Gpus(request.device_names(), message.to_owned()));
    }
    Ok(())
}

/// Returns whether a set of capabilities includes `gpu`, and nothing that a GPU lacks.
fn selects_gpu(capabilities: &[String]) -> bool {
    capabilities.iter().any(|capability| capability == "gpu")
        && capabilities.iter().all(|capability| gpu::CAPABILITIES.contains(&capability.as_str()))
}

/// Resolves requests to fully qualified CDI device names. Performs blocking disk I/O.
pub fn resolve_names(spec_dirs: &[PathBuf], requests: Vec<DeviceRequest>) -> Result<Vec<String>> {
    let mut resolved = Vec::new();
    for request in requests {
        match request {
            DeviceRequest::Named(names) => resolved.extend(names),
            DeviceRequest::Gpus(names, error_message) => {
                let kinds = gpu::DRIVERS.map(|(_, kind)| kind);
                let kind = cdi::first_available_kind(spec_dirs, &kinds)
                    .ok_or_else(|| Error::invalid(error_message))?;
                resolved.extend(names.iter().map(|name| format!("{kind}={name}")));
            }
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse_json(request: Value) -> Result<DeviceRequest> {
        parse(serde_json::from_value(request).unwrap())
    }

    #[test]
    fn parses_gpu_count_ids_and_all() {
        let names = |count: i32, ids: &[&str]| {
            let request = json!({"Count": count, "DeviceIDs": ids, "Capabilities": [["gpu"]]});
            match parse_json(request).unwrap() {
                DeviceRequest::Gpus(names, _) => names.join(" "),
                DeviceRequest::Named(names) => panic!("{names:?}"),
            }
        };
        assert_eq!([names(-1, &[]), names(2, &[]), names(0, &["GPU-1"])], ["all", "0 1", "GPU-1"]);
        let named = json!({"Driver": "cdi", "DeviceIDs": ["vendor.com/class=a"]});
        assert_eq!(
            parse_json(named).unwrap(),
            DeviceRequest::Named(vec!["vendor.com/class=a".into()])
        );
    }

    #[test]
    fn nvidia_runtime_requests_the_visible_devices_once() {
        for (visible, expected) in [("all", Some("all")), ("0,1", Some("0 1")), ("void", None)] {
            let env = [format!("NVIDIA_VISIBLE_DEVICES={visible}")];
            let mut requests = Vec::new();
            apply_runtime("nvidia", &env, &mut requests).unwrap();
            apply_runtime("nvidia", &env, &mut requests).unwrap();

            let names = match &requests[..] {
                [DeviceRequest::Gpus(names, _)] => Some(names.join(" ")),
                _ => None,
            };
            assert_eq!(names.as_deref(), expected);
        }
    }

    #[test]
    fn rejects_invalid_requests_with_docker_errors() {
        for (request, expected) in [
            (
                json!({"Count": i32::MAX, "Capabilities": [["gpu"]]}),
                "invalid Count 2147483647: expected at most 1024 devices",
            ),
            (json!({"Driver": "cdi", "DeviceIDs": ["x"]}), "invalid CDI device name \"x\""),
            (
                json!({"Driver": "x", "Capabilities": [["gpu", "y"]]}),
                "could not select device driver \"x\" with capabilities: [[gpu y]]",
            ),
        ] {
            assert_eq!(parse_json(request).unwrap_err().message, expected);
        }
    }
}
