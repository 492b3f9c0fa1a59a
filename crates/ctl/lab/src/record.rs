//! Persistent lab configuration: hosts, addresses and daemon settings. Runtime state is not stored
//! and is always read from the kernel.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::error::LabError;
use crate::subnet::{self, MAX_MANAGERS, MAX_WORKERS};

/// File name of the record in the lab directory.
pub(crate) const RECORD_FILE: &str = "lab.json";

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

/// Configuration of a lab host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    /// Hostname (`m1`, `w1`, …), also used as the bridge port name.
    pub name: String,
    /// Intended cluster role.
    pub role: Role,
    /// IP address on the lab network.
    pub address: Ipv4Addr,
}

/// Configuration of a lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LabRecord {
    pub name: String,
    pub subnet: Ipv4Net,
    /// Path to the daemon binary.
    pub swarmd: PathBuf,
    /// Additional daemon arguments, appended to the arguments set by the lab.
    pub arguments: Vec<String>,
    pub hosts: Vec<HostRecord>,
}

impl LabRecord {
    /// Creates a record with no hosts.
    pub(crate) fn new(name: &str, subnet: Ipv4Net, swarmd: &Path, arguments: &[String]) -> Self {
        Self {
            name: name.to_owned(),
            subnet,
            swarmd: swarmd.to_owned(),
            arguments: arguments.to_vec(),
            hosts: Vec::new(),
        }
    }

    /// Adds hosts to reach the requested counts. Hosts are never removed, because the cluster may
    /// depend on any of them.
    pub(crate) fn add_hosts_up_to(&mut self, managers: u8, workers: u8) -> Result<(), LabError> {
        let roles = [(Role::Manager, managers, MAX_MANAGERS), (Role::Worker, workers, MAX_WORKERS)];
        for (role, requested, max) in roles {
            let existing = self.hosts.iter().filter(|host| host.role == role).count();
            let plural = format!("{role:?}s").to_lowercase();
            if requested > max {
                return Err(LabError::Invalid(format!(
                    "invalid number of {plural} {requested}: expected 0 to {max}"
                )));
            }
            if existing > usize::from(requested) {
                return Err(LabError::Invalid(format!(
                    "lab {:?} already has {existing} {plural}, more than the {requested} \
                     requested: remove the lab first",
                    self.name
                )));
            }

            let existing = u8::try_from(existing).unwrap_or(max);
            for index in existing..requested {
                self.hosts.push(new_host(&self.subnet, role, index));
            }
        }

        if self.hosts.is_empty() {
            return Err(LabError::Invalid("a lab requires at least one host".into()));
        }
        Ok(())
    }

    /// Looks up a host by name.
    pub(crate) fn host(&self, name: &str) -> Result<&HostRecord, LabError> {
        if let Some(host) = self.hosts.iter().find(|host| host.name == name) {
            return Ok(host);
        }

        let available: Vec<&str> = self.hosts.iter().map(|host| host.name.as_str()).collect();
        Err(LabError::NoSuchHost {
            lab: self.name.clone(),
            host: name.to_owned(),
            available: available.join(", "),
        })
    }

    /// Loads the record from a lab directory.
    pub(crate) fn load(dir: &Path) -> Result<Self, LabError> {
        let text = std::fs::read_to_string(dir.join(RECORD_FILE))
            .map_err(|error| unreadable_record(dir, &error))?;
        serde_json::from_str(&text).map_err(|error| unreadable_record(dir, &error))
    }

    /// Writes the record atomically.
    pub(crate) fn save(&self, dir: &Path) -> Result<(), LabError> {
        let path = dir.join(RECORD_FILE);
        let temp_path = dir.join("lab.json.new");
        let text =
            serde_json::to_string_pretty(self).map_err(LabError::with_path("write", &path))?;

        std::fs::write(&temp_path, text).map_err(LabError::with_path("write", &temp_path))?;
        std::fs::rename(&temp_path, &path).map_err(LabError::with_path("write", &path))
    }
}

fn unreadable_record(dir: &Path, error: &dyn std::error::Error) -> LabError {
    LabError::Record { path: dir.to_owned(), reason: error.to_string() }
}

fn new_host(subnet: &Ipv4Net, role: Role, index: u8) -> HostRecord {
    let (letter, address) = match role {
        Role::Manager => ('m', subnet::manager_address(subnet, index)),
        Role::Worker => ('w', subnet::worker_address(subnet, index)),
    };
    HostRecord { name: format!("{letter}{}", u16::from(index) + 1), role, address }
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
