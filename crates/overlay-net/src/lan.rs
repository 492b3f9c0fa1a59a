//! LAN networks: macvlan and ipvlan networks, whose containers are attached directly to a host
//! interface.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::{NetError, Result};
use crate::link_options::is_valid_link_name;

const PARENT_OPTION: &str = "parent";

/// Macvlan mode, which controls traffic between containers on the same parent. See ip-link(8).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MacvlanMode {
    /// Containers can reach the network and each other.
    Bridge,
    /// Containers can reach the network but not each other.
    Private,
    /// Containers can reach each other only if the external switch reflects their packets.
    Vepa,
    /// A single container takes over the parent.
    Passthru,
}

/// The layer at which an ipvlan parent forwards packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpvlanMode {
    /// Containers are neighbors on the parent's segment.
    L2,
    /// The host routes the containers' packets. There is no broadcast or multicast.
    L3,
    /// Like `L3`, but incoming packets also pass through the host's netfilter hooks.
    L3s,
}

/// Controls traffic between ipvlan containers, like the [`MacvlanMode`] of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpvlanFlag {
    Bridge,
    Private,
    Vepa,
}

/// The type of interface that containers get.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LanKind {
    /// Each container has its own MAC address.
    Macvlan(MacvlanMode),
    /// All containers share the parent's MAC address.
    Ipvlan(IpvlanMode, IpvlanFlag),
}

impl LanKind {
    /// Returns the name of the network driver, which is also the kernel's name for the link type.
    pub fn driver(self) -> &'static str {
        match self {
            Self::Macvlan(_) => "macvlan",
            Self::Ipvlan(..) => "ipvlan",
        }
    }

    /// Returns whether containers have their own MAC addresses.
    pub fn has_own_mac(self) -> bool {
        matches!(self, Self::Macvlan(mode) if mode != MacvlanMode::Passthru)
    }

    /// Returns whether containers reach other subnets through a gateway, rather than through the
    /// host's routes.
    pub fn uses_gateway(self) -> bool {
        !matches!(self, Self::Ipvlan(IpvlanMode::L3 | IpvlanMode::L3s, _))
    }

    /// Returns whether interfaces of both kinds can use one parent.
    pub fn can_share_parent(self, other: Self) -> bool {
        match self {
            // Only macvlan interfaces outside `passthru` mode have their own MAC address. A
            // `passthru` interface takes over the parent, and ipvlan cannot be mixed with macvlan.
            Self::Macvlan(_) => self.has_own_mac() && other.has_own_mac(),
            // The kernel stores the ipvlan mode per parent, so an interface with another mode would
            // change the mode of the existing ones.
            Self::Ipvlan(..) => self == other,
        }
    }
}

/// The driver options of a LAN network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LanOptions {
    pub kind: LanKind,
    /// Name of the host interface. Without one, the network is isolated and uses a dummy interface.
    pub parent: Option<String>,
}

impl LanOptions {
    /// Parses the options of `driver`. Returns `None` if it is not a LAN driver. As in Docker,
    /// unknown keys are ignored.
    pub fn parse(driver: &str, options: &BTreeMap<String, String>) -> Result<Option<Self>> {
        let kind = match driver {
            "macvlan" => {
                use MacvlanMode::{Bridge, Passthru, Private, Vepa};
                let modes = [
                    ("bridge", Bridge),
                    ("private", Private),
                    ("vepa", Vepa),
                    ("passthru", Passthru),
                ];
                LanKind::Macvlan(choose(options, "macvlan_mode", &modes)?)
            }
            "ipvlan" => {
                use IpvlanFlag::{Bridge, Private, Vepa};
                let modes =
                    [("l2", IpvlanMode::L2), ("l3", IpvlanMode::L3), ("l3s", IpvlanMode::L3s)];
                let flags = [("bridge", Bridge), ("private", Private), ("vepa", Vepa)];
                let mode = choose(options, "ipvlan_mode", &modes)?;
                LanKind::Ipvlan(mode, choose(options, "ipvlan_flag", &flags)?)
            }
            _ => return Ok(None),
        };

        let parent = options.get(PARENT_OPTION).filter(|name| !name.is_empty()).cloned();
        if let Some(name) = &parent
            && (!is_valid_link_name(name) || name == "lo")
        {
            return Err(NetError::Invalid(format!(
                "invalid option {PARENT_OPTION}={name}: expected the name of an Ethernet \
                 interface, such as eth0 or eth0.10"
            )));
        }

        Ok(Some(Self { kind, parent }))
    }
}

/// Returns the value of an option. The first choice is the default.
fn choose<T: Copy>(
    options: &BTreeMap<String, String>,
    key: &str,
    choices: &[(&str, T)],
) -> Result<T> {
    let value = options.get(key).map_or("", String::as_str);
    let chosen = if value.is_empty() {
        choices.first()
    } else {
        choices.iter().find(|(name, _)| *name == value)
    };

    match chosen {
        Some((_, choice)) => Ok(*choice),
        None => {
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            Err(NetError::Invalid(format!(
                "invalid option {key}={value}: expected {}",
                names.join(", ")
            )))
        }
    }
}

/// Splits the name of an 802.1Q subinterface, such as `eth0.10`, into its base interface and VLAN
/// ID.
pub(crate) fn parse_vlan(name: &str) -> Result<Option<(&str, u16)>> {
    let Some((base, id)) = name.rsplit_once('.') else { return Ok(None) };
    match id.parse() {
        Ok(id @ 1..=4094) => Ok(Some((base, id))),
        _ => Err(NetError::Invalid(format!(
            "parent interface {name} does not exist on this node, and {id:?} is not a VLAN ID \
             from 1 to 4094"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(driver: &str, options: &[(&str, &str)]) -> Result<Option<LanOptions>> {
        let entry = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        LanOptions::parse(driver, &options.iter().map(entry).collect())
    }

    #[test]
    fn parses_modes_and_rejects_unknown_values() {
        let kind = |driver, options: &[(&str, &str)]| parse(driver, options).unwrap().unwrap().kind;
        assert_eq!(kind("macvlan", &[]), LanKind::Macvlan(MacvlanMode::Bridge));
        assert_eq!(kind("ipvlan", &[]), LanKind::Ipvlan(IpvlanMode::L2, IpvlanFlag::Bridge));
        assert_eq!(
            kind("ipvlan", &[("ipvlan_mode", "l3s"), ("ipvlan_flag", "vepa")]),
            LanKind::Ipvlan(IpvlanMode::L3s, IpvlanFlag::Vepa)
        );
        assert_eq!(parse("bridge", &[("parent", "a/b")]).unwrap(), None);
        for option in
            [("ipvlan_mode", "l4"), ("ipvlan_flag", "x"), ("parent", "lo"), ("parent", "a/b")]
        {
            assert!(parse("ipvlan", &[option]).is_err(), "{option:?}");
        }
    }

    #[test]
    fn only_compatible_kinds_share_a_parent() {
        let ipvlan = |mode| LanKind::Ipvlan(mode, IpvlanFlag::Bridge);
        let [bridge, vepa, passthru] =
            [MacvlanMode::Bridge, MacvlanMode::Vepa, MacvlanMode::Passthru].map(LanKind::Macvlan);
        for (a, b, expected) in [
            (bridge, vepa, true),
            (bridge, passthru, false),
            (passthru, passthru, false),
            (bridge, ipvlan(IpvlanMode::L2), false),
            (ipvlan(IpvlanMode::L2), ipvlan(IpvlanMode::L2), true),
            (ipvlan(IpvlanMode::L2), ipvlan(IpvlanMode::L3), false),
        ] {
            assert_eq!(
                [a.can_share_parent(b), b.can_share_parent(a)],
                [expected; 2],
                "{a:?} {b:?}"
            );
        }
    }

    #[test]
    fn parses_vlan_subinterfaces() {
        assert_eq!(parse_vlan("eth0.10").unwrap(), Some(("eth0", 10)));
        assert_eq!(parse_vlan("eth0").unwrap(), None);
        assert!(["eth0.0", "eth0.4095", "eth0.x"].iter().all(|name| parse_vlan(name).is_err()));
    }
}
