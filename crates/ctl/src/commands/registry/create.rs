//! `swarmctl registry create`: asks the managers to run the registry, and waits until it responds.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use swarm_api::RegistryAuth;
use swarm_rpc::{CheckRegistryAuthRequest, CreateRegistryRequest, RegistryServiceOptions};
use tokio::time::{Instant, sleep};

use super::build_image::{IMAGE, build_image};
use super::service_flags::ServiceFlags;
use crate::client::{Client, call, into_local_response};
use crate::commands::service::image::resolve_local;
use crate::input::accept::AcceptFlag;
use crate::output;
use crate::registry_auth::cluster::{REGISTRY_SERVICE, cluster_registry};

const DEFAULT_PORT: u16 = 5000;
/// Maximum time for the registry to respond after its tasks have started.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Number of tasks (more than one requires a volume shared by all nodes)
    #[arg(long, value_name = "N", default_value_t = 1)]
    replicas: u64,
    /// Port to publish on all nodes
    #[arg(long, default_value_t = DEFAULT_PORT)]
    port: u16,
    /// Additional hostname that clients outside the cluster use to reach the registry
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    accept: AcceptFlag,
}

impl CreateFlags {
    /// Creates the registry, waits until it responds, and prints its address.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);

        // Fail before the image is built.
        ensure!(
            self.replicas <= 1 || self.service.volume.is_some(),
            "--replicas requires shared storage: use --volume to specify a volume shared by all \
             nodes"
        );

        let image = match &self.service.image {
            Some(image) => image.as_str(),
            None if resolve_local(client, IMAGE).await.is_some() => IMAGE,
            None => build_image(client).await?,
        };

        let options = self.service.to_options(client, image, self.port).await?;
        let options = Some(RegistryServiceOptions { replicas: self.replicas, ..options });
        let request = CreateRegistryRequest { options, names: self.host };
        let service_id = call!(client, create_registry, request)?.service_id;
        self.service.wait(client, &service_id, REGISTRY_SERVICE).await?;

        let auth = cluster_registry(client).await?.auth.unwrap_or_default();
        wait_until_ready(client, &auth).await?;
        Ok(output::line(format_args!(
            "The registry is available as {} on every node.",
            auth.registry
        ))?)
    }
}

/// Polls the registry until it accepts `auth`. The first attempts may fail because the registry's
/// certificate and credentials are still propagating to the nodes.
async fn wait_until_ready(client: &Client, auth: &RegistryAuth) -> Result<()> {
    let started = Instant::now();
    loop {
        let request = CheckRegistryAuthRequest { auth: Some(auth.clone()) };
        match into_local_response(client.images().check_registry_auth(request).await) {
            Ok(_) => return Ok(()),
            Err(error) if started.elapsed() >= STARTUP_TIMEOUT => {
                return Err(error)
                    .context("registry tasks are running but are not reachable from this node");
            }
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}
