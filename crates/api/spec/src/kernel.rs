//! Names of Linux capabilities, resource limits and signals. Managers reject unknown names, and
//! nodes convert them to kernel values.

use swarm_api::Ulimit;

/// Capability names without the `CAP_` prefix.
const CAPABILITIES: &[&str] = &[
    "AUDIT_CONTROL",
    "AUDIT_READ",
    "AUDIT_WRITE",
    "BLOCK_SUSPEND",
    "BPF",
    "CHECKPOINT_RESTORE",
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "IPC_LOCK",
    "IPC_OWNER",
    "KILL",
    "LEASE",
    "LINUX_IMMUTABLE",
    "MAC_ADMIN",
    "MAC_OVERRIDE",
    "MKNOD",
    "NET_ADMIN",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_RAW",
    "PERFMON",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYSLOG",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_CHROOT",
    "SYS_MODULE",
    "SYS_NICE",
    "SYS_PACCT",
    "SYS_PTRACE",
    "SYS_RAWIO",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "WAKE_ALARM",
];

const ULIMITS: &[&str] = &[
    "as",
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

/// Signal names without the `SIG` prefix.
const SIGNALS: &[&str] = &[
    "ABRT", "ALRM", "BUS", "CHLD", "CONT", "FPE", "HUP", "ILL", "INT", "IO", "KILL", "PIPE",
    "PROF", "PWR", "QUIT", "SEGV", "STKFLT", "STOP", "SYS", "TERM", "TRAP", "TSTP", "TTIN", "TTOU",
    "URG", "USR1", "USR2", "VTALRM", "WINCH", "XCPU", "XFSZ",
];

/// Highest signal number.
const MAX_SIGNAL: u32 = 64;
/// Maximum `n` in `RTMIN+n`.
const MAX_REALTIME_OFFSET: u32 = 30;

/// Returns whether `name` is a capability or `ALL`. The check is case-insensitive and the `CAP_`
/// prefix is optional.
pub fn is_capability(name: &str) -> bool {
    let upper = name.to_ascii_uppercase();
    let bare = upper.strip_prefix("CAP_").unwrap_or(&upper);
    bare == "ALL" || CAPABILITIES.contains(&bare)
}

/// Returns whether `name` is a resource limit such as `nofile`, ignoring case.
pub fn is_ulimit(name: &str) -> bool {
    ULIMITS.contains(&name.to_ascii_lowercase().as_str())
}

/// Parses `NAME=SOFT[:HARD]`, such as `nofile=1024:4096`. The hard limit defaults to the soft
/// limit, and -1 means unlimited. Checks only the syntax.
pub fn parse_ulimit(text: &str) -> Option<Ulimit> {
    let (name, limits) = text.split_once('=').filter(|(name, _)| !name.is_empty())?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let parse = |limit: &str| limit.parse::<i64>().ok().filter(|limit| *limit >= -1);
    Some(Ulimit { name: name.to_owned(), soft: parse(soft)?, hard: parse(hard)? })
}

/// Returns whether `text` is a signal number, a signal name or `RTMIN+n`. The check is
/// case-insensitive and the `SIG` prefix is optional.
pub fn is_signal(text: &str) -> bool {
    if let Ok(number) = text.parse::<u32>() {
        return (1..=MAX_SIGNAL).contains(&number);
    }

    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    match name.strip_prefix("RTMIN") {
        Some("") => true,
        Some(rest) => {
            let offset = rest.strip_prefix('+').and_then(|digits| digits.parse::<u32>().ok());
            offset.is_some_and(|offset| offset <= MAX_REALTIME_OFFSET)
        }
        None => SIGNALS.contains(&name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_any_case_and_optional_prefix() {
        for name in ["net_admin", "CAP_NET_ADMIN", "ALL", "cap_all"] {
            assert!(is_capability(name), "{name}");
        }
        for signal in ["TERM", "sigquit", "9", "64", "RTMIN", "SIGRTMIN+3"] {
            assert!(is_signal(signal), "{signal}");
        }
        assert!(is_ulimit("nofile") && is_ulimit("NPROC"));
    }

    #[test]
    fn rejects_unknown_names() {
        for name in ["", "CAP_", "NET_ADMINS"] {
            assert!(!is_capability(name), "{name}");
        }
        for signal in ["", "0", "65", "-1", "SIGFOO", "RTMIN+31", "RTMIN3", "SIG"] {
            assert!(!is_signal(signal), "{signal}");
        }
        assert!(!is_ulimit("") && !is_ulimit("files"));
    }
}
