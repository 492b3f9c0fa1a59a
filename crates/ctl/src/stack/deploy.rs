//! `swarmctl stack deploy`: creates, updates or keeps the objects in the compose files, and waits for the services.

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
    build, environment, gc, read_sources, report_warnings, requests, rotate, validate,
    validate_name,
};
use crate::client::{Client, call};
use crate::dry_run;
use crate::progress::{self, TimeoutFlag, WaitTarget};
use crate::service::image::{self, PinnedImage, image_mut};
use crate::service::print_warnings;
use crate::{labels, output, registry_auth};

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
enum ResolveImage {
    /// At every deploy
    Always,
    /// When the file names another image than before
    Changed,
    /// Not at all
    Never,
}

/// Flags of `stack deploy`.
#[derive(Args, Debug)]
pub struct DeployFlags {
    /// Compose file; "-" is stdin; repeatable, later ones add to earlier ones
    #[arg(short, long, value_name = "FILE|-", required_unless_present = "second")]
    compose_file: Vec<String>,
    /// Remove services of the stack that the files do not have
    #[arg(long)]
    prune: bool,
    /// When to look up the digest of an image
    #[arg(long, value_enum, default_value = "always")]
    resolve_image: ResolveImage,
    /// Change nothing: show where tasks would go, or why they would not run
    #[arg(long)]
    dry_run: bool,
    /// Build nothing: use the images as they are
    #[arg(long)]
    no_build: bool,
    /// Treat the files as untrusted: they cannot read other local files or the environment
    #[arg(long)]
    isolated: bool,
    /// Do not wait until the services run
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    detach: Option<bool>,
    #[command(flatten)]
    timeout: TimeoutFlag,
    /// Refuse the files if there is anything to warn of, such as a key without effect
    #[arg(long)]
    strict: bool,
    /// Wait without showing progress
    #[arg(short, long)]
    quiet: bool,
    /// Give the logins at the images' registries ('swarmctl login') to the nodes that run the services
    #[arg(long)]
    with_registry_auth: bool,
    /// Stack
    #[arg(value_name = "STACK")]
    stack: String,
    /// Catches a file name that is given without `-c`.
    #[arg(hide = true)]
    second: Option<String>,
}

impl DeployFlags {
    /// Deploys the stack.
    pub async fn run(self, client: &Client) -> Result<()> {
        if let Some(second) = &self.second {
            bail!("one stack is wanted, and its files after -c: -c {} {second}", self.stack);
        }
        validate_name(&self.stack)?;
        let sources = read_sources(&self.compose_file).await?;
        let mut stack = match self.isolated {
            true => swarm_compose::load_isolated(&sources, &self.stack)?,
            false => swarm_compose::load(&sources, &environment(), &self.stack)?,
        };
        report_warnings(&stack.warnings, self.strict)?;
        let existing = fetch_existing(client).await?;
        let versions = gc::versions(&stack, &existing);
        rotate::rotate_configs(&mut stack, &existing);
        rotate::rotate_secrets(client, &mut stack, &existing).await?;
        let plan = plan::build(&stack, &existing, self.prune)?;
        let mut specs: Vec<ServiceSpec> = stack.services.iter().map(|s| s.spec.clone()).collect();
        for batch in requests::data_batches(&plan) {
            validate::check(client, &stack, batch).await?;
        }
        let mut unchanged = BTreeSet::new();
        validate::check(client, &stack, requests::full_batch(&plan, &specs, &existing, &unchanged))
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
            return dry_run::show(client, batch).await;
        }
        apply_resources(client, &plan).await?;
        let services = DesiredServices { specs, existing: &existing, unchanged };
        let targets = self.apply_services(client, &plan, services).await?;
        gc::remove(client, &stack, versions).await;
        if self.detach.unwrap_or(false) || targets.is_empty() {
            return Ok(());
        }
        progress::wait(client, targets, self.timeout.options(self.quiet)).await
    }

    /// Removes, creates and changes services in one transaction, because they may exchange names and ports.
    async fn apply_services(
        &self,
        client: &Client,
        plan: &Plan<'_>,
        services: DesiredServices<'_>,
    ) -> Result<Vec<WaitTarget>> {
        let mut request = BatchUpdateServicesRequest::default();
        let mut targets = Vec::new();
        for service in &plan.prune {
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
                        targets.push(WaitTarget::running(&stored.id, &name));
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

/// The wanted services of a stack.
struct DesiredServices<'a> {
    specs: Vec<ServiceSpec>,
    /// The objects in the cluster before the deployment.
    existing: &'a ExistingObjects,
    /// Ids of the services that need no change.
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

async fn apply_resources(client: &Client, plan: &Plan<'_>) -> Result<()> {
    for (secret, stored) in &plan.existing_secrets {
        call!(client, update_secret, requests::update_secret(secret, stored))?;
    }
    for network in &plan.networks {
        output::line(format_args!("Creating network {}", network.name))?;
        let response = call!(client, create_network, requests::create_network(network))?;
        response
            .warnings
            .iter()
            .for_each(|text| output::diagnostic(format_args!("warning: {text}")));
    }
    for secret in &plan.secrets {
        output::line(format_args!("Creating secret {}", secret.name))?;
        call!(client, create_secret, requests::create_secret(secret))?;
    }
    for config in &plan.configs {
        output::line(format_args!("Creating config {}", config.name))?;
        call!(client, create_config, requests::create_config(config))?;
    }
    for (config, stored) in &plan.existing_configs {
        output::line(format_args!(
            "Updating labels of config {} ({})",
            config.name,
            labels::join(config.spec.annotations.as_ref().map(|a| &a.labels))
        ))?;
        call!(client, update_config, requests::update_config(config, stored))?;
    }
    Ok(())
}

/// Digests of the stack's images.
struct ImageResolver<'a> {
    client: &'a Client,
    mode: ResolveImage,
    /// Digests that were looked up, by name.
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

    /// Pins the image. `before` is the service's present digest if its file still names the same image: it stays if the
    /// registry cannot be reached, or if this client is not allowed to select the image.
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

/// The stored image of the service, if the file names the same one as when it was stored.
fn unchanged_image(spec: &ServiceSpec, existing: &ExistingObjects) -> Option<PinnedImage> {
    let desired = spec.annotations.as_ref()?;
    let stored = existing.services.iter().find(|s| s.spec_name() == desired.name)?;
    let same = stored.labels()?.get(IMAGE_LABEL)? == desired.labels.get(IMAGE_LABEL)?;
    same.then(|| PinnedImage::from_spec(stored.spec.as_ref()?)).flatten()
}
