//! Validation of networks without inter-node tunnels: node-local bridges and macvlan networks on the hosts' LAN.

use swarm_api::{Driver, NetworkSpec};

use super::{DOCKER_MTU_OPTION, check_mtu};
use crate::error::ApiError;

/// Driver option that specifies the host interface.
const PARENT_OPTION: &str = "parent";
const MODE_OPTION: &str = "macvlan_mode";
/// Maximum length of a Linux interface name.
const MAX_LINK_NAME_LEN: usize = 15;

/// Rejects options that the bridge or macvlan driver does not support.
pub fn check(name: &str, spec: &NetworkSpec, driver: Driver) -> Result<(), ApiError> {
    let kind = driver.name();
    if spec.ingress {
        let message = format!("network {name}: the ingress network must be overlay, not {kind}");
        return Err(ApiError::Invalid(message));
    }
    for (key, value) in &spec.driver_opts {
        match (driver, key.as_str(), value.as_str()) {
            (Driver::Bridge, "mtu" | DOCKER_MTU_OPTION, value) => check_mtu(name, spec, value)?,
            (Driver::Macvlan, PARENT_OPTION, value) => check_parent_interface(name, value)?,
            (Driver::Macvlan, MODE_OPTION, "bridge" | "private" | "vepa") => {}
            _ => {
                let message =
                    format!("driver option {key}={value} is not supported by driver {kind}");
                return Err(ApiError::Invalid(format!("network {name}: {message}")));
            }
        }
    }
    match driver {
        Driver::Macvlan => check_macvlan(name, spec),
        _ => Ok(()),
    }
}

fn check_parent_interface(name: &str, link: &str) -> Result<(), ApiError> {
    let is_valid = |c: char| c.is_ascii_graphic() && c != '/' && c != ':';
    if (1..=MAX_LINK_NAME_LEN).contains(&link.len()) && link.chars().all(is_valid) {
        Ok(())
    } else {
        Err(ApiError::Invalid(format!(
            "network {name}: {PARENT_OPTION} {link:?} is not a valid interface name"
        )))
    }
}

/// Validates a macvlan spec. The user must specify the subnet and range because free addresses on the host network
/// cannot be detected.
fn check_macvlan(name: &str, spec: &NetworkSpec) -> Result<(), ApiError> {
    let missing = |requirement: &str| {
        Err(ApiError::Invalid(format!("network {name}: macvlan requires {requirement}")))
    };
    if !spec.driver_opts.contains_key(PARENT_OPTION) {
        return missing("a parent interface on the hosts: --opt parent=LINK");
    }
    if spec.ipv6 {
        let message = format!("network {name}: IPv6 is not supported on macvlan networks");
        return Err(ApiError::Unsupported(message));
    }
    match spec.ipam.len() {
        1 => Ok(()),
        0 => missing("--subnet, and --ip-range if other devices share the subnet"),
        _ => missing("exactly one --subnet"),
    }
}
