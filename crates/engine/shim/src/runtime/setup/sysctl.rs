//! Validates the sysctls of a container. The shim writes them as root, so each one must belong to a
//! namespace that the container does not share with the host.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::namespaces;
use crate::plan::Plan;
use crate::spec::{IdKind, IdMap, Sharing};

/// The System V IPC parameters in `/proc/sys/kernel`; see ipc_namespaces(7).
const SYSTEM_V_IPC: [&str; 8] =
    ["msgmax", "msgmnb", "msgmni", "sem", "shm_rmid_forced", "shmall", "shmmax", "shmmni"];

/// The reason why a sysctl is rejected.
#[derive(Debug, thiserror::Error)]
pub enum SysctlError {
    #[error("sysctl {0} does not exist on this node")]
    Unknown(String),
    #[error("sysctl {0} conflicts with the container's hostname")]
    Hostname(String),
    #[error("sysctl {0} is outside the container's namespaces")]
    NotNamespaced(String),
    #[error("sysctl {name} cannot be set in the host's {kind} namespace")]
    HostNamespace { name: String, kind: &'static str },
    #[error("failed to identify the {kind} namespace: {source}")]
    UnidentifiedNamespace { kind: &'static str, source: io::Error },
}

/// Rejects unknown sysctls. Per-interface sysctls are not checked because the container's
/// interfaces differ from the host's.
pub fn check_sysctls(sysctls: &BTreeMap<String, String>) -> Result<(), SysctlError> {
    for name in sysctls.keys() {
        let is_per_interface = name.split('.').any(|part| matches!(part, "conf" | "neigh"));
        if !is_per_interface && !Path::new("/proc/sys").join(name.replace('.', "/")).exists() {
            return Err(SysctlError::Unknown(name.clone()));
        }
    }
    Ok(())
}

/// Rejects sysctls that would change the host. Must be called in the host's namespaces.
pub fn check_isolation(plan: &Plan) -> Result<(), SysctlError> {
    let network = namespaces::network(plan);
    let namespaces = Namespaces { ipc: &plan.ipc, network: &network, uts: &plan.uts };
    plan.sysctls.keys().try_for_each(|name| namespaces.check(name))
}

/// Translates the group IDs in a sysctl's value for the shim, which writes it from the host's user
/// namespace. Returns `None` if the value applies unchanged.
pub fn to_host_value(name: &str, value: &str, id_map: Option<&IdMap>) -> Option<String> {
    if !name.split(['.', '/']).eq(["net", "ipv4", "ping_group_range"]) {
        return None;
    }

    let mut ids = value.split_whitespace().map(|id| id.parse::<u32>().ok());
    let (first, last) = id_map?.to_host_range(IdKind::Group, ids.next()??, ids.next()??)?;
    // The kernel rejects higher IDs.
    Some(format!("{first} {}", last.min(i32::MAX.cast_unsigned())))
}

/// The namespaces of a container that have sysctls.
struct Namespaces<'a> {
    ipc: &'a Sharing,
    network: &'a Sharing,
    uts: &'a Sharing,
}

impl Namespaces<'_> {
    fn check(&self, name: &str) -> Result<(), SysctlError> {
        let components: Vec<&str> = name.split(['.', '/']).collect();
        let (kind, sharing) = match components.as_slice() {
            ["net", _, ..] => ("net", self.network),
            ["fs", "mqueue", _] => ("ipc", self.ipc),
            ["kernel", parameter] if SYSTEM_V_IPC.contains(parameter) => ("ipc", self.ipc),
            ["kernel", "domainname"] => ("uts", self.uts),
            ["kernel", "hostname"] => return Err(SysctlError::Hostname(name.to_owned())),
            _ => return Err(SysctlError::NotNamespaced(name.to_owned())),
        };

        match is_host_namespace(kind, sharing) {
            Ok(false) => Ok(()),
            Ok(true) => Err(SysctlError::HostNamespace { name: name.to_owned(), kind }),
            Err(source) => Err(SysctlError::UnidentifiedNamespace { kind, source }),
        }
    }
}

/// `kind` is the name of the namespace in `/proc/self/ns`.
fn is_host_namespace(kind: &str, sharing: &Sharing) -> io::Result<bool> {
    match sharing {
        Sharing::Private => Ok(false),
        Sharing::Host => Ok(true),
        // The other container may itself be in the host's namespace.
        Sharing::Other(path) => {
            let joined = fs::metadata(path)?;
            let host = fs::metadata(Path::new("/proc/self/ns").join(kind))?;
            Ok(joined.dev() == host.dev() && joined.ino() == host.ino())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRIVATE: &Sharing = &Sharing::Private;

    /// Returns whether `name` is allowed if only the namespace `kind` is shared.
    fn is_allowed(name: &str, kind: &str, sharing: &Sharing) -> bool {
        let select = |candidate: &str| if candidate == kind { sharing } else { PRIVATE };
        let namespaces =
            Namespaces { ipc: select("ipc"), network: select("net"), uts: select("uts") };
        namespaces.check(name).is_ok()
    }

    #[test]
    fn allows_namespaced_sysctls_except_in_a_host_namespace() {
        let other_namespace = tempfile::NamedTempFile::new().unwrap();
        for (name, kind) in [
            ("net.ipv4.ip_forward", "net"),
            ("net/core/somaxconn", "net"),
            ("kernel.shmmax", "ipc"),
            ("fs.mqueue.msg_max", "ipc"),
            ("kernel.domainname", "uts"),
        ] {
            for (sharing, expected) in [
                (Sharing::Private, true),
                (Sharing::Other(other_namespace.path().to_owned()), true),
                (Sharing::Host, false),
                (Sharing::Other(Path::new("/proc/self/ns").join(kind)), false),
                (Sharing::Other("/missing".into()), false),
            ] {
                assert_eq!(is_allowed(name, kind, &sharing), expected, "{name} in {sharing:?}");
            }
        }
    }

    #[test]
    fn ping_groups_are_those_of_the_container() {
        let map = IdMap::single_range(100_000);
        let translate = |value| to_host_value("net.ipv4.ping_group_range", value, Some(&map));

        assert_eq!(translate("0 2000").as_deref(), Some("100000 102000"));
        assert_eq!(translate("1\t2147483647").as_deref(), Some("100001 165535"));
        assert_eq!(translate("1 0"), None);
        assert_eq!(to_host_value("net.ipv4.ip_local_port_range", "1 2", Some(&map)), None);
    }

    #[test]
    fn rejects_all_other_sysctls() {
        let namespaces = Namespaces { ipc: PRIVATE, network: PRIVATE, uts: PRIVATE };
        for name in ["", "kernel/core_pattern", "kernel.hostname", "user.max_user_namespaces"] {
            assert!(namespaces.check(name).is_err(), "{name}");
        }
    }
}
