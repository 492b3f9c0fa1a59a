//! `swarmctl stack deploy`: converts Compose files to a stack spec, which the managers apply in one transaction.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::{ApplyStackRequest, StackSpec};
use swarm_client::stack::StackChange;

use super::change::ChangeFlags;
use super::images::{ResolveImage, pin_images};
use super::{build, process_environment, read_sources, report_warnings, validate_name};
use crate::client::Client;
use crate::commands::service::image::{image_mut, warn_unpinned};
use crate::registry_auth;

/// Options for `stack deploy`.
#[derive(Args, Debug)]
pub struct DeployFlags {
    /// Compose file ("-" for STDIN; later files are merged over earlier ones)
    #[arg(short, long, value_name = "FILE|-", required_unless_present = "second")]
    compose_file: Vec<String>,
    /// Remove the stack's services that the Compose files do not define
    #[arg(long)]
    prune: bool,
    /// When to look up image digests and platforms in the registry
    #[arg(long, value_enum, default_value = "always", value_name = "POLICY")]
    resolve_image: ResolveImage,
    /// Do not build images before deploying
    #[arg(long)]
    no_build: bool,
    /// Treat the Compose files as untrusted: deny access to other local files and the environment
    #[arg(long)]
    isolated: bool,
    #[command(flatten)]
    change: ChangeFlags,
    /// Treat warnings, such as ignored keys, as errors
    #[arg(long)]
    strict: bool,
    /// Pass your registry credentials to the nodes for image pulls (see 'swarmctl login')
    #[arg(long)]
    with_registry_auth: bool,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
    /// Captures a file name passed without `-c`, for a more helpful error.
    #[arg(hide = true)]
    second: Option<String>,
}

impl DeployFlags {
    /// Deploys the stack.
    pub async fn run(self, client: &Client) -> Result<()> {
        if let Some(second) = &self.second {
            bail!(
                "expected exactly one stack name; specify Compose files with -c: -c {} {second}",
                self.stack
            );
        }
        validate_name(&self.stack)?;
        let sources = read_sources(&self.compose_file).await?;
        let stack = match self.isolated {
            true => swarm_compose::load_isolated(&sources, &self.stack)?,
            false => swarm_compose::load(&sources, &process_environment(), &self.stack)?,
        };
        report_warnings(&stack.warnings, self.strict)?;
        let mut spec = stack.to_spec();
        let prune = self.prune;
        let deploy = |spec: StackSpec| {
            StackChange::Deploy(ApplyStackRequest { spec: Some(spec), prune, ..Default::default() })
        };
        let has_builds = stack.services.iter().any(|service| service.build.is_some());
        if has_builds && !self.no_build && !self.change.dry_run {
            // Builds are slow, so report an invalid stack first.
            deploy(spec.clone()).validate(client).await.map_err(|e| client.convert_error(e))?;
            build::build_images(client, &stack, &mut spec.services, self.change.quiet).await?;
        }
        let unresolved = pin_images(client, &mut spec, self.resolve_image).await?;
        unresolved.iter().for_each(|image| warn_unpinned(image));
        if self.with_registry_auth {
            for service in &mut spec.services {
                let image = image_mut(service.spec.get_or_insert_default());
                service.registry_auth = registry_auth::auth_for(image).await?;
            }
        }
        self.change.run(client, deploy(spec)).await
    }
}
