//! Access to Docker's API for containers that mount its socket. Programs that control a Docker cluster look for the socket
//! at one of two paths.

use crate::mount::Type;
use crate::{DockerSocket, Mount};

/// Paths at which programs look for Docker's API.
pub const PATHS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// Label on containers that may not do everything by Docker's API, whatever way they find a socket: the word for what they may.
pub const LABEL: &str = "com.docker.swarm.docker-socket";

/// Words that users write for each kind of access.
const ACCESS_NAMES: &[(&str, DockerSocket)] = &[
    ("full", DockerSocket::Full),
    ("read-only", DockerSocket::ReadOnly),
    ("off", DockerSocket::Off),
    ("default", DockerSocket::Default),
];

/// A word that names no kind of access.
#[derive(Debug, thiserror::Error)]
#[error("invalid access to Docker's API \"{0}\": want full, read-only, off or default")]
pub struct UnknownAccess(String);

/// Reads `full`, `read-only`, `off`, or `default` for what the cluster's settings say.
pub fn parse(text: &str) -> Result<DockerSocket, UnknownAccess> {
    let entry = ACCESS_NAMES.iter().find(|(name, _)| *name == text);
    entry.map(|(_, access)| *access).ok_or_else(|| UnknownAccess(text.to_owned()))
}

/// The word for it.
pub fn as_str(access: DockerSocket) -> &'static str {
    ACCESS_NAMES.iter().find(|(_, level)| *level == access).map_or("", |(name, _)| name)
}

/// The access that a container gets if the cluster's default is `default`.
pub fn resolve(requested: DockerSocket, default: DockerSocket) -> DockerSocket {
    match (requested, default) {
        (DockerSocket::Default, DockerSocket::Default) => DockerSocket::Full,
        (DockerSocket::Default, default) => default,
        (requested, _) => requested,
    }
}

/// Whether it is a mount of the socket.
pub fn is_socket(mount: &Mount) -> bool {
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
