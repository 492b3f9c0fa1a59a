//! `swarmctl client create`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use swarm_api::text::duration::parse_with_days;
use swarm_api::time::to_proto;
use swarm_ca::new_csr;
use swarm_client::config::context::{Context, TlsFiles};
use swarm_client::config::private_file::{StagingDir, write_private_file};
use swarm_client::endpoint::{Endpoint, manager_endpoints};
use swarm_rpc::{CreateApiClientRequest, ListNodesRequest, RemoveApiClientRequest};

use super::Role;
use crate::client::{Client, call};
use crate::commands::cluster::get_cluster;
use crate::output;

#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Role of the client
    #[arg(long, value_enum)]
    role: Role,
    /// Stack that an operator manages (repeatable; required for operators)
    #[arg(long, value_name = "STACK")]
    stack: Vec<String>,
    /// Add a permission to the policy of each stack, such as builds, port=8080,
    /// domain=shop.example.com or secret=NAME (repeatable)
    #[arg(long, value_name = "PERMISSION", value_delimiter = ',')]
    allow: Vec<String>,
    /// Validity period of the certificate (e.g., 30d, 12h)
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = parse_with_days)]
    expires: Duration,
    /// Cluster endpoint for the client (format: tcp://HOST[:PORT]; repeatable; default: the manager
    /// addresses)
    #[arg(long, value_name = "URL")]
    endpoint: Vec<Endpoint>,
    /// Write ca.pem, cert.pem and key.pem to a new directory instead of an archive for 'context
    /// import'
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Client name
    #[arg(value_name = "CLIENT")]
    name: String,
}

impl CreateFlags {
    /// Generates a key locally, requests a certificate from a manager and prints the client ID.
    pub async fn run(self, client: &Client) -> Result<()> {
        swarm_api::name::validate_secret_or_config(&self.name)?;
        let destination = Destination::prepare(&self)?;

        let (hosts, is_listening) = match self.endpoint.as_slice() {
            [] => {
                let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
                manager_endpoints(&nodes, &get_cluster(client).await?.remote_access())
            }
            endpoints => (endpoints.iter().map(Endpoint::to_string).collect(), true),
        };

        let (key, csr_der) = new_csr()?;
        let request = CreateApiClientRequest {
            name: self.name.clone(),
            role: swarm_api::ClientRole::from(self.role).into(),
            validity: Some(to_proto(self.expires)),
            csr_der,
            stacks: self.stack,
            allow: self.allow,
        };
        let response = call!(client, create_api_client, request)?;

        let files = TlsFiles {
            ca: response.root_ca_pem,
            certificate: response.certificate_pem,
            key: key.to_string(),
        };
        let hint = match destination.write(&self.name, hosts, files) {
            Ok(hint) => hint,
            Err(error) => {
                // The credentials could not be saved, so remove the client that was just created.
                let request = RemoveApiClientRequest { client: self.name.clone() };
                call!(client, remove_api_client, request)?;
                return Err(error);
            }
        };

        output::line(response.client.unwrap_or_default().id)?;
        output::diagnostic(hint);
        for note in response.notes {
            output::diagnostic(note);
        }
        if !is_listening {
            output::diagnostic(
                "No manager accepts remote clients yet. Run 'swarmctl cluster update --remote-api on'.",
            );
        }
        Ok(())
    }
}

/// Output location for the credentials. Prepared first, so that no certificate is issued for a key
/// that cannot be saved.
enum Destination {
    ContextArchive(PathBuf),
    CertDir(PathBuf, StagingDir),
}

impl Destination {
    fn prepare(flags: &CreateFlags) -> Result<Self> {
        if let Some(dir) = &flags.output {
            return Ok(Self::CertDir(dir.clone(), StagingDir::new(dir)?));
        }

        let file = PathBuf::from(format!("{}.dockercontext", flags.name));
        if file.exists() {
            bail!(
                "{} already exists: remove it or specify a directory with --output",
                file.display()
            );
        }
        Ok(Self::ContextArchive(file))
    }

    /// Writes the credentials and returns usage instructions.
    fn write(self, name: &str, hosts: Vec<String>, files: TlsFiles) -> Result<String> {
        let host = hosts.first().cloned().unwrap_or_default();
        match self {
            Self::ContextArchive(path) => {
                let description = format!("Client {name}");
                let context =
                    Context { name: name.into(), description, hosts, tls_files: Some(files) };
                write_private_file(&path, &context.to_archive()?)?;

                Ok(format!(
                    "{0} contains the client's credentials; keep it private. To use it, \
                     run:\n\n    swarmctl context import {name} {0} && swarmctl context use \
                     {name}\n",
                    path.display()
                ))
            }
            Self::CertDir(dir, staging) => {
                for (name, text) in files.entries() {
                    staging.write(name, text)?;
                }
                staging.finish()?;
                env_hint(&dir, &host)
            }
        }
    }
}

fn env_hint(dir: &Path, host: &str) -> Result<String> {
    let dir = dir.canonicalize().with_context(|| format!("failed to resolve {}", dir.display()))?;
    Ok(format!(
        "Credentials written to {0}. To use them, run:\n\n    export DOCKER_HOST={host} \
         DOCKER_TLS_VERIFY=1 \
         DOCKER_CERT_PATH={0}\n",
        dir.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_validity_in_days() {
        assert_eq!(parse_with_days("30d"), Ok(Duration::from_secs(30 * 24 * 3600)));
        assert_eq!(parse_with_days("90m"), Ok(Duration::from_secs(5400)));
        for bad in ["d", "-1d", "30", "1.5d", "99999999999d"] {
            assert!(parse_with_days(bad).is_err(), "{bad}");
        }
    }
}
