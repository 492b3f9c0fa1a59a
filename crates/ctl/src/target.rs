//! Selects the daemon to connect to from the command line, the environment or the current context, falling back to the
//! local daemon.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use swarm_ca::ClientCredentials;

use crate::commands::context::format::TlsFiles;
use crate::commands::context::store::{CONTEXT_ENV, ContextStore, DEFAULT_CONTEXT};
use crate::connection::Endpoints;
use crate::endpoint::{DEFAULT_SOCKET, Endpoint};

/// Global options that select the daemon.
#[derive(Args, Clone, Debug, Default)]
pub struct DaemonTarget {
    /// Daemon to connect to (unix:///PATH, tcp://HOST[:PORT] or ssh://[USER@]HOST) [env: SWARM_HOST]
    #[arg(short = 'H', long, value_name = "HOST", conflicts_with = "context")]
    host: Option<String>,
    /// Context to connect with (see 'swarmctl context') [env: SWARM_CONTEXT]
    #[arg(short, long, value_name = "CONTEXT")]
    context: Option<String>,
}

/// The daemon selection with the highest precedence.
#[derive(Debug, PartialEq)]
enum Selection {
    Host(String),
    Context(String),
}

impl DaemonTarget {
    /// Selects the daemon at `host`, ignoring the environment.
    pub fn from_host(host: &str) -> Self {
        Self { host: Some(host.to_owned()), context: None }
    }

    /// Returns the arguments that select the same daemon in another `swarmctl` invocation.
    pub fn to_args(&self) -> Vec<String> {
        let host = self.host.as_ref().map(|host| format!("--host={host}"));
        let context = self.context.as_ref().map(|context| format!("--context={context}"));
        host.into_iter().chain(context).collect()
    }

    /// Resolves the selection to daemon endpoints and TLS files.
    pub fn resolve(&self) -> Result<Endpoints> {
        let lookup_env = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        // Without a home directory, e.g. in a system service, only the default context exists.
        let current = || {
            ContextStore::open()
                .map_or(Ok(DEFAULT_CONTEXT.into()), |contexts| contexts.saved_name())
        };
        match self.select(lookup_env, current)? {
            Selection::Host(host) => {
                let endpoint: Endpoint = host.parse()?;
                let dir = lookup_env("SWARM_CERT_PATH").or_else(|| lookup_env("DOCKER_CERT_PATH"));
                let tls_files = match (&endpoint, dir) {
                    (Endpoint::Tcp { .. }, Some(dir)) => Some(read_client_files(Path::new(&dir))?),
                    _ => None,
                };
                Ok(Endpoints { endpoints: vec![endpoint], tls_files })
            }
            Selection::Context(name) if name == DEFAULT_CONTEXT => Ok(Endpoints {
                endpoints: vec![Endpoint::Unix(PathBuf::from(DEFAULT_SOCKET))],
                tls_files: None,
            }),
            Selection::Context(name) => context_endpoints(&name),
        }
    }

    /// Returns the socket path of the selected daemon. Fails if the daemon is not local.
    pub fn local_socket(&self) -> Result<PathBuf> {
        match self.resolve()?.endpoints.as_slice() {
            [Endpoint::Unix(path)] => Ok(path.clone()),
            _ => bail!("this command requires a local daemon: specify it as unix:///PATH"),
        }
    }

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
        // Ignore a Unix socket in DOCKER_HOST: it is either dockerd or this cluster's Docker API socket, not the control socket.
        let is_remote = |host: &String| host.starts_with("tcp://") || host.starts_with("ssh://");
        let docker_host = lookup_env("DOCKER_HOST").filter(is_remote);
        Ok(match docker_host.filter(|_| current == DEFAULT_CONTEXT) {
            Some(host) => Selection::Host(host),
            None => Selection::Context(current),
        })
    }
}

fn context_endpoints(name: &str) -> Result<Endpoints> {
    let context = ContextStore::open()?.get(name)?;
    let endpoints = context.hosts.iter().map(|host| host.parse());
    let endpoints = endpoints.collect::<Result<Vec<Endpoint>>>();
    let endpoints = endpoints.with_context(|| format!("context {name}"))?;
    if endpoints.is_empty() {
        bail!("context {name} has no hosts: remove it, then create or import it again");
    }
    let files = context.tls_files.as_ref().map(parse_client_files).transpose();
    Ok(Endpoints { endpoints, tls_files: files.with_context(|| format!("context {name}"))? })
}

fn read_client_files(dir: &Path) -> Result<ClientCredentials> {
    let files = TlsFiles::read(dir)?;
    parse_client_files(&files).with_context(|| format!("invalid TLS files in {}", dir.display()))
}

fn parse_client_files(files: &TlsFiles) -> Result<ClientCredentials> {
    Ok(ClientCredentials::from_pem(&files.ca, &files.certificate, &files.key)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(flags: DaemonTarget, variables: &[(&str, &str)], current: &str) -> Selection {
        let lookup_env = |name: &str| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        };
        flags.select(lookup_env, || Ok(current.to_owned())).unwrap()
    }

    #[test]
    fn flags_take_precedence_over_environment_and_context() {
        let none = DaemonTarget::default;
        let host = |host: &str| Selection::Host(host.to_owned());
        let context = |name: &str| Selection::Context(name.to_owned());
        let all = [("SWARM_CONTEXT", "b"), ("SWARM_HOST", "tcp://b"), ("DOCKER_HOST", "tcp://c")];
        assert_eq!(select(DaemonTarget::from_host("tcp://a"), &all, "z"), host("tcp://a"));
        let flag = DaemonTarget { context: Some("a".into()), ..none() };
        assert_eq!(select(flag, &all, "z"), context("a"));
        assert_eq!(select(none(), &all, "z"), context("b"));
        assert_eq!(select(none(), &all[1..], "z"), host("tcp://b"));
        assert_eq!(select(none(), &all[2..], "z"), context("z"));
        assert_eq!(select(none(), &all[2..], DEFAULT_CONTEXT), host("tcp://c"));
        let docker_host = [("DOCKER_HOST", "unix:///run/docker.sock")];
        assert_eq!(select(none(), &docker_host, DEFAULT_CONTEXT), context(DEFAULT_CONTEXT));
    }
}
