//! Validation of networks without inter-node tunnels: node-local bridges and macvlan and ipvlan
//! networks on the hosts' LAN.

use ipnet::Ipv6Net;
use swarm_access::error::ApiError;
use swarm_api::{Driver, NetworkSpec};

use super::{DOCKER_MTU_OPTION, check_mtu};

/// Driver option that specifies the host interface.
const PARENT_OPTION: &str = "parent";
const MACVLAN_MODE_OPTION: &str = "macvlan_mode";
const IPVLAN_MODE_OPTION: &str = "ipvlan_mode";
/// Maximum length of a Linux interface name.
const MAX_LINK_NAME_LEN: usize = 15;

/// Rejects options that the driver does not support.
pub fn check(name: &str, spec: &NetworkSpec, driver: Driver) -> Result<(), ApiError> {
    let driver_name = driver.name();
    if spec.ingress {
        let message =
            format!("network {name}: the ingress network must be overlay, not {driver_name}");
        return Err(ApiError::Invalid(message));
    }

    for (key, value) in &spec.driver_opts {
        match (driver, key.as_str(), value.as_str()) {
            (Driver::Bridge, "mtu" | DOCKER_MTU_OPTION, value) => check_mtu(name, spec, value)?,
            (_, PARENT_OPTION, value) if driver.is_lan() => check_parent_interface(name, value)?,
            (Driver::Macvlan, MACVLAN_MODE_OPTION, value) => {
                check_choice(name, key, value, &["bridge", "private", "vepa", "passthru"])?;
            }
            (Driver::Ipvlan, IPVLAN_MODE_OPTION, value) => {
                check_choice(name, key, value, &["l2", "l3", "l3s"])?;
            }
            (Driver::Ipvlan, "ipvlan_flag", value) => {
                check_choice(name, key, value, &["bridge", "private", "vepa"])?;
            }
            _ => {
                let message =
                    format!("driver option {key}={value} is not supported by driver {driver_name}");
                return Err(ApiError::Invalid(format!("network {name}: {message}")));
            }
        }
    }

    if driver.is_lan() { check_lan(name, spec) } else { Ok(()) }
}

fn check_choice(name: &str, key: &str, value: &str, choices: &[&str]) -> Result<(), ApiError> {
    if choices.contains(&value) {
        return Ok(());
    }
    let choices = choices.join(", ");
    Err(ApiError::Invalid(format!(
        "network {name}: invalid option {key}={value}: expected {choices}"
    )))
}

fn check_parent_interface(name: &str, link: &str) -> Result<(), ApiError> {
    let has_valid_characters =
        link.chars().all(|c| c.is_ascii_graphic() && !matches!(c, '/' | ':' | '%'));
    let is_reserved = matches!(link, "lo" | "." | "..");

    if (1..=MAX_LINK_NAME_LEN).contains(&link.len()) && has_valid_characters && !is_reserved {
        Ok(())
    } else {
        Err(ApiError::Invalid(format!(
            "network {name}: {PARENT_OPTION} {link:?} is not a valid interface name"
        )))
    }
}

/// Validates the number of IPv4 subnets of a macvlan or ipvlan spec. If the spec names a parent
/// interface, the user must specify the subnet, because free addresses on the host network cannot
/// be detected.
fn check_lan(name: &str, spec: &NetworkSpec) -> Result<(), ApiError> {
    // In the routed ipvlan modes (l3 and l3s), a network has no gateway and can have several
    // subnets.
    let is_routed = spec.driver_opts.get(IPVLAN_MODE_OPTION).is_some_and(|mode| mode != "l2");
    let ipv4_subnets = spec.ipam.iter().filter(|config| config.subnet.parse::<Ipv6Net>().is_err());

    let requirement = match ipv4_subnets.count() {
        0 if spec.driver_opts.contains_key(PARENT_OPTION) => {
            "--subnet, and --ip-range if other devices share the subnet"
        }
        count if count > 1 && !is_routed => "exactly one IPv4 --subnet in swarm scope",
        _ => return Ok(()),
    };
    Err(ApiError::Invalid(format!("network {name}: {} requires {requirement}", spec.driver)))
}
