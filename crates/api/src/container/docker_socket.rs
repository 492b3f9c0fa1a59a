//! Docker API access for containers that mount the Docker socket.

use crate::container::mount::Type;
use crate::{DockerSocket, Mount};

/// Paths at which Docker clients expect the API socket.
pub const PATHS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// Label set on containers with restricted Docker API access. Its value is the access level, which
/// applies regardless of how the container reaches a socket.
pub const LABEL: &str = "com.docker.swarm.docker-socket";

/// User-facing names of the access levels.
const ACCESS_NAMES: &[(&str, DockerSocket)] = &[
    ("full", DockerSocket::Full),
    ("read-only", DockerSocket::ReadOnly),
    ("off", DockerSocket::Off),
    ("default", DockerSocket::Default),
];

/// Error returned for an unknown access level.
#[derive(Debug, thiserror::Error)]
#[error("invalid Docker API access \"{0}\": expected full, read-only, off or default")]
pub struct UnknownAccess(String);

/// Parses `full`, `read-only`, `off` or `default`. The value `default` selects the cluster setting.
pub fn parse(text: &str) -> Result<DockerSocket, UnknownAccess> {
    let entry = ACCESS_NAMES.iter().find(|(name, _)| *name == text);
    entry.map(|(_, access)| *access).ok_or_else(|| UnknownAccess(text.to_owned()))
}

/// Returns the user-facing name of an access level.
pub fn as_str(access: DockerSocket) -> &'static str {
    ACCESS_NAMES.iter().find(|(_, level)| *level == access).map_or("", |(name, _)| name)
}

/// Returns a container's effective access level, given the cluster's `default`.
pub fn resolve(requested: DockerSocket, default: DockerSocket) -> DockerSocket {
    match (requested, default) {
        (DockerSocket::Default, DockerSocket::Default) => DockerSocket::Full,
        (DockerSocket::Default, default) => default,
        (requested, _) => requested,
    }
}

/// Returns whether `mount` is a bind mount of the Docker socket.
pub fn is_socket_mount(mount: &Mount) -> bool {
    mount.r#type() == Type::Bind && PATHS.contains(&mount.source.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_setting_overrides_cluster_default() {
        use DockerSocket::{Default, Full, Off, ReadOnly};
        assert_eq!(resolve(Default, Default), Full);
        assert_eq!(resolve(Default, Off), Off);
        assert_eq!(resolve(ReadOnly, Off), ReadOnly);
    }

    #[test]
    fn access_names_round_trip() {
        for (text, access) in ACCESS_NAMES {
            assert_eq!(parse(text).unwrap(), *access);
            assert_eq!(as_str(*access), *text);
        }
        assert!(parse("ro").is_err());
    }
}
