//! Sites: how groups of hosts are connected to the lab subnet, which plays the part of the
//! internet. A host outside any site is directly on that subnet. Performs no I/O.

use std::str::FromStr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::error::LabError;

/// Valid MTUs. IPv6 requires at least 1280 bytes.
const MTU_RANGE: std::ops::RangeInclusive<u16> = 1280..=1500;

/// A group of hosts and its connection. Parsed from `HOST,HOST:OPTION,OPTION`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub(crate) hosts: Vec<String>,
    /// `None` if the site has no router.
    pub(crate) translation: Option<Translation>,
    /// Private /24 subnet behind the router. By default, each site has a different one.
    pub(crate) subnet: Option<Ipv4Net>,
    /// MTU of the path through the router, or of the hosts' interfaces if there is none.
    pub(crate) mtu: Option<u16>,
    pub(crate) ip_versions: IpVersions,
    /// Whether each host has a second interface that leads nowhere, like `docker0`.
    pub(crate) has_extra_interface: bool,
}

/// The address translation of a site's router.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Translation {
    /// Each host has a public address that accepts connections, as on a cloud.
    OneToOne,
    /// The hosts share one address that accepts no connections, as behind a home router.
    Masquerade,
    /// Like `Masquerade`, with a random source port for each flow.
    Symmetric,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum IpVersions {
    #[default]
    V4,
    Both,
    V6,
}

impl Site {
    /// Returns whether the hosts share the address of the first one.
    pub(crate) fn is_masqueraded(&self) -> bool {
        matches!(self.translation, Some(Translation::Masquerade | Translation::Symmetric))
    }

    fn apply_option(&mut self, option: &str) -> Result<(), LabError> {
        let invalid = |expected: &str| {
            LabError::Invalid(format!("invalid site option {option:?}: expected {expected}"))
        };

        match option.split_once('=').unwrap_or((option, "")) {
            ("nat", "") => self.translation = Some(Translation::OneToOne),
            ("masquerade", "") => self.translation = Some(Translation::Masquerade),
            ("symmetric", "") => self.translation = Some(Translation::Symmetric),
            ("ipv6", "") => self.ip_versions = IpVersions::Both,
            ("ipv6-only", "") => self.ip_versions = IpVersions::V6,
            ("extra-interface", "") => self.has_extra_interface = true,
            ("mtu", value) => {
                let mtu = value.parse().ok().filter(|mtu| MTU_RANGE.contains(mtu));
                self.mtu = Some(mtu.ok_or_else(|| invalid("an MTU from 1280 to 1500"))?);
            }
            ("subnet", value) => {
                let subnet = value.parse::<Ipv4Net>().ok();
                let subnet = subnet.filter(|net| net.prefix_len() == 24 && net.addr().is_private());
                self.subnet = Some(subnet.ok_or_else(|| invalid("a private /24 subnet"))?.trunc());
            }
            _ => {
                return Err(invalid(
                    "nat, masquerade, symmetric, subnet=CIDR, mtu=BYTES, ipv6, ipv6-only or \
                     extra-interface",
                ));
            }
        }
        Ok(())
    }
}

impl FromStr for Site {
    type Err = LabError;

    fn from_str(text: &str) -> Result<Self, LabError> {
        let invalid = |reason: &str| LabError::Invalid(format!("invalid site {text:?}: {reason}"));
        let Some((hosts, options)) = text.split_once(':') else {
            return Err(invalid("expected hosts and options, as in w1,w2:masquerade"));
        };

        let hosts = hosts.split(',').map(str::to_owned).collect();
        let mut site = Self { hosts, ..Self::default() };
        for option in options.split(',') {
            site.apply_option(option)?;
        }

        let has_router = site.translation.is_some();
        if has_router && site.ip_versions != IpVersions::V4 {
            return Err(invalid("a router supports only IPv4"));
        }
        if !has_router && site.subnet.is_some() {
            return Err(invalid("a subnet requires nat, masquerade or symmetric"));
        }
        Ok(site)
    }
}

/// A predefined arrangement of sites.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topology {
    /// All hosts are directly on the lab subnet.
    Flat,
    /// Each host is behind its own 1:1 NAT.
    Cloud,
    /// Each worker is behind its own masquerading router.
    Nat,
    /// The workers alternate between two masqueraded sites with the same private addresses.
    SameRange,
    /// The first manager is behind a 1:1 NAT, and the last worker behind a masquerading router.
    Mixed,
    /// Each host has a second interface, with the same address on all hosts.
    Multihomed,
    /// The hosts have only IPv6 addresses.
    Ipv6,
    /// Like `Nat`, with a path MTU of 1400 bytes.
    SmallMtu,
}

impl Topology {
    /// All topologies, with their names.
    pub const ALL: [(&'static str, Self); 8] = [
        ("flat", Self::Flat),
        ("cloud", Self::Cloud),
        ("nat", Self::Nat),
        ("same-range", Self::SameRange),
        ("mixed", Self::Mixed),
        ("multihomed", Self::Multihomed),
        ("ipv6", Self::Ipv6),
        ("small-mtu", Self::SmallMtu),
    ];

    /// Returns the sites for a lab with these numbers of hosts.
    pub fn sites(self, managers: u8, workers: u8) -> Result<Vec<Site>, LabError> {
        let managers: Vec<String> = (1..=managers).map(|number| format!("m{number}")).collect();
        let workers: Vec<String> = (1..=workers).map(|number| format!("w{number}")).collect();
        let all = [managers.as_slice(), workers.as_slice()].concat();

        let lines = match self {
            Self::Flat => Vec::new(),
            Self::Cloud => one_site_each(&all, "nat"),
            Self::Nat => one_site_each(&workers, "masquerade"),
            Self::Multihomed => one_site_each(&all, "extra-interface"),
            Self::Ipv6 => one_site_each(&all, "ipv6-only"),
            Self::SmallMtu => one_site_each(&workers, "masquerade,mtu=1400"),
            Self::Mixed => {
                let mut lines = one_site_each(managers.first(), "nat");
                lines.extend(one_site_each(workers.last(), "masquerade"));
                lines
            }
            Self::SameRange => {
                let mut lines = Vec::new();
                for first in 0..workers.len().min(2) {
                    let hosts: Vec<_> = workers.iter().skip(first).step_by(2).cloned().collect();
                    lines.push(format!("{}:masquerade,subnet=192.168.1.0/24", hosts.join(",")));
                }
                lines
            }
        };
        lines.iter().map(|line| line.parse()).collect()
    }
}

fn one_site_each<'a>(hosts: impl IntoIterator<Item = &'a String>, options: &str) -> Vec<String> {
    hosts.into_iter().map(|host| format!("{host}:{options}")).collect()
}

impl FromStr for Topology {
    type Err = LabError;

    fn from_str(text: &str) -> Result<Self, LabError> {
        if let Some((_, topology)) = Self::ALL.iter().find(|(name, _)| *name == text) {
            return Ok(*topology);
        }

        let names = Self::ALL.map(|(name, _)| name).join(", ");
        Err(LabError::Invalid(format!("unknown topology {text:?}: expected one of {names}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_sites() {
        for text in
            ["w1", "w1:", "w1:mtu=100", "w1:nat,ipv6", "w1:subnet=10.0.0.0/24", "w1:nat,subnet=x"]
        {
            assert!(text.parse::<Site>().is_err(), "{text}");
        }
    }

    #[test]
    fn topologies_fit_any_number_of_hosts() {
        for (name, topology) in Topology::ALL {
            assert!(topology.sites(1, 0).is_ok() && topology.sites(0, 5).is_ok(), "{name}");
        }

        let sites = Topology::SameRange.sites(1, 3).unwrap();
        assert_eq!(sites[0].hosts, ["w1", "w3"]);
        assert_eq!(sites[1].hosts, ["w2"]);
        assert_eq!(sites[0].subnet, sites[1].subnet);
    }
}
