//! Flags for the service that runs the cluster registry or a cache.

use anyhow::Result;
use clap::Args;
use swarm_api::ServiceSpec;
use swarm_client::rollout::WaitTarget;
use swarm_rpc::RegistryServiceOptions;

use crate::client::Client;
use crate::commands::service;
use crate::view::progress::{self, TimeoutFlag};

/// Default placement constraint. The registry runs on a manager because the node that hosts it can
/// replace any stored image.
const DEFAULT_CONSTRAINT: &str = "node.role==manager";
/// Placeholder for the mount target, which the managers set.
const MOUNT_TARGET: &str = "/storage";

// Options shared by `registry create` and `registry cache create`.
#[derive(Args, Debug)]
pub struct ServiceFlags {
    /// Image storage: a volume name, a directory shared by all nodes (e.g., /mnt/shared), or a
    /// mount specification as in 'service create --mount' (default: a node-local volume with the
    /// name of the service)
    #[arg(long, value_name = "VOLUME")]
    pub volume: Option<String>,
    /// Registry image (default: built locally from the Debian package)
    #[arg(long, value_name = "IMAGE")]
    pub image: Option<String>,
    /// Placement constraints (the node that runs the registry can modify any stored image)
    #[arg(long, value_name = "CONSTRAINT", default_value = DEFAULT_CONSTRAINT)]
    constraint: Vec<String>,
    #[command(flatten)]
    timeout: TimeoutFlag,
}

impl ServiceFlags {
    /// Returns the options for one task of `image`, which is pinned to its digest.
    pub async fn to_options(
        &self,
        client: &Client,
        image: &str,
        port: u16,
    ) -> Result<RegistryServiceOptions> {
        let mut spec = self.parse(image)?;
        service::image::pin(client, &mut spec).await?;

        let task = spec.task.unwrap_or_default();
        let mut container = task.container.unwrap_or_default();
        Ok(RegistryServiceOptions {
            image: container.image,
            platforms: task.placement.unwrap_or_default().platforms,
            replicas: 1,
            storage: container.mounts.pop(),
            constraints: self.constraint.clone(),
            port: port.into(),
        })
    }

    /// Waits until the tasks of the service are running.
    pub async fn wait(&self, client: &Client, service_id: &str, name: &str) -> Result<()> {
        let targets = vec![WaitTarget::converge(service_id, name)];
        progress::wait(client, targets, self.timeout.to_wait_options(false).confirm_by_name())
            .await?;
        Ok(())
    }

    /// Parses the image and the storage as `service create` does.
    fn parse(&self, image: &str) -> Result<ServiceSpec> {
        let Some(volume) = &self.volume else { return service::spec_from_args(&[image]) };

        let mount = if volume.contains('=') {
            format!("--mount={volume},target={MOUNT_TARGET}")
        } else if volume.starts_with('/') {
            format!("--mount=type=bind,source={volume},target={MOUNT_TARGET}")
        } else {
            format!("--mount=type=volume,source={volume},target={MOUNT_TARGET}")
        };
        service::spec_from_args(&[&mount, image])
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use swarm_api::container::mount::Type;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        flags: ServiceFlags,
    }

    fn storage(args: &[&str]) -> Option<(Type, String)> {
        let cli = TestCli::parse_from(std::iter::once(&"create").chain(args));
        let spec = cli.flags.parse("registry:2").unwrap();
        let mount = spec.task.unwrap().container.unwrap().mounts.pop()?;
        Some((mount.r#type(), mount.source))
    }

    #[test]
    fn volume_flag_accepts_name_path_or_mount() {
        assert_eq!(storage(&[]), None);
        assert_eq!(storage(&["--volume", "own"]), Some((Type::Volume, "own".into())));
        assert_eq!(storage(&["--volume", "/mnt/shared"]), Some((Type::Bind, "/mnt/shared".into())));
        let text = "type=volume,source=nfs,volume-opt=type=nfs,volume-opt=device=:/images,\
                    volume-opt=o=addr=10.0.0.9";
        assert_eq!(storage(&["--volume", text]), Some((Type::Volume, "nfs".into())));
    }
}
