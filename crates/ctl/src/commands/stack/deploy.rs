//! `swarmctl stack deploy`: creates or updates the objects defined in the Compose files and waits for the services to converge.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use swarm_api::object::Stored;
use swarm_api::{
    BatchUpdateServicesRequest, CreateServiceRequest, ListConfigsRequest, ListNetworksRequest,
    ListSecretsRequest, ListServicesRequest, ServiceSpec, UpdateServiceRequest,
};
use swarm_compose::IMAGE_LABEL;

use super::plan::{self, ExistingObjects, Plan};
use super::{
    build, gc, process_environment, read_sources, report_warnings, requests, rotate, validate,
    validate_name,
};
use crate::client::{Client, call};
use crate::commands::service::image::{self, PinnedImage, image_mut};
use crate::commands::service::print_warnings;
use crate::dry_run;
use crate::progress::{self, TimeoutFlag, WaitTarget};
use crate::{labels, output, registry_auth};

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
enum ResolveImage {
    /// Resolve on every deployment
    Always,
    /// Resolve only if the image in the Compose file has changed
    Changed,
    /// Never query the registry
    Never,
}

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
    /// Show task placement and scheduling errors without applying any changes
    #[arg(long)]
    dry_run: bool,
    /// Do not build images before deploying
    #[arg(long)]
    no_build: bool,
    /// Treat the Compose files as untrusted: deny access to other local files and the environment
    #[arg(long)]
    isolated: bool,
    /// Return without waiting for the tasks to converge
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    detach: Option<bool>,
    #[command(flatten)]
    timeout: TimeoutFlag,
    /// Treat warnings, such as ignored keys, as errors
    #[arg(long)]
    strict: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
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
        let mut stack = match self.isolated {
            true => swarm_compose::load_isolated(&sources, &self.stack)?,
            false => swarm_compose::load(&sources, &process_environment(), &self.stack)?,
        };
        report_warnings(&stack.warnings, self.strict)?;
        let existing = fetch_existing(client).await?;
        let old_versions = gc::existing_versions(&stack, &existing);
        rotate::rotate_configs(&mut stack, &existing);
        rotate::rotate_secrets(client, &mut stack, &existing).await?;
        let plan = plan::build(&stack, &existing, self.prune)?;
        let mut specs: Vec<ServiceSpec> = stack.services.iter().map(|s| s.spec.clone()).collect();
        for batch in requests::data_batches(&plan) {
            validate::validate_batch(client, &stack, batch).await?;
        }
        let mut unchanged = BTreeSet::new();
        validate::validate_batch(
            client,
            &stack,
            requests::full_batch(&plan, &specs, &existing, &unchanged),
        )
        .await?;
        if !self.no_build && !self.dry_run {
            build::build_images(client, &stack, &mut specs, self.quiet).await?;
        }
        ImageResolver { client, mode: self.resolve_image, cache: BTreeMap::new() }
            .pin_all(&mut specs, &existing)
            .await?;
        let batch = requests::full_batch(&plan, &specs, &existing, &unchanged);
        unchanged = dry_run::unchanged_services(client, batch).await?;
        if self.dry_run {
            let batch = requests::full_batch(&plan, &specs, &existing, &unchanged);
            return dry_run::simulate_and_print(client, batch).await;
        }
        apply_resources(client, &plan).await?;
        let services = DesiredServices { specs, existing: &existing, unchanged };
        let targets = self.apply_services(client, &plan, services).await?;
        gc::remove_old_versions(client, &stack, old_versions).await;
        if self.detach.unwrap_or(false) || targets.is_empty() {
            return Ok(());
        }
        progress::wait(client, targets, self.timeout.to_wait_options(self.quiet)).await
    }

    /// Removes, creates and updates services in a single transaction, because a name or port that one service releases
    /// may be taken by another.
    async fn apply_services(
        &self,
        client: &Client,
        plan: &Plan<'_>,
        services: DesiredServices<'_>,
    ) -> Result<Vec<WaitTarget>> {
        let mut request = BatchUpdateServicesRequest::default();
        let mut targets = Vec::new();
        for service in &plan.services_to_remove {
            output::line(format_args!("Removing service {}", service.spec_name()))?;
            request.removals.push(requests::remove_service(service));
        }
        for mut spec in services.specs {
            let name = spec.annotations.clone().unwrap_or_default().name;
            let registry_auth = if self.with_registry_auth {
                registry_auth::auth_for(image_mut(&mut spec)).await?
            } else {
                None
            };
            match plan::merge_existing(&mut spec, services.existing) {
                None => {
                    output::line(format_args!("Creating service {name}"))?;
                    let new = requests::create_service(spec);
                    request.creations.push(CreateServiceRequest { registry_auth, ..new });
                }
                Some(stored) if !services.unchanged.contains(&stored.id) => {
                    output::line(format_args!("Updating service {name} (id: {})", stored.id))?;
                    let changed = requests::update_service(stored, spec);
                    request.updates.push(UpdateServiceRequest { registry_auth, ..changed });
                }
                Some(stored) => {
                    output::line(format_args!("Service {name} is unchanged"))?;
                    if registry_auth.is_some() {
                        let update = requests::update_service(stored, spec);
                        request.updates.push(UpdateServiceRequest { registry_auth, ..update });
                    } else {
                        targets.push(WaitTarget::already_running(&stored.id, &name));
                    }
                }
            }
        }
        if request != BatchUpdateServicesRequest::default() {
            let response = call!(client, batch_update_services, request)?;
            print_warnings(&response.warnings);
            let changed = response.services.iter();
            targets.extend(
                changed.map(|service| WaitTarget::converge(&service.id, service.spec_name())),
            );
        }
        Ok(targets)
    }
}

/// Desired services of a stack.
struct DesiredServices<'a> {
    specs: Vec<ServiceSpec>,
    /// Cluster objects before the deployment.
    existing: &'a ExistingObjects,
    /// IDs of the services that are already up to date.
    unchanged: BTreeSet<String>,
}

async fn fetch_existing(client: &Client) -> Result<ExistingObjects> {
    Ok(ExistingObjects {
        networks: call!(client, list_networks, ListNetworksRequest::default())?.networks,
        secrets: call!(client, list_secrets, ListSecretsRequest::default())?.secrets,
        configs: call!(client, list_configs, ListConfigsRequest::default())?.configs,
        services: call!(client, list_services, ListServicesRequest::default())?.services,
    })
}

/// Creates or updates the networks, secrets and configs in `plan`.
async fn apply_resources(client: &Client, plan: &Plan<'_>) -> Result<()> {
    for (secret, stored) in &plan.secrets_to_update {
        call!(client, update_secret, requests::update_secret(secret, stored))?;
    }
    for network in &plan.new_networks {
        output::line(format_args!("Creating network {}", network.name))?;
        let response = call!(client, create_network, requests::create_network(network))?;
        response
            .warnings
            .iter()
            .for_each(|text| output::diagnostic(format_args!("warning: {text}")));
    }
    for secret in &plan.new_secrets {
        output::line(format_args!("Creating secret {}", secret.name))?;
        call!(client, create_secret, requests::create_secret(secret))?;
    }
    for config in &plan.new_configs {
        output::line(format_args!("Creating config {}", config.name))?;
        call!(client, create_config, requests::create_config(config))?;
    }
    for (config, stored) in &plan.configs_to_update {
        output::line(format_args!(
            "Updating labels of config {} ({})",
            config.name,
            labels::join(config.spec.annotations.as_ref().map(|a| &a.labels))
        ))?;
        call!(client, update_config, requests::update_config(config, stored))?;
    }
    Ok(())
}

/// Resolves and caches image digests for a deployment.
struct ImageResolver<'a> {
    client: &'a Client,
    mode: ResolveImage,
    /// Resolution results by image name.
    cache: BTreeMap<String, Option<PinnedImage>>,
}

impl ImageResolver<'_> {
    async fn pin_all(
        &mut self,
        specs: &mut [ServiceSpec],
        existing: &ExistingObjects,
    ) -> Result<()> {
        for spec in specs {
            let current = unchanged_image(spec, existing);
            self.pin(spec, current).await?;
        }
        Ok(())
    }

    /// Pins the image of `spec`.
    ///
    /// `current` is the image that the service is already pinned to, if the Compose file still names the same image. It
    /// is used as a fallback if the registry is unreachable or this client is not allowed to use the image.
    async fn pin(&mut self, spec: &mut ServiceSpec, current: Option<PinnedImage>) -> Result<()> {
        let should_resolve = match self.mode {
            ResolveImage::Always => true,
            ResolveImage::Changed => current.is_none(),
            ResolveImage::Never => false,
        };
        let image = image_mut(spec).clone();
        let resolved = if should_resolve { self.resolve(&image).await } else { Ok(None) };
        let resolved = if current.is_some() { resolved.unwrap_or_default() } else { resolved? };
        match resolved.or(current) {
            Some(pinned) => pinned.apply(spec),
            None => {
                if should_resolve {
                    image::warn_unpinned(&image);
                }
                image::add_default_tag(spec);
            }
        }
        Ok(())
    }

    async fn resolve(&mut self, image: &str) -> Result<Option<PinnedImage>> {
        if let Some(cached) = self.cache.get(image) {
            return Ok(cached.clone());
        }
        let resolved = image::resolve(self.client, image).await?;
        self.cache.insert(image.to_owned(), resolved.clone());
        Ok(resolved)
    }
}

/// Returns the service's stored image if the Compose file names the same image as in the last deployment.
fn unchanged_image(spec: &ServiceSpec, existing: &ExistingObjects) -> Option<PinnedImage> {
    let desired = spec.annotations.as_ref()?;
    let stored = existing.services.iter().find(|s| s.spec_name() == desired.name)?;
    let same = stored.labels()?.get(IMAGE_LABEL)? == desired.labels.get(IMAGE_LABEL)?;
    same.then(|| PinnedImage::from_spec(stored.spec.as_ref()?)).flatten()
}
