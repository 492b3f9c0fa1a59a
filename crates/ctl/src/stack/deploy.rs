//! `swarmctl stack deploy`: creates, updates or keeps the objects in the compose files, and waits for the services.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use swarm_api::object::Stored;
use swarm_api::{
    ChangeServicesRequest, CreateServiceRequest, ListConfigsRequest, ListNetworksRequest,
    ListSecretsRequest, ListServicesRequest, ServiceSpec, UpdateServiceRequest,
};
use swarm_compose::IMAGE_LABEL;

use super::plan::{self, Existing, Plan};
use super::{
    build, changes, check_name, environment, obsolete, report_warnings, rotate, sources, validate,
};
use crate::client::{Client, ask};
use crate::dry_run;
use crate::progress::{self, Goal, TimeoutFlag};
use crate::service::image::{self, Pinned, image_of};
use crate::service::say_warnings;
use crate::{labels, output, registry};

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
        check_name(&self.stack)?;
        let sources = sources(&self.compose_file).await?;
        let mut stack = match self.isolated {
            true => swarm_compose::load_isolated(&sources, &self.stack)?,
            false => swarm_compose::load(&sources, &environment(), &self.stack)?,
        };
        report_warnings(&stack.warnings, self.strict)?;
        let existing = existing(client).await?;
        let versions = obsolete::versions(&stack, &existing);
        rotate::configs(&mut stack, &existing);
        rotate::secrets(client, &mut stack, &existing).await?;
        let plan = plan::make(&stack, &existing, self.prune)?;
        let mut specs: Vec<ServiceSpec> = stack.services.iter().map(|s| s.spec.clone()).collect();
        for part in changes::contents(&plan) {
            validate::check(client, &stack, part).await?;
        }
        let mut unchanged = BTreeSet::new();
        validate::check(client, &stack, changes::all(&plan, &specs, &existing, &unchanged)).await?;
        if !self.no_build && !self.dry_run {
            build::images(client, &stack, &mut specs, self.quiet).await?;
        }
        Images { client, mode: self.resolve_image, found: BTreeMap::new() }
            .pin_all(&mut specs, &existing)
            .await?;
        let all = changes::all(&plan, &specs, &existing, &unchanged);
        unchanged = dry_run::unchanged_services(client, all).await?;
        if self.dry_run {
            let all = changes::all(&plan, &specs, &existing, &unchanged);
            return dry_run::show(client, all).await;
        }
        create_parts(client, &plan).await?;
        let services = Services { specs, existing: &existing, unchanged };
        let goals = self.change_services(client, &plan, services).await?;
        obsolete::remove(client, &stack, versions).await;
        if self.detach.unwrap_or(false) || goals.is_empty() {
            return Ok(());
        }
        progress::wait(client, goals, self.timeout.options(self.quiet)).await
    }

    /// Removes, creates and changes services in one transaction, because they may exchange names and ports.
    async fn change_services(
        &self,
        client: &Client,
        plan: &Plan<'_>,
        services: Services<'_>,
    ) -> Result<Vec<Goal>> {
        let mut request = ChangeServicesRequest::default();
        let mut goals = Vec::new();
        for service in &plan.prune {
            output::line(format_args!("Removing service {}", service.spec_name()))?;
            request.removed.push(changes::service_gone(service));
        }
        for mut spec in services.specs {
            let name = spec.annotations.clone().unwrap_or_default().name;
            let registry_auth = if self.with_registry_auth {
                registry::auth_for(image_of(&mut spec)).await?
            } else {
                None
            };
            match plan::service(&mut spec, services.existing) {
                None => {
                    output::line(format_args!("Creating service {name}"))?;
                    let new = changes::service(spec);
                    request.created.push(CreateServiceRequest { registry_auth, ..new });
                }
                Some(stored) if !services.unchanged.contains(&stored.id) => {
                    output::line(format_args!("Updating service {name} (id: {})", stored.id))?;
                    let changed = changes::service_changed(stored, spec);
                    request.updated.push(UpdateServiceRequest { registry_auth, ..changed });
                }
                Some(stored) => {
                    output::line(format_args!("Service {name} is unchanged"))?;
                    if registry_auth.is_some() {
                        let same = changes::service_changed(stored, spec);
                        request.updated.push(UpdateServiceRequest { registry_auth, ..same });
                    } else {
                        goals.push(Goal::be_there(&stored.id, &name));
                    }
                }
            }
        }
        if request != ChangeServicesRequest::default() {
            let answer = ask!(client, change_services, request)?;
            say_warnings(&answer.warnings);
            let changed = answer.services.iter();
            goals.extend(changed.map(|service| Goal::converge(&service.id, service.spec_name())));
        }
        Ok(goals)
    }
}

/// The wanted services of a stack.
struct Services<'a> {
    specs: Vec<ServiceSpec>,
    /// The objects in the cluster before the deployment.
    existing: &'a Existing,
    /// Ids of the services that need no change.
    unchanged: BTreeSet<String>,
}

async fn existing(client: &Client) -> Result<Existing> {
    Ok(Existing {
        networks: ask!(client, list_networks, ListNetworksRequest::default())?.networks,
        secrets: ask!(client, list_secrets, ListSecretsRequest::default())?.secrets,
        configs: ask!(client, list_configs, ListConfigsRequest::default())?.configs,
        services: ask!(client, list_services, ListServicesRequest::default())?.services,
    })
}

async fn create_parts(client: &Client, plan: &Plan<'_>) -> Result<()> {
    for (secret, known) in &plan.known_secrets {
        ask!(client, update_secret, changes::known_secret(secret, known))?;
    }
    for network in &plan.networks {
        output::line(format_args!("Creating network {}", network.name))?;
        let made = ask!(client, create_network, changes::network(network))?;
        made.warnings.iter().for_each(|text| output::note(format_args!("warning: {text}")));
    }
    for secret in &plan.secrets {
        output::line(format_args!("Creating secret {}", secret.name))?;
        ask!(client, create_secret, changes::secret(secret))?;
    }
    for config in &plan.configs {
        output::line(format_args!("Creating config {}", config.name))?;
        ask!(client, create_config, changes::config(config))?;
    }
    for (config, known) in &plan.known_configs {
        output::line(format_args!(
            "Updating labels of config {} ({})",
            config.name,
            labels::joined(config.spec.annotations.as_ref().map(|a| &a.labels))
        ))?;
        ask!(client, update_config, changes::known_config(config, known))?;
    }
    Ok(())
}

/// Digests of the stack's images.
struct Images<'a> {
    client: &'a Client,
    mode: ResolveImage,
    /// Digests that were looked up, by name.
    found: BTreeMap<String, Option<Pinned>>,
}

impl Images<'_> {
    async fn pin_all(&mut self, specs: &mut [ServiceSpec], existing: &Existing) -> Result<()> {
        for spec in specs {
            let before = unchanged_image(spec, existing);
            self.pin(spec, before).await?;
        }
        Ok(())
    }

    /// Pins the image. `before` is the service's present digest if its file still names the same image: it stays if the
    /// registry cannot be reached, or if this client is not allowed to select the image.
    async fn pin(&mut self, spec: &mut ServiceSpec, before: Option<Pinned>) -> Result<()> {
        let look = match self.mode {
            ResolveImage::Always => true,
            ResolveImage::Changed => before.is_none(),
            ResolveImage::Never => false,
        };
        let image = image_of(spec).clone();
        let found = if look { self.look_up(&image).await } else { Ok(None) };
        let found = if before.is_some() { found.unwrap_or_default() } else { found? };
        match found.or(before) {
            Some(pinned) => pinned.write(spec),
            None => {
                if look {
                    image::warn(&image);
                }
                image::tag(spec);
            }
        }
        Ok(())
    }

    async fn look_up(&mut self, image: &str) -> Result<Option<Pinned>> {
        if let Some(known) = self.found.get(image) {
            return Ok(known.clone());
        }
        let found = image::look_up(self.client, image).await?;
        self.found.insert(image.to_owned(), found.clone());
        Ok(found)
    }
}

/// The stored image of the service, if the file names the same one as when it was stored.
fn unchanged_image(spec: &ServiceSpec, existing: &Existing) -> Option<Pinned> {
    let wanted = spec.annotations.as_ref()?;
    let stored = existing.services.iter().find(|s| s.spec_name() == wanted.name)?;
    let same = stored.labels()?.get(IMAGE_LABEL)? == wanted.labels.get(IMAGE_LABEL)?;
    same.then(|| Pinned::of(stored.spec.as_ref()?)).flatten()
}
