//! The default security profile of containers: capabilities, and masked and read-only paths. Device rules are in [`device`], and
//! the system call filter is in [`seccomp`].

pub mod device;
pub mod seccomp;

/// The default capabilities of a container, which are the same as Docker's.
pub const CAPABILITIES: &[&str] = &[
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

/// All capabilities in the order of their numbers in the kernel.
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

/// Paths hidden from containers.
pub const MASKED_PATHS: &[&str] = &[
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];

/// Paths containers may read but not write.
pub const READONLY_PATHS: &[&str] =
    &["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// The default limit for processes and threads. Servers use far fewer, and a node can run far more.
pub const PIDS_LIMIT: i64 = 4096;

/// The default size of `/dev/shm` in bytes.
pub const SHM_SIZE: u64 = 64 << 20;

/// The default capabilities of a container with some added and dropped. Names may omit `CAP_`, and `ALL` stands for all.
pub fn capabilities(add: &[String], drop: &[String]) -> Result<Vec<String>, String> {
    let add = canonical(add)?;
    let drop = canonical(drop)?;
    let all_added = add.iter().any(|name| name == "ALL");
    let all_dropped = drop.iter().any(|name| name == "ALL");
    let granted = ALL_CAPABILITIES.iter().filter(|name| {
        let is_listed = |list: &[String]| list.iter().any(|item| item == *name);
        let base = if all_dropped { false } else { all_added || CAPABILITIES.contains(name) };
        (base || is_listed(&add) || (all_added && !all_dropped)) && !is_listed(&drop)
    });
    Ok(granted.map(|name| (*name).to_owned()).collect())
}

/// All capabilities that a privileged container or command can be given: those of this process. A host may be a container too,
/// and lack some.
pub fn available_capabilities() -> Vec<String> {
    let permitted = permitted_mask();
    let all = ALL_CAPABILITIES.iter().zip(0..);
    let granted = all.filter(|(_, number)| permitted & (1 << number) != 0);
    granted.map(|(name, _)| (*name).to_owned()).collect()
}

/// The kernel's mask of the capabilities of this process.
fn permitted_mask() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("CapPrm:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(u64::MAX)
}

fn canonical(names: &[String]) -> Result<Vec<String>, String> {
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
                Err(format!("unknown capability {name:?}"))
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
        let caps = capabilities(&strings(&["net_admin"]), &strings(&["CAP_MKNOD"])).unwrap();
        assert!(caps.contains(&"CAP_NET_ADMIN".to_owned()));
        assert!(!caps.contains(&"CAP_MKNOD".to_owned()));
        assert_eq!(caps.len(), CAPABILITIES.len());
    }

    #[test]
    fn all_keyword_combines_with_explicit_names() {
        let caps = capabilities(&strings(&["CHOWN"]), &strings(&["ALL"])).unwrap();
        assert_eq!(caps, strings(&["CAP_CHOWN"]));
        let caps = capabilities(&strings(&["ALL"]), &strings(&["SYS_ADMIN"])).unwrap();
        assert_eq!(caps.len(), ALL_CAPABILITIES.len() - 1);
    }

    #[test]
    fn rejects_unknown_capability() {
        let error = capabilities(&strings(&["FLY"]), &[]).unwrap_err();
        assert_eq!(error, "unknown capability \"FLY\"");
    }
}
