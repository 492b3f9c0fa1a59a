//! `swarmctl service create`.

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use swarm_api::service::constraint::Constraint;
use swarm_api::{
    Annotations, ContainerSpec, DnsConfig, GlobalJobMode, GlobalMode, Mount, Placement,
    ReplicatedJobMode, ReplicatedMode, ServiceSpec, TaskSpec, service_spec,
};
use swarm_client::rollout::WaitTarget;
use swarm_rpc::CreateServiceRequest;

use super::flags::route::parse_routes;
use super::flags::{SharedFlags, lists};
use super::{image, is_cron_job, print_warnings};
use crate::client::{Client, call};
use crate::input::accept::AcceptFlag;
use crate::input::env_file::EnvFileFlags;
use crate::input::labels;
use crate::view::dry_run::{self, Change};
use crate::view::progress;
use crate::{output, registry_auth};

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq)]
enum Mode {
    #[default]
    Replicated,
    Global,
    ReplicatedJob,
    GlobalJob,
}

#[derive(Args, Debug, Default)]
pub struct CreateFlags {
    /// Service name (default: randomly generated)
    #[arg(long)]
    name: Option<String>,
    /// Service mode
    #[arg(long, value_enum, default_value = "replicated")]
    mode: Mode,
    /// Service labels
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Container labels
    #[arg(long, value_name = "KEY=VALUE")]
    container_label: Vec<String>,
    /// Set environment variables
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
    #[command(flatten)]
    env_file: EnvFileFlags,
    /// Add a mount (format: type=volume|bind|tmpfs,source=...,target=...)
    #[arg(long, value_name = "MOUNT", value_parser = swarm_spec::mount::parse_csv)]
    mount: Vec<Mount>,
    /// Network attachments (format: NAME or name=...,alias=...,ip=...,ip6=...)
    #[arg(long, value_name = "NETWORK")]
    network: Vec<String>,
    /// Publish a service port (format: [[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL] or
    /// published=...,target=...,protocol=...,mode=ingress|host|local, with optional
    /// host_ip=...,name=...,proxy=v2 and any number of allow=CIDR)
    #[arg(short, long, value_name = "PORT")]
    publish: Vec<String>,
    /// Add an HTTP route (format: [http://]HOST[/PATH][:PORT], where PORT is the container port, 80
    /// by default, optionally followed by options such as ,protocol=grpc or ,allow=10.0.0.0/8; see
    /// 'swarmctl route --help')
    #[arg(long, value_name = "ROUTE")]
    route: Vec<String>,
    /// Mount a secret in each task (format: NAME or
    /// source=...,target=...,uid=...,gid=...,mode=...), or set a variable to it (format:
    /// source=...,env=...)
    #[arg(long, value_name = "SECRET")]
    secret: Vec<String>,
    /// Mount a config in each task (format: NAME or source=...,target=...,uid=...,gid=...,mode=...)
    #[arg(long, value_name = "CONFIG")]
    config: Vec<String>,
    /// Placement constraints (e.g., node.role==manager)
    #[arg(long, value_name = "CONSTRAINT")]
    constraint: Vec<String>,
    /// Add a placement preference (format: spread=node.labels.KEY)
    #[arg(long, value_name = "PREFERENCE")]
    placement_pref: Vec<String>,
    /// Reserve user-defined resources
    #[arg(long, value_name = "KIND=N")]
    generic_resource: Vec<String>,
    /// Add supplementary groups
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// Set DNS servers
    #[arg(long, value_name = "IP")]
    dns: Vec<String>,
    /// Set DNS options
    #[arg(long, value_name = "OPTION")]
    dns_option: Vec<String>,
    /// Set DNS search domains
    #[arg(long, value_name = "DOMAIN")]
    dns_search: Vec<String>,
    /// Add /etc/hosts entries
    #[arg(long, value_name = "NAME:IP")]
    host: Vec<String>,
    /// Sysctl options
    #[arg(long, value_name = "KEY=VALUE")]
    sysctl: Vec<String>,
    /// Ulimit options
    #[arg(long, value_name = "NAME=SOFT[:HARD]")]
    ulimit: Vec<String>,
    #[command(flatten)]
    accept: AcceptFlag,
    #[command(flatten)]
    shared: SharedFlags,
    /// Image to run, optionally followed by a command that overrides its default
    #[arg(
        value_name = "IMAGE [COMMAND] [ARG]",
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    command: Vec<String>,
}

impl CreateFlags {
    /// Builds the service spec from the options. The image is not yet pinned to a digest.
    pub fn to_spec(&self) -> Result<ServiceSpec> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => swarm_api::name::random(),
        };
        swarm_api::name::validate_service(&name)?;

        let mode = match self.mode {
            Mode::Replicated => service_spec::Mode::Replicated(ReplicatedMode { replicas: 1 }),
            Mode::Global => service_spec::Mode::Global(GlobalMode {}),
            Mode::ReplicatedJob => service_spec::Mode::ReplicatedJob(ReplicatedJobMode {
                max_concurrent: 1,
                total_completions: 1,
            }),
            Mode::GlobalJob => service_spec::Mode::GlobalJob(GlobalJobMode {}),
        };

        let mut spec = ServiceSpec {
            annotations: Some(Annotations { name, labels: labels::parse(&self.label)? }),
            task: Some(self.task_spec()?),
            mode: Some(mode),
            routes: parse_routes("--route", &self.route)?,
            ..ServiceSpec::default()
        };

        let ports = lists::parse_ports(&self.publish)?;
        if !ports.is_empty() {
            spec.endpoint.get_or_insert_default().ports = ports;
        }

        self.shared.apply(&mut spec)?;
        self.shared.apply_default_order(&ServiceSpec::default(), &mut spec);
        Ok(spec)
    }

    fn task_spec(&self) -> Result<TaskSpec> {
        for constraint in &self.constraint {
            Constraint::parse_satisfiable(constraint)?;
        }
        let placement = Placement {
            constraints: self.constraint.clone(),
            preferences: lists::parse_all(&self.placement_pref, lists::parse_preference)?,
            ..Placement::default()
        };
        let mut task = TaskSpec {
            container: Some(self.container_spec()?),
            placement: (placement != Placement::default()).then_some(placement),
            networks: lists::parse_all(&self.network, lists::parse_network)?,
            ..TaskSpec::default()
        };

        for flag in &self.generic_resource {
            let reservations =
                task.resources.get_or_insert_default().reservations.get_or_insert_default();
            reservations.generic.push(swarm_spec::resource::parse_generic(flag)?);
        }
        Ok(task)
    }

    fn container_spec(&self) -> Result<ContainerSpec> {
        let (image, args) = self.command.split_first().context("an image is required")?;
        if image.starts_with('-') {
            bail!("unknown flag: {image} (see 'swarmctl service create --help')");
        }
        swarm_reference::ImageRef::parse(image)?;

        let mut env = Vec::new();
        lists::add_env(&mut env, self.env_file.read()?);
        lists::add_env(&mut env, lists::parse_env(&self.env, |name| std::env::var(name).ok())?);

        let dns = DnsConfig {
            nameservers: self.dns.clone(),
            search: self.dns_search.clone(),
            options: self.dns_option.clone(),
        };

        let container = ContainerSpec {
            image: image.clone(),
            args: args.to_vec(),
            labels: labels::parse(&self.container_label)?,
            env,
            groups: self.group.clone(),
            mounts: self.mount.clone(),
            secrets: lists::parse_all(&self.secret, lists::parse_secret)?,
            configs: lists::parse_all(&self.config, lists::parse_config)?,
            hosts: lists::parse_all(&self.host, lists::parse_host)?,
            dns: (dns != DnsConfig::default()).then_some(dns),
            sysctls: labels::parse(&self.sysctl)?,
            ulimits: lists::parse_all(&self.ulimit, lists::parse_ulimit)?,
            ..ContainerSpec::default()
        };

        check_unique_targets(&container)?;
        Ok(container)
    }

    /// Creates the service, prints its ID and waits for it to converge.
    pub async fn run(mut self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        if !self.shared.no_resolve_image {
            image::pin_mounts(client, &mut self.mount).await?;
        }

        let mut spec = self.to_spec()?;
        let image = image::image_mut(&mut spec).clone();
        let pinned = self.shared.no_resolve_image || image::pin(client, &mut spec).await?;

        let registry_auth = if self.shared.with_registry_auth {
            registry_auth::auth_for_service(&spec).await?
        } else {
            None
        };
        let request =
            CreateServiceRequest { spec: Some(spec), registry_auth, ..Default::default() };

        if self.shared.dry_run {
            dry_run::simulate_and_print(client, Change::CreateService(request)).await?;
            if !pinned {
                image::warn_unpinned(&image);
            }
            return Ok(());
        }

        let response = call!(client, create_service, request)?;
        // Warn only after the manager has accepted the service.
        if !pinned {
            image::warn_unpinned(&image);
        }
        print_warnings(&response.warnings);
        let service = response.service.unwrap_or_default();
        output::line(&service.id)?;

        if self.shared.is_detached() || is_cron_job(&service) {
            return Ok(());
        }
        let options = self.shared.wait_options();
        progress::wait(client, vec![WaitTarget::written(&service)], options).await
    }
}

/// Fails if two secrets, configs or mounts have the same target path.
pub fn check_unique_targets(container: &ContainerSpec) -> Result<()> {
    let secrets = container
        .secrets
        .iter()
        .filter(|secret| secret.env.is_none())
        .map(|secret| (secret.secret_name.as_str(), secret.file.as_ref()));
    lists::ensure_unique_targets("secret", secrets)?;

    let configs =
        container.configs.iter().map(|config| (config.config_name.as_str(), config.file.as_ref()));
    lists::ensure_unique_targets("config", configs)?;

    let mut seen = std::collections::BTreeSet::new();
    for mount in &container.mounts {
        if !seen.insert(&mount.target) {
            bail!("duplicate mount target: {}", mount.target);
        }
    }
    Ok(())
}
