//! Container ulimits and the daemon's open file limit.

use std::sync::OnceLock;

use nix::errno::Errno;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};

use crate::spec::Ulimit;

/// The daemon's soft and hard open file limits at startup.
static INITIAL_NOFILE: OnceLock<(u64, u64)> = OnceLock::new();

/// The reason why a ulimit cannot be set.
#[derive(Debug, thiserror::Error)]
pub enum UlimitError {
    #[error("unknown ulimit {0:?}")]
    Unknown(String),
    #[error(
        "ulimit {name}: {} exceeds {}, the maximum that the daemon on this node can grant",
        format_limit(*.requested),
        format_limit(*.max)
    )]
    TooHigh { name: String, requested: u64, max: u64 },
    #[error("ulimit {name}: {source}")]
    System { name: String, source: Errno },
}

/// Raises the open file limit of this process to the hard limit and returns it. Shells and service
/// managers set a low limit that a few hundred connections exhaust. Containers keep the daemon's
/// initial limit, which is `LimitNOFILE` in its systemd unit.
pub fn raise_nofile_limit() -> std::io::Result<u64> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    INITIAL_NOFILE.get_or_init(|| (soft, hard));
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    Ok(hard)
}

/// Returns the requested limits and the `defaults` for other resources, with `nofile` defaulting to
/// the daemon's initial limit.
pub fn container_limits(requested: &[Ulimit], defaults: &[Ulimit]) -> Vec<Ulimit> {
    let mut limits = requested.to_vec();
    // If several defaults have the same name, the last one applies.
    for default in defaults.iter().rev() {
        if !limits.iter().any(|limit| limit.name.eq_ignore_ascii_case(&default.name)) {
            limits.push(default.clone());
        }
    }

    let has_nofile = limits.iter().any(|limit| limit.name.eq_ignore_ascii_case("nofile"));
    if !has_nofile && let Some((soft, hard)) = INITIAL_NOFILE.get() {
        limits.push(Ulimit { name: "nofile".to_owned(), soft: *soft, hard: *hard });
    }
    limits
}

/// Returns the resource for a short name such as `nofile`.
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

/// Raises the hard limit of this process if necessary, so that child processes can set `limit`.
pub fn raise_hard_limit(limit: &Ulimit) -> Result<(), UlimitError> {
    let name = limit.name.clone();
    let Some(resource) = resource(&name) else { return Err(UlimitError::Unknown(name)) };

    let (soft, max) = match getrlimit(resource) {
        Ok(current) => current,
        Err(source) => return Err(UlimitError::System { name, source }),
    };
    if limit.hard <= max {
        return Ok(());
    }

    setrlimit(resource, soft, limit.hard).map_err(|error| match error {
        Errno::EPERM => UlimitError::TooHigh { name, requested: limit.hard, max },
        source => UlimitError::System { name, source },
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
        assert_eq!(raise_nofile_limit().unwrap(), hard);
        assert_eq!(raise_nofile_limit().unwrap(), hard);
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE).unwrap(), (hard, hard));
        let soft_limits = |requested: &[Ulimit]| {
            container_limits(requested, &[]).iter().map(|l| l.soft).collect::<Vec<_>>()
        };
        assert_eq!(soft_limits(&[]), [soft]);
        assert_eq!(soft_limits(&[Ulimit { name: "NOFILE".to_owned(), soft: 7, hard: 8 }]), [7]);
    }

    #[test]
    fn rejects_limit_above_kernel_maximum() {
        let max = getrlimit(Resource::RLIMIT_NOFILE).unwrap().1;
        let request = |hard| raise_hard_limit(&Ulimit { name: "nofile".to_owned(), soft: 1, hard });
        request(max).unwrap();
        let expected = format!(
            "ulimit nofile: unlimited exceeds {max}, the maximum that the daemon on this node \
             can grant"
        );
        assert_eq!(request(RLIM_INFINITY).unwrap_err().to_string(), expected);
    }
}
