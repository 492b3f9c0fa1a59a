//! Resource limits of containers, and the number of files that the daemon itself may open.

use std::sync::OnceLock;

use nix::errno::Errno;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};

use crate::spec::Ulimit;

/// The daemon's soft and hard limits for open files at its start.
static INITIAL_NOFILE: OnceLock<(u64, u64)> = OnceLock::new();

/// Raises this process's limit for open files as far as permitted and returns it. Shells and service managers set a low limit,
/// which a few hundred connections reach. Containers keep the limit that the daemon was started with: `LimitNOFILE` of its unit.
pub fn raise_open_files() -> std::io::Result<u64> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    INITIAL_NOFILE.get_or_init(|| (soft, hard));
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    Ok(hard)
}

/// The limits that a container specifies, and for open files else the one that the daemon was started with.
pub(crate) fn container_limits(requested: &[Ulimit]) -> Vec<Ulimit> {
    let mut limits = requested.to_vec();
    let has_nofile = requested.iter().any(|limit| limit.name.eq_ignore_ascii_case("nofile"));
    if let Some((soft, hard)) = INITIAL_NOFILE.get().filter(|_| !has_nofile) {
        limits.push(Ulimit { name: "nofile".to_owned(), soft: *soft, hard: *hard });
    }
    limits
}

/// The resource with this short name.
pub fn resource(name: &str) -> Option<Resource> {
    Some(match name.to_ascii_lowercase().as_str() {
        "as" => Resource::RLIMIT_AS,
        "core" => Resource::RLIMIT_CORE,
        "cpu" => Resource::RLIMIT_CPU,
        "data" => Resource::RLIMIT_DATA,
        "fsize" => Resource::RLIMIT_FSIZE,
        "locks" => Resource::RLIMIT_LOCKS,
        "memlock" => Resource::RLIMIT_MEMLOCK,
        "msgqueue" => Resource::RLIMIT_MSGQUEUE,
        "nice" => Resource::RLIMIT_NICE,
        "nofile" => Resource::RLIMIT_NOFILE,
        "nproc" => Resource::RLIMIT_NPROC,
        "rss" => Resource::RLIMIT_RSS,
        "rtprio" => Resource::RLIMIT_RTPRIO,
        "rttime" => Resource::RLIMIT_RTTIME,
        "sigpending" => Resource::RLIMIT_SIGPENDING,
        "stack" => Resource::RLIMIT_STACK,
        _ => return None,
    })
}

/// Permits this limit to the child processes.
pub fn raise_hard_limit(limit: &Ulimit) -> Result<(), String> {
    let Some(resource) = resource(&limit.name) else {
        return Err(format!("unknown ulimit {:?}", limit.name));
    };
    let to_error = |error: Errno| format!("ulimit {}: {error}", limit.name);
    let (soft, max) = getrlimit(resource).map_err(to_error)?;
    if limit.hard <= max {
        return Ok(());
    }
    setrlimit(resource, soft, limit.hard).map_err(|error| match error {
        Errno::EPERM => format!(
            "ulimit {}: {} is above {}, the most that the daemon of this node may give",
            limit.name,
            format_limit(limit.hard),
            format_limit(max)
        ),
        other => to_error(other),
    })
}

fn format_limit(limit: u64) -> String {
    if limit == RLIM_INFINITY { "unlimited".to_owned() } else { limit.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raises_daemon_limit_without_affecting_containers() {
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!(raise_open_files().unwrap(), hard);
        assert_eq!(raise_open_files().unwrap(), hard);
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE).unwrap(), (hard, hard));
        let soft_limits = |requested: &[Ulimit]| {
            container_limits(requested).iter().map(|l| l.soft).collect::<Vec<_>>()
        };
        assert_eq!(soft_limits(&[]), [soft]);
        assert_eq!(soft_limits(&[Ulimit { name: "NOFILE".to_owned(), soft: 7, hard: 8 }]), [7]);
    }

    #[test]
    fn rejects_limit_above_kernel_maximum() {
        let max = getrlimit(Resource::RLIMIT_NOFILE).unwrap().1;
        let request = |hard| raise_hard_limit(&Ulimit { name: "nofile".to_owned(), soft: 1, hard });
        assert_eq!(request(max), Ok(()));
        let expected = format!(
            "ulimit nofile: unlimited is above {max}, the most that the daemon of this node \
             may give"
        );
        assert_eq!(request(RLIM_INFINITY), Err(expected));
    }
}
