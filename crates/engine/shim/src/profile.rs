//! Default container security profile: capabilities and limits. See [`device`] for device rules and
//! [`seccomp`] for the system call filter.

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

/// Default limit on processes and threads. Well above typical server usage and well below node capacity.
pub const DEFAULT_PIDS_LIMIT: i64 = 4096;

/// Default size of `/dev/shm` in bytes.
pub const DEFAULT_SHM_SIZE: u64 = 64 << 20;

/// Applies `add` and `drop` to the default capabilities. The `CAP_` prefix is optional, and `ALL` selects every
/// capability. Fails if a name is unknown.
pub fn resolve_capabilities(add: &[String], drop: &[String]) -> Result<Vec<String>, String> {
    let add = normalize_names(add).map_err(|error| format!("invalid CapAdd: {error}"))?;
    let drop = normalize_names(drop).map_err(|error| format!("invalid CapDrop: {error}"))?;
    let all_added = add.iter().any(|name| name == "ALL");
    let all_dropped = drop.iter().any(|name| name == "ALL");
    let granted = ALL_CAPABILITIES.iter().filter(|name| {
        let is_listed = |list: &[String]| list.iter().any(|item| item == *name);
        let base =
            if all_dropped { false } else { all_added || DEFAULT_CAPABILITIES.contains(name) };
        (base || is_listed(&add) || (all_added && !all_dropped)) && !is_listed(&drop)
    });
    Ok(granted.map(|name| (*name).to_owned()).collect())
}

/// Returns the capabilities available to privileged containers and execs. Limited to this process's permitted set, which
/// may be incomplete if the host is itself a container.
pub fn available_capabilities() -> Vec<String> {
    let permitted = permitted_mask();
    let all = ALL_CAPABILITIES.iter().zip(0..);
    let granted = all.filter(|(_, number)| permitted & (1 << number) != 0);
    granted.map(|(name, _)| (*name).to_owned()).collect()
}

/// Returns this process's permitted capability mask.
fn permitted_mask() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("CapPrm:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(u64::MAX)
}

fn normalize_names(names: &[String]) -> Result<Vec<String>, String> {
    names
        .iter()
        .map(|name| {
            let upper = name.to_ascii_uppercase();
            let full = match upper.as_str() {
                "ALL" | "CAP_ALL" => return Ok("ALL".to_owned()),
                other if other.starts_with("CAP_") => upper,
                other => format!("CAP_{other}"),
            };
            if ALL_CAPABILITIES.contains(&full.as_str()) {
                Ok(full)
            } else {
                Err(format!("unknown capability: {full:?}"))
            }
        })
        .collect()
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
        let error = resolve_capabilities(&strings(&["FLY"]), &[]).unwrap_err();
        assert_eq!(error, "invalid CapAdd: unknown capability: \"CAP_FLY\"");
    }
}
