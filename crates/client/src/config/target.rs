//! Selects the daemon to connect to from explicit options, the environment or the current context,
//! falling back to the local daemon.

use std::path::Path;

use swarm_ca::ClientCredentials;

use super::context::TlsFiles;
use super::error::{ConfigError, Result};
use super::store::{CONTEXT_ENV, ContextStore, DEFAULT_CONTEXT};
use crate::dial::Endpoints;
use crate::endpoint::{DEFAULT_SOCKET, Endpoint, InvalidEndpoint};

/// An explicit daemon selection, which takes precedence over the environment and the current
/// context.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// Daemon address. Takes precedence over `context`.
    pub host: Option<String>,
    /// Context name.
    pub context: Option<String>,
}

/// The daemon selection with the highest precedence.
#[derive(Debug, PartialEq)]
enum Selection {
    Host(String),
    Context(String),
}

impl Target {
    /// Resolves the selection to daemon endpoints and TLS files.
    pub fn resolve(&self) -> Result<Endpoints> {
        match self.select(non_empty_env, current_context_name)? {
            Selection::Host(host) => {
                let endpoint: Endpoint = host.parse()?;
                let dir =
                    non_empty_env("SWARM_CERT_PATH").or_else(|| non_empty_env("DOCKER_CERT_PATH"));
                let tls_files = match (&endpoint, dir) {
                    (Endpoint::Tcp { .. }, Some(dir)) => Some(read_client_files(Path::new(&dir))?),
                    _ => None,
                };
                Ok(Endpoints { endpoints: vec![endpoint], tls_files })
            }
            Selection::Context(name) if name == DEFAULT_CONTEXT => Ok(Endpoints {
                endpoints: vec![Endpoint::Unix(DEFAULT_SOCKET.into())],
                tls_files: None,
            }),
            Selection::Context(name) => context_endpoints(&name),
        }
    }

    /// Returns the first of these that is set: the explicit host, the explicit context,
    /// `SWARM_CONTEXT`, `SWARM_HOST`, a current context other than the default, and `DOCKER_HOST`.
    fn select(
        &self,
        lookup_env: impl Fn(&str) -> Option<String>,
        current: impl Fn() -> Result<String>,
    ) -> Result<Selection> {
        if let Some(host) = &self.host {
            return Ok(Selection::Host(host.clone()));
        }
        if let Some(context) = self.context.clone().or_else(|| lookup_env(CONTEXT_ENV)) {
            return Ok(Selection::Context(context));
        }
        if let Some(host) = lookup_env("SWARM_HOST") {
            return Ok(Selection::Host(host));
        }

        let current = current()?;
        // Ignore a Unix socket in DOCKER_HOST: it is either dockerd or this cluster's Docker API
        // socket, not the control socket.
        if current == DEFAULT_CONTEXT
            && let Some(host) = lookup_env("DOCKER_HOST")
            && (host.starts_with("tcp://") || host.starts_with("ssh://"))
        {
            return Ok(Selection::Host(host));
        }
        Ok(Selection::Context(current))
    }
}

fn non_empty_env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn current_context_name() -> Result<String> {
    match ContextStore::open() {
        Ok(store) => store.saved_name(),
        // Without a home directory, e.g. in a system service, only the default context exists.
        Err(_) => Ok(DEFAULT_CONTEXT.into()),
    }
}

fn context_endpoints(name: &str) -> Result<Endpoints> {
    let context = ContextStore::open()?.get(name)?;
    let location = format!("context {name}");

    let mut endpoints: Vec<Endpoint> = Vec::new();
    for host in &context.hosts {
        endpoints.push(
            host.parse()
                .map_err(|error: InvalidEndpoint| ConfigError::invalid(&location, error))?,
        );
    }
    if endpoints.is_empty() {
        return Err(ConfigError::NoHosts(name.to_owned()));
    }

    let tls_files = match &context.tls_files {
        Some(files) => Some(parse_client_files(files, &location)?),
        None => None,
    };
    Ok(Endpoints { endpoints, tls_files })
}

fn read_client_files(dir: &Path) -> Result<ClientCredentials> {
    parse_client_files(&TlsFiles::read(dir)?, &format!("invalid TLS files in {}", dir.display()))
}

fn parse_client_files(files: &TlsFiles, location: &str) -> Result<ClientCredentials> {
    ClientCredentials::from_pem(&files.ca, &files.certificate, &files.key)
        .map_err(|error| ConfigError::invalid(location, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(flags: Target, variables: &[(&str, &str)], current: &str) -> Selection {
        let lookup_env = |name: &str| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        };
        flags.select(lookup_env, || Ok(current.to_owned())).unwrap()
    }

    #[test]
    fn flags_take_precedence_over_environment_and_context() {
        let none = Target::default;
        let host = |host: &str| Selection::Host(host.to_owned());
        let context = |name: &str| Selection::Context(name.to_owned());
        let all = [("SWARM_CONTEXT", "b"), ("SWARM_HOST", "tcp://b"), ("DOCKER_HOST", "tcp://c")];
        assert_eq!(
            select(Target { host: Some("tcp://a".into()), ..none() }, &all, "z"),
            host("tcp://a")
        );
        let flag = Target { context: Some("a".into()), ..none() };
        assert_eq!(select(flag, &all, "z"), context("a"));
        assert_eq!(select(none(), &all, "z"), context("b"));
        assert_eq!(select(none(), &all[1..], "z"), host("tcp://b"));
        assert_eq!(select(none(), &all[2..], "z"), context("z"));
        assert_eq!(select(none(), &all[2..], DEFAULT_CONTEXT), host("tcp://c"));
        let docker_host = [("DOCKER_HOST", "unix:///run/docker.sock")];
        assert_eq!(select(none(), &docker_host, DEFAULT_CONTEXT), context(DEFAULT_CONTEXT));
    }
}
