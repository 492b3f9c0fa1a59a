//! `swarmctl client create`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use swarm_api::time::to_proto;
use swarm_api::{CreateApiClientRequest, ListNodesRequest, Node, NodeRole, RemoveApiClientRequest};
use swarm_ca::new_csr;

use super::Role;
use crate::client::{Client, ask};
use crate::context::format::{Context, Files};
use crate::draft::{Draft, save};
use crate::endpoint::{Endpoint, PORT};
use crate::output;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Flags of `client create`.
#[derive(Args, Debug)]
pub struct CreateFlags {
    /// What the client may do
    #[arg(long, value_enum)]
    role: Role,
    /// Stack that an operator is for; repeatable (default: all)
    #[arg(long, value_name = "STACK")]
    stack: Vec<String>,
    /// Additional repository that an operator may run, as NAME or PREFIX*; repeatable
    #[arg(long, value_name = "PATTERN")]
    image: Vec<String>,
    /// How long its certificate lasts, such as 30d or 12h
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = life)]
    expires: Duration,
    /// How the client reaches the cluster, as tcp://HOST[:PORT]; repeatable (default: the addresses of the managers)
    #[arg(long, value_name = "HOST")]
    endpoint: Vec<Endpoint>,
    /// Write ca.pem, cert.pem and key.pem into this new folder, instead of one file for 'context import'
    #[arg(short, long, value_name = "FOLDER")]
    output: Option<PathBuf>,
    /// Name
    #[arg(value_name = "CLIENT")]
    name: String,
}

/// A duration that may be given in days.
fn life(text: &str) -> Result<Duration, String> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u32>().ok());
    match days.and_then(|days| DAY.checked_mul(days)) {
        Some(life) => Ok(life),
        None => swarm_api::duration::parse(text).map_err(|error| format!("{error}, or 30d")),
    }
}

impl CreateFlags {
    /// Makes a key here, has a manager certify it, and shows the client's id.
    pub async fn run(self, client: &Client) -> Result<()> {
        swarm_api::name::file(&self.name)?;
        let place = Place::begin(&self)?;
        let (hosts, are_served) = match self.endpoint.as_slice() {
            [] => hosts(client).await?,
            named => (named.iter().map(Endpoint::to_string).collect(), true),
        };
        let (key, csr_der) = new_csr()?;
        let request = CreateApiClientRequest {
            name: self.name.clone(),
            role: swarm_api::ClientRole::from(self.role).into(),
            life: Some(to_proto(self.expires)),
            csr_der,
            stacks: self.stack,
            images: self.image,
        };
        let made = ask!(client, create_api_client, request)?;
        let files =
            Files { ca: made.root_ca_pem, certificate: made.certificate_pem, key: key.to_string() };
        match place.fill(&self.name, hosts, files) {
            Ok(hint) => {
                output::line(made.client.unwrap_or_default().id)?;
                output::note(hint);
                if !are_served {
                    output::note(format_args!(
                        "No manager serves clients yet: start swarmd there with --docker-api-tcp \
                         0.0.0.0:{PORT}"
                    ));
                }
                Ok(())
            }
            Err(error) => {
                // Nobody has its files, so there must be no such client.
                let request = RemoveApiClientRequest { client: self.name.clone() };
                ask!(client, remove_api_client, request)?;
                Err(error)
            }
        }
    }
}

/// Where managers serve clients, and true. If none does, where they would, and false.
async fn hosts(client: &Client) -> Result<(Vec<String>, bool)> {
    let mut managers = ask!(client, list_nodes, ListNodesRequest::default())?.nodes;
    managers.retain(|node| node.role() == NodeRole::Manager);
    let told = managers.iter().filter_map(|node| node.description.as_ref());
    let served: Vec<String> =
        told.flat_map(|told| &told.client_addrs).map(|addr| tcp(addr)).collect();
    if !served.is_empty() {
        return Ok((served, true));
    }
    let host = |node: &Node| {
        let addr = node.description.as_ref()?.listen_addr.clone();
        Some(tcp(&format!("{}:{PORT}", addr.rsplit_once(':')?.0)))
    };
    Ok((managers.iter().filter_map(host).collect(), false))
}

fn tcp(addr: &str) -> String {
    format!("tcp://{addr}")
}

/// What the client is handed over as. It is begun first: nobody is asked to certify a key that cannot be kept.
enum Place {
    File(PathBuf),
    Folder(PathBuf, Draft),
}

impl Place {
    fn begin(flags: &CreateFlags) -> Result<Self> {
        if let Some(folder) = &flags.output {
            return Ok(Self::Folder(folder.clone(), Draft::begin(folder)?));
        }
        let file = PathBuf::from(format!("{}.dockercontext", flags.name));
        if file.exists() {
            bail!("{} exists: remove it, or name a folder with --output", file.display());
        }
        Ok(Self::File(file))
    }

    /// Writes all of it, and says how to use it.
    fn fill(self, name: &str, hosts: Vec<String>, files: Files) -> Result<String> {
        let host = hosts.first().cloned().unwrap_or_default();
        match self {
            Self::File(path) => {
                let description = format!("Client {name}");
                let context = Context { name: name.into(), description, hosts, files: Some(files) };
                save(&path, &context.archive()?)?;
                Ok(format!(
                    "Whoever gets {0} is this client. To use it there:\n\n    swarmctl context \
                     import {name} {0} && swarmctl context use {name}\n",
                    path.display()
                ))
            }
            Self::Folder(folder, draft) => {
                files.each().iter().try_for_each(|(name, text)| draft.write(name, text))?;
                draft.finish()?;
                hint(&folder, &host)
            }
        }
    }
}

fn hint(folder: &Path, host: &str) -> Result<String> {
    let folder = folder.canonicalize().with_context(|| format!("find {}", folder.display()))?;
    Ok(format!(
        "Its files are in {0}. To use them:\n\n    export DOCKER_HOST={host} DOCKER_TLS_VERIFY=1 \
         DOCKER_CERT_PATH={0}\n",
        folder.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_life_may_be_given_in_days() {
        assert_eq!(life("30d"), Ok(DAY * 30));
        assert_eq!(life("90m"), Ok(Duration::from_secs(5400)));
        for bad in ["d", "-1d", "30", "1.5d", "99999999999d"] {
            assert!(life(bad).is_err(), "{bad}");
        }
    }
}
