//! Persistent lab configuration: hosts, addresses and daemon settings. Runtime state is not stored
//! and is always read from the kernel.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::LabError;
use crate::site::{IpVersions, Site};
use crate::subnet::{self, MAX_MANAGERS, MAX_WORKERS};

/// File name of the record in the lab directory.
pub(crate) const RECORD_FILE: &str = "lab.json";

/// Name of the additional host that runs a cloned disk.
pub(crate) const CLONE_HOST: &str = "clone";

/// Maximum length of a lab name. The name is part of socket paths, which are limited to 107 bytes.
const MAX_NAME_LEN: usize = 32;

/// Intended cluster role of a host. The lab configures both roles identically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Manager host, named `m1`, `m2`, …
    Manager,
    /// Worker host, named `w1`, `w2`, …
    Worker,
}

impl Role {
    fn plural(self) -> &'static str {
        match self {
            Self::Manager => "managers",
            Self::Worker => "workers",
        }
    }
}

/// Configuration of a lab host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    /// Hostname (`m1`, `w1`, …), also used as the bridge port name.
    pub name: String,
    /// Intended cluster role.
    pub role: Role,
    /// IP address on the lab network, at which the machine reaches the host.
    pub address: Ipv4Addr,
    /// Address of the host's interface, if it is behind a router.
    #[serde(default)]
    pub private_address: Option<Ipv4Addr>,
}

/// Configuration of a lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LabRecord {
    pub name: String,
    pub subnet: Ipv4Net,
    /// Path to the daemon binary.
    pub swarmd: PathBuf,
    /// Release archive that a host installs before its first start, to run instead of `swarmd`.
    #[serde(default)]
    pub archive: Option<PathBuf>,
    /// Additional daemon arguments, appended to the arguments set by the lab.
    pub arguments: Vec<String>,
    pub hosts: Vec<HostRecord>,
    #[serde(default)]
    pub sites: Vec<Site>,
    /// The host that runs only during the `clone` fault.
    #[serde(default)]
    pub clone_host: Option<HostRecord>,
    /// Size of each host's separate disk, if it has one.
    #[serde(default)]
    pub disk_size_mib: Option<u32>,
    /// Path to the binary that delays packets.
    #[serde(default)]
    pub swarmctl: PathBuf,
}

impl LabRecord {
    /// Creates a record with no hosts.
    pub(crate) fn new(name: &str, subnet: Ipv4Net, swarmd: &Path, arguments: &[String]) -> Self {
        Self {
            name: name.to_owned(),
            subnet,
            swarmd: swarmd.to_owned(),
            archive: None,
            arguments: arguments.to_vec(),
            hosts: Vec::new(),
            sites: Vec::new(),
            clone_host: Some(HostRecord {
                name: CLONE_HOST.to_owned(),
                role: Role::Worker,
                address: subnet::clone_address(&subnet),
                private_address: None,
            }),
            disk_size_mib: None,
            swarmctl: PathBuf::new(),
        }
    }

    /// Adds the sites that the lab does not have yet. They may contain only the hosts after the
    /// first `existing_hosts`, because a running host cannot move.
    pub(crate) fn add_sites(
        &mut self,
        sites: &[Site],
        existing_hosts: usize,
    ) -> Result<(), LabError> {
        for site in sites {
            if self.sites.contains(site) {
                continue;
            }

            for name in &site.hosts {
                let host = self.host(name)?;
                if !self.hosts[existing_hosts..].contains(host) {
                    return Err(LabError::Invalid(format!(
                        "cannot move the existing host {name} to another site: remove the lab first"
                    )));
                }
                let is_repeated = site.hosts.iter().filter(|other| *other == name).count() > 1;
                if is_repeated || self.site_of(host).is_some() {
                    return Err(LabError::Invalid(format!("host {name} is listed more than once")));
                }
            }

            self.sites.push(site.clone());
            if site.translation.is_some() {
                let addresses =
                    subnet::private_addresses(self.private_subnet(self.sites.len() - 1));
                let hosts = self.hosts.iter_mut().filter(|host| site.hosts.contains(&host.name));
                for (host, address) in hosts.zip(addresses) {
                    host.private_address = Some(address);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn site_of(&self, host: &HostRecord) -> Option<&Site> {
        self.sites.iter().find(|site| site.hosts.contains(&host.name))
    }

    /// Returns the index of the host's site, if it has a router.
    pub(crate) fn router_of(&self, host: &HostRecord) -> Option<usize> {
        self.sites
            .iter()
            .position(|site| site.translation.is_some() && site.hosts.contains(&host.name))
    }

    /// Returns the subnet behind the router of the site at `index`.
    pub(crate) fn private_subnet(&self, index: usize) -> Ipv4Net {
        // A lab has fewer than 255 hosts, and therefore sites.
        let third_octet = u8::try_from(index + 1).unwrap_or(u8::MAX);
        let default = Ipv4Net::new_assert(Ipv4Addr::new(192, 168, third_octet, 0), 24);
        self.sites[index].subnet.unwrap_or(default)
    }

    pub(crate) fn ipv6_address(&self, host: &HostRecord) -> Option<Ipv6Addr> {
        let has_ipv6 = self.site_of(host)?.ip_versions != IpVersions::V4;
        has_ipv6.then(|| subnet::to_ipv6(host.address))
    }

    /// Returns the address at which the machine reaches the host.
    pub(crate) fn lab_address(&self, host: &HostRecord) -> IpAddr {
        match self.site_of(host) {
            Some(site) if site.ip_versions == IpVersions::V6 => {
                subnet::to_ipv6(host.address).into()
            }
            _ => host.address.into(),
        }
    }

    /// Returns the address of the host's interface.
    pub(crate) fn local_address(&self, host: &HostRecord) -> IpAddr {
        host.private_address.map_or_else(|| self.lab_address(host), IpAddr::V4)
    }

    /// Returns the source address that hosts at other sites see.
    pub(crate) fn public_address(&self, host: &HostRecord) -> IpAddr {
        self.lab_address(self.address_owner(host))
    }

    /// Returns the host whose lab address is the public address of `host`.
    pub(crate) fn address_owner<'a>(&'a self, host: &'a HostRecord) -> &'a HostRecord {
        let masqueraded = self.site_of(host).filter(|site| site.is_masqueraded());
        let first = masqueraded.and_then(|site| site.hosts.first());
        first.and_then(|name| self.host(name).ok()).unwrap_or(host)
    }

    /// Adds hosts to reach the requested counts. Hosts are never removed, because the cluster may
    /// depend on any of them.
    pub(crate) fn add_hosts_up_to(&mut self, managers: u8, workers: u8) -> Result<(), LabError> {
        for (role, requested) in [(Role::Manager, managers), (Role::Worker, workers)] {
            validate_count(role, requested)?;

            let existing = self.hosts.iter().filter(|host| host.role == role).count();
            let plural = role.plural();
            if existing > usize::from(requested) {
                return Err(LabError::Invalid(format!(
                    "lab {:?} already has {existing} {plural}, more than the {requested} \
                     requested: remove the lab first",
                    self.name
                )));
            }

            let existing = u8::try_from(existing).unwrap_or(requested);
            for index in existing..requested {
                let host = new_host(&self.subnet, role, index);
                if let Some(owner) = self.hosts.iter().find(|other| other.address == host.address) {
                    return Err(LabError::Invalid(format!(
                        "cannot add host {}: {} has its address; renumber that host again",
                        host.name, owner.name
                    )));
                }
                self.hosts.push(host);
            }
        }

        if self.hosts.is_empty() {
            return Err(LabError::Invalid("a lab requires at least one host".into()));
        }
        Ok(())
    }

    /// Looks up a host by name.
    pub(crate) fn host(&self, name: &str) -> Result<&HostRecord, LabError> {
        if let Some(host) = self.hosts.iter().chain(&self.clone_host).find(|host| host.name == name)
        {
            return Ok(host);
        }

        Err(no_such_host(&self.name, name, &self.hosts))
    }

    /// Loads the record from a lab directory.
    pub(crate) fn load(dir: &Path) -> Result<Self, LabError> {
        load(dir)
    }

    /// Writes the record atomically.
    pub(crate) fn save(&self, dir: &Path) -> Result<(), LabError> {
        save(self, dir)
    }
}

/// Loads the record of either driver from a lab directory.
pub(crate) fn load<T: DeserializeOwned>(dir: &Path) -> Result<T, LabError> {
    let text = std::fs::read_to_string(dir.join(RECORD_FILE))
        .map_err(|error| unreadable_record(dir, &error))?;
    serde_json::from_str(&text).map_err(|error| unreadable_record(dir, &error))
}

/// Writes the record of either driver atomically.
pub(crate) fn save(record: &impl Serialize, dir: &Path) -> Result<(), LabError> {
    let path = dir.join(RECORD_FILE);
    let temp_path = dir.join("lab.json.new");
    let text = serde_json::to_string_pretty(record).map_err(LabError::with_path("write", &path))?;

    std::fs::write(&temp_path, text).map_err(LabError::with_path("write", &temp_path))?;
    std::fs::rename(&temp_path, &path).map_err(LabError::with_path("write", &path))
}

/// Returns the sorted names of the lab directories in `root`.
pub(crate) fn lab_names(root: &Path) -> Result<Vec<String>, LabError> {
    let entries = match std::fs::read_dir(root) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(LabError::with_path("read", root)(error)),
    };

    let mut names = Vec::new();
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir())
            && let Ok(name) = entry.file_name().into_string()
            && validate_name(&name).is_ok()
        {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Returns the error for a host that is not among the `hosts` of `lab`.
pub(crate) fn no_such_host(lab: &str, host: &str, hosts: &[HostRecord]) -> LabError {
    let available: Vec<&str> = hosts.iter().map(|host| host.name.as_str()).collect();
    LabError::NoSuchHost {
        lab: lab.to_owned(),
        host: host.to_owned(),
        available: available.join(", "),
    }
}

fn unreadable_record(dir: &Path, error: &dyn std::error::Error) -> LabError {
    LabError::Record { path: dir.to_owned(), reason: error.to_string() }
}

/// Validates that a subnet has addresses for `count` hosts of a role.
pub(crate) fn validate_count(role: Role, count: u8) -> Result<(), LabError> {
    let max = match role {
        Role::Manager => MAX_MANAGERS,
        Role::Worker => MAX_WORKERS,
    };
    if count <= max {
        return Ok(());
    }

    let plural = role.plural();
    Err(LabError::Invalid(format!("invalid number of {plural} {count}: expected 0 to {max}")))
}

/// Returns the host of a role at the zero-based `index`.
pub(crate) fn new_host(subnet: &Ipv4Net, role: Role, index: u8) -> HostRecord {
    let (letter, address) = match role {
        Role::Manager => ('m', subnet::manager_address(subnet, index)),
        Role::Worker => ('w', subnet::worker_address(subnet, index)),
    };
    HostRecord {
        name: format!("{letter}{}", u16::from(index) + 1),
        role,
        address,
        private_address: None,
    }
}

/// Validates that `name` is safe to use in paths and cgroup names.
pub(crate) fn validate_name(name: &str) -> Result<(), LabError> {
    let has_valid_shape = !name.is_empty() && name.len() <= MAX_NAME_LEN && !name.starts_with('-');
    let has_valid_characters =
        name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    if has_valid_shape && has_valid_characters {
        return Ok(());
    }

    Err(LabError::Invalid(format!(
        "invalid lab name {name:?}: expected 1 to {MAX_NAME_LEN} lowercase letters, digits or \
         dashes, not starting with a dash"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> LabRecord {
        LabRecord::new("demo", "198.18.0.0/24".parse().unwrap(), Path::new("/bin/swarmd"), &[])
    }

    fn names(record: &LabRecord) -> Vec<&str> {
        record.hosts.iter().map(|host| host.name.as_str()).collect()
    }

    #[test]
    fn adding_hosts_preserves_existing_hosts() {
        let mut record = record();
        record.add_hosts_up_to(2, 1).unwrap();
        assert_eq!(names(&record), ["m1", "m2", "w1"]);
        let before = record.hosts.clone();
        record.add_hosts_up_to(3, 1).unwrap();
        assert_eq!(names(&record), ["m1", "m2", "w1", "m3"]);
        assert_eq!(record.hosts[..3], before);
        assert_eq!(record.host("m3").unwrap().address, Ipv4Addr::new(198, 18, 0, 13));
    }

    #[test]
    fn rejects_shrinking_and_too_many_hosts() {
        let mut record = record();
        record.add_hosts_up_to(3, 0).unwrap();
        let error = record.add_hosts_up_to(1, 0).unwrap_err().to_string();
        assert!(error.contains("already has 3 managers"), "{error}");
        let error = record.add_hosts_up_to(91, 0).unwrap_err().to_string();
        assert!(error.contains("0 to 90"), "{error}");
    }

    #[test]
    fn unknown_host_error_lists_available_hosts() {
        let mut record = record();
        record.add_hosts_up_to(1, 1).unwrap();
        let error = record.host("m9").unwrap_err().to_string();
        assert_eq!(error, r#"host "m9" not found in lab "demo" (available hosts: m1, w1)"#);
    }

    #[test]
    fn rejects_invalid_lab_names() {
        for name in ["", "..", "a/b", "-x", "A", "a b", &"x".repeat(33)] {
            assert!(validate_name(name).is_err(), "{name}");
        }
        validate_name("kill-leader-2").unwrap();
    }
}
