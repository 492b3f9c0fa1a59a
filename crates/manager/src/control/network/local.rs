//! Networks without tunnels between nodes: bridges, which each node has for itself, and macvlan, which is the hosts' own
//! network.

use swarm_api::{Driver, NetworkSpec};

use super::{DOCKER_MTU_OPTION, check_mtu};
use crate::error::ApiError;

/// Option that names the network link of the hosts.
const PARENT: &str = "parent";
const MODE: &str = "macvlan_mode";
/// Longest name of a network link in Linux.
const MAX_LINK_NAME_LEN: usize = 15;

/// Refuses options that these drivers do not have, naming the value.
pub fn check(name: &str, spec: &NetworkSpec, driver: Driver) -> Result<(), ApiError> {
    let kind = driver.name();
    if spec.ingress {
        let message = format!("network {name}: the ingress network must be overlay, not {kind}");
        return Err(ApiError::Invalid(message));
    }
    for (key, value) in &spec.driver_opts {
        match (driver, key.as_str(), value.as_str()) {
            (Driver::Bridge, "mtu" | DOCKER_MTU_OPTION, value) => check_mtu(name, spec, value)?,
            (Driver::Macvlan, PARENT, value) => check_link(name, value)?,
            (Driver::Macvlan, MODE, "bridge" | "private" | "vepa") => {}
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

fn check_link(name: &str, link: &str) -> Result<(), ApiError> {
    let is_valid = |c: char| c.is_ascii_graphic() && c != '/' && c != ':';
    if (1..=MAX_LINK_NAME_LEN).contains(&link.len()) && link.chars().all(is_valid) {
        Ok(())
    } else {
        Err(ApiError::Invalid(format!("network {name}: {PARENT} {link:?} is no link's name")))
    }
}

/// The user must name subnet and range, because only the user knows which addresses of the hosts' network are free.
fn check_macvlan(name: &str, spec: &NetworkSpec) -> Result<(), ApiError> {
    let missing = |requirement: &str| {
        Err(ApiError::Invalid(format!("network {name}: macvlan needs {requirement}")))
    };
    if !spec.driver_opts.contains_key(PARENT) {
        return missing("the hosts' link that is in the network: --opt parent=LINK");
    }
    if spec.ipv6 {
        let message = format!("network {name}: IPv6 of macvlan networks is not built yet");
        return Err(ApiError::Unsupported(message));
    }
    match spec.ipam.len() {
        1 => Ok(()),
        0 => missing("--subnet, and --ip-range where others have addresses there too"),
        _ => missing("exactly one --subnet"),
    }
}
