//! Default container security profile: capabilities and limits. See [`device`] for device rules and
//! [`seccomp`] for the system call filter.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/oci/defaults.go>.

pub mod device;
pub mod seccomp;

/// Default container capabilities. Matches Docker.
pub const DEFAULT_CAPABILITIES: &[&str] = &[
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FSETID",
    "CAP_FOWNER",
    "CAP_MKNOD",
    "CAP_NET_RAW",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETFCAP",
    "CAP_SETPCAP",
    "CAP_NET_BIND_SERVICE",
    "CAP_SYS_CHROOT",
    "CAP_KILL",
    "CAP_AUDIT_WRITE",
];

/// All capabilities, ordered by kernel capability number.
pub const ALL_CAPABILITIES: &[&str] = &[
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_DAC_READ_SEARCH",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETPCAP",
    "CAP_LINUX_IMMUTABLE",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_BROADCAST",
    "CAP_NET_ADMIN",
    "CAP_NET_RAW",
    "CAP_IPC_LOCK",
    "CAP_IPC_OWNER",
    "CAP_SYS_MODULE",
    "CAP_SYS_RAWIO",
    "CAP_SYS_CHROOT",
    "CAP_SYS_PTRACE",
    "CAP_SYS_PACCT",
    "CAP_SYS_ADMIN",
    "CAP_SYS_BOOT",
    "CAP_SYS_NICE",
    "CAP_SYS_RESOURCE",
    "CAP_SYS_TIME",
    "CAP_SYS_TTY_CONFIG",
    "CAP_MKNOD",
    "CAP_LEASE",
    "CAP_AUDIT_WRITE",
    "CAP_AUDIT_CONTROL",
    "CAP_SETFCAP",
    "CAP_MAC_OVERRIDE",
    "CAP_MAC_ADMIN",
    "CAP_SYSLOG",
    "CAP_WAKE_ALARM",
    "CAP_BLOCK_SUSPEND",
    "CAP_AUDIT_READ",
    "CAP_PERFMON",
    "CAP_BPF",
    "CAP_CHECKPOINT_RESTORE",
];

/// Default limit on processes and threads. Well above typical server usage and well below node
/// capacity.
pub const DEFAULT_PIDS_LIMIT: i64 = 4096;

/// Default size of `/dev/shm` in bytes.
pub const DEFAULT_SHM_SIZE: u64 = 64 << 20;

/// The name that selects every capability.
const ALL: &str = "ALL";

/// A capability name that the kernel does not define.
#[derive(Debug, thiserror::Error)]
#[error("invalid {field}: unknown capability: {name:?}")]
pub struct UnknownCapability {
    /// The field of the Docker API that contains the name: `CapAdd` or `CapDrop`.
    field: &'static str,
    name: String,
}

/// Applies `add` and `drop` to the default capabilities. The `CAP_` prefix is optional, and `ALL`
/// selects every capability. Fails if a name is unknown.
pub fn resolve_capabilities(
    add: &[String],
    drop: &[String],
) -> Result<Vec<String>, UnknownCapability> {
    let added = normalize_names("CapAdd", add)?;
    let dropped = normalize_names("CapDrop", drop)?;

    // The set to which the individual names apply. Dropping `ALL` takes precedence over adding it.
    let base = if dropped.contains(&ALL) {
        &[]
    } else if added.contains(&ALL) {
        ALL_CAPABILITIES
    } else {
        DEFAULT_CAPABILITIES
    };

    let mut granted = Vec::new();
    for name in ALL_CAPABILITIES {
        if (base.contains(name) || added.contains(name)) && !dropped.contains(name) {
            granted.push((*name).to_owned());
        }
    }
    Ok(granted)
}

/// Returns the capabilities available to privileged containers and execs. Limited to this process's
/// permitted set, which may be incomplete if the host is itself a container.
pub fn available_capabilities() -> Vec<String> {
    let permitted = permitted_mask();

    let mut available = Vec::new();
    for (number, name) in ALL_CAPABILITIES.iter().enumerate() {
        if permitted & (1 << number) != 0 {
            available.push((*name).to_owned());
        }
    }
    available
}

/// Returns this process's permitted capability mask, or all bits if it cannot be read.
fn permitted_mask() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("CapPrm:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(u64::MAX)
}

/// Converts each name to [`ALL`] or to an entry of [`ALL_CAPABILITIES`].
fn normalize_names(
    field: &'static str,
    names: &[String],
) -> Result<Vec<&'static str>, UnknownCapability> {
    let mut normalized = Vec::new();
    for name in names {
        let mut name = name.to_ascii_uppercase();
        if !name.starts_with("CAP_") {
            name.insert_str(0, "CAP_");
        }

        match ALL_CAPABILITIES.iter().find(|known| **known == name) {
            Some(known) => normalized.push(*known),
            None if name == "CAP_ALL" => normalized.push(ALL),
            None => return Err(UnknownCapability { field, name }),
        }
    }
    Ok(normalized)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn adds_and_drops_capabilities() {
        let caps =
            resolve_capabilities(&strings(&["net_admin"]), &strings(&["CAP_MKNOD"])).unwrap();
        assert!(caps.contains(&"CAP_NET_ADMIN".to_owned()));
        assert!(!caps.contains(&"CAP_MKNOD".to_owned()));
        assert_eq!(caps.len(), DEFAULT_CAPABILITIES.len());
    }

    #[test]
    fn all_keyword_combines_with_explicit_names() {
        let caps = resolve_capabilities(&strings(&["CHOWN"]), &strings(&["ALL"])).unwrap();
        assert_eq!(caps, strings(&["CAP_CHOWN"]));
        let caps = resolve_capabilities(&strings(&["ALL"]), &strings(&["SYS_ADMIN"])).unwrap();
        assert_eq!(caps.len(), ALL_CAPABILITIES.len() - 1);
    }

    #[test]
    fn rejects_unknown_capability() {
        let error = resolve_capabilities(&strings(&["FLY"]), &[]).unwrap_err().to_string();
        assert_eq!(error, "invalid CapAdd: unknown capability: \"CAP_FLY\"");
    }
}
