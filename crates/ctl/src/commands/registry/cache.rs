//! `swarmctl registry cache`: manages the pull-through caches that all nodes use.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use swarm_api::{RegistryCache, ServiceCounts};
use swarm_rpc::{
    CreateRegistryCacheRequest, GetClusterRequest, GetServiceRequest, RemoveRegistryCacheRequest,
};

use super::build_image::build_image;
use super::service_flags::ServiceFlags;
use crate::client::{Client, call};
use crate::commands::service;
use crate::error::is_not_found;
use crate::input::accept::AcceptFlag;
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use crate::registry_auth::parse_host;

/// Port of the first cache. Further caches get the following ports.
const FIRST_PORT: u16 = 5001;
const COLUMNS: &[Column] = &[
    ("REGISTRY", "Registry"),
    ("URL", "URL"),
    ("PORT", "Port"),
    ("SERVICE", "Service"),
    ("REPLICAS", "Replicas"),
];

/// Subcommands of `swarmctl registry cache`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum CacheCommand {
    /// Create a cache through which all nodes pull the public images of a registry
    Create(Box<CreateFlags>),
    /// List caches
    #[command(alias = "list")]
    Ls(ListFlags),
    /// Remove a cache, keeping its volume
    #[command(alias = "remove")]
    Rm {
        /// Registry whose cache to remove
        registry: String,
    },
}

impl CacheCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Ls(flags) => list(client, &flags).await,
            Self::Rm { registry } => {
                let request = RemoveRegistryCacheRequest { upstream: parse_host(&registry)? };
                call!(client, remove_registry_cache, request)?;
                Ok(output::line(registry)?)
            }
        }
    }
}

#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Registry to cache, as written in image names
    #[arg(default_value = "docker.io")]
    registry: String,
    /// URL from which the cache pulls (default: the HTTPS endpoint of the registry)
    #[arg(long)]
    url: Option<String>,
    /// CA certificates in PEM format with which the cache verifies the registry
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Port to publish on all nodes (default: the first port from 5001 that no other cache has)
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    accept: AcceptFlag,
}

impl CreateFlags {
    async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);

        let upstream = parse_host(&self.registry)?;
        let url = match self.url {
            Some(url) => url,
            None if self.registry.starts_with("http://") => format!("http://{upstream}"),
            None => String::new(),
        };
        let upstream_ca_pem = match &self.ca_file {
            Some(path) => crate::input::read_text_file(path)
                .with_context(|| format!("failed to read {}", path.display()))?,
            None => String::new(),
        };

        let caches = caches(client).await?;
        let port = self.port.unwrap_or_else(|| first_free_port(&caches));

        // An existing image may have no CA certificates, or outdated ones.
        let image = match &self.service.image {
            Some(image) => image.as_str(),
            None => build_image(client).await?,
        };

        let request = CreateRegistryCacheRequest {
            options: Some(self.service.to_options(client, image, port).await?),
            upstream: upstream.clone(),
            url,
            upstream_ca_pem,
        };
        let service_id = call!(client, create_registry_cache, request)?.service_id;

        let created = service::find(client, &service_id).await?;
        let name = created.spec_name();
        self.service.wait(client, &service_id, name).await.with_context(|| {
            format!(
                "the cache did not start, which requires a connection to {upstream}: see 'swarmctl \
                 service logs {name}', or run 'swarmctl registry cache rm {upstream}'"
            )
        })?;
        Ok(output::line(upstream)?)
    }
}

fn first_free_port(caches: &[RegistryCache]) -> u16 {
    (FIRST_PORT..=u16::MAX)
        .find(|port| caches.iter().all(|cache| cache.port != u32::from(*port)))
        .unwrap_or(FIRST_PORT)
}

async fn caches(client: &Client) -> Result<Vec<RegistryCache>> {
    let cluster = call!(client, get_cluster, GetClusterRequest {})?.cluster;
    Ok(cluster.unwrap_or_default().registry_caches)
}

async fn list(client: &Client, flags: &ListFlags) -> Result<()> {
    let mut rows = Vec::new();
    for cache in caches(client).await? {
        let request = GetServiceRequest { service: cache.service.clone() };
        let counts = match call!(client, get_service, request) {
            Ok(response) => response.counts.unwrap_or_default(),
            // The managers have not restored a removed service yet.
            Err(error) if is_not_found(&error) => ServiceCounts::default(),
            Err(error) => return Err(error),
        };

        rows.push(
            Record::new()
                .set("Registry", &cache.upstream)
                .set("URL", &cache.url)
                .set("Port", cache.port)
                .set("Service", &cache.service)
                .set("Replicas", format!("{}/{}", counts.running, counts.desired)),
        );
    }
    Listing { columns: COLUMNS, rows, quiet_field: "Registry" }.print(flags)
}
