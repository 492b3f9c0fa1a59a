//! `swarmctl service update`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::service::constraint::Constraint;
use swarm_api::{
    ContainerSpec, DnsConfig, Mount, Placement, RegistryAuth, Service, ServiceSpec, TaskSpec,
};
use swarm_client::operation::{ServiceUpdate, rollback_request, update_request};
use swarm_client::rollout::WaitTarget;
use swarm_rpc::{GetNetworkRequest, UpdateServiceRequest};

use super::create::check_unique_targets;
use super::flags::route::RouteFlags;
use super::flags::{SharedFlags, container_mut, lists, task_mut};
use super::image::{self, PinnedImage, image_mut};
use super::{find, is_cron_job, print_warnings, rollback};
use crate::client::{Client, call};
use crate::input::accept::AcceptFlag;
use crate::view::dry_run::{self, Change};
use crate::view::progress;
use crate::{output, registry_auth};

// Options for `service update`. All `--X-add` and `--X-rm` options are repeatable.
#[derive(Args, Debug, Default)]
pub struct UpdateFlags {
    /// Service image tag
    #[arg(long)]
    image: Option<String>,
    /// Service command args, using shell quoting
    #[arg(long, allow_hyphen_values = true)]
    args: Option<String>,
    /// Replace the tasks even if the configuration is unchanged (reruns a job)
    #[arg(long)]
    force: bool,
    /// Roll back to the previous configuration
    #[arg(long)]
    rollback: bool,
    #[command(flatten)]
    lists: CommonListFlags,
    #[command(flatten)]
    routes: RouteFlags,
    #[command(flatten)]
    advanced: AdvancedListFlags,
    #[command(flatten)]
    shared: SharedFlags,
    #[command(flatten)]
    accept: AcceptFlag,
    /// Service name or ID
    #[arg(value_name = "SERVICE")]
    service: String,
}

// Commonly used list options.
#[derive(Args, Debug, Default, PartialEq)]
struct CommonListFlags {
    /// Set a service label
    #[arg(long, value_name = "KEY=VALUE")]
    label_add: Vec<String>,
    /// Remove a service label
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Set a container label
    #[arg(long, value_name = "KEY=VALUE")]
    container_label_add: Vec<String>,
    /// Remove a container label
    #[arg(long, value_name = "KEY")]
    container_label_rm: Vec<String>,
    /// Set an environment variable
    #[arg(long, value_name = "KEY[=VALUE]")]
    env_add: Vec<String>,
    /// Remove an environment variable
    #[arg(long, value_name = "KEY")]
    env_rm: Vec<String>,
    /// Add or replace a mount
    #[arg(long, value_name = "MOUNT", value_parser = swarm_spec::mount::parse_csv)]
    mount_add: Vec<Mount>,
    /// Remove the mount at a target path
    #[arg(long, value_name = "TARGET")]
    mount_rm: Vec<String>,
    /// Add a network
    #[arg(long, value_name = "NETWORK")]
    network_add: Vec<String>,
    /// Remove a network
    #[arg(long, value_name = "NETWORK")]
    network_rm: Vec<String>,
    /// Add or replace a published port
    #[arg(long, value_name = "PORT")]
    publish_add: Vec<String>,
    /// Stop publishing a target port
    #[arg(long, value_name = "TARGET[/PROTOCOL]")]
    publish_rm: Vec<String>,
    /// Add a secret to the service
    #[arg(long, value_name = "SECRET")]
    secret_add: Vec<String>,
    /// Remove a secret
    #[arg(long, value_name = "SECRET")]
    secret_rm: Vec<String>,
    /// Add a config to the service
    #[arg(long, value_name = "CONFIG")]
    config_add: Vec<String>,
    /// Remove a config
    #[arg(long, value_name = "CONFIG")]
    config_rm: Vec<String>,
    /// Add a placement constraint
    #[arg(long, value_name = "CONSTRAINT")]
    constraint_add: Vec<String>,
    /// Remove a placement constraint
    #[arg(long, value_name = "CONSTRAINT")]
    constraint_rm: Vec<String>,
}

// Less commonly used list options.
#[derive(Args, Debug, Default, PartialEq)]
struct AdvancedListFlags {
    /// Add a placement preference
    #[arg(long, value_name = "PREFERENCE")]
    placement_pref_add: Vec<String>,
    /// Remove a placement preference
    #[arg(long, value_name = "PREFERENCE")]
    placement_pref_rm: Vec<String>,
    /// Add a generic resource
    #[arg(long, value_name = "KIND=N")]
    generic_resource_add: Vec<String>,
    /// Remove a generic resource
    #[arg(long, value_name = "KIND")]
    generic_resource_rm: Vec<String>,
    /// Add a supplementary group
    #[arg(long, value_name = "GROUP")]
    group_add: Vec<String>,
    /// Remove a supplementary group
    #[arg(long, value_name = "GROUP")]
    group_rm: Vec<String>,
    /// Add a DNS server
    #[arg(long, value_name = "IP")]
    dns_add: Vec<String>,
    /// Remove a DNS server
    #[arg(long, value_name = "IP")]
    dns_rm: Vec<String>,
    /// Add a DNS option
    #[arg(long, value_name = "OPTION")]
    dns_option_add: Vec<String>,
    /// Remove a DNS option
    #[arg(long, value_name = "OPTION")]
    dns_option_rm: Vec<String>,
    /// Add a search domain for DNS lookups
    #[arg(long, value_name = "DOMAIN")]
    dns_search_add: Vec<String>,
    /// Remove a search domain for DNS lookups
    #[arg(long, value_name = "DOMAIN")]
    dns_search_rm: Vec<String>,
    /// Add an /etc/hosts entry
    #[arg(long, value_name = "NAME:IP")]
    host_add: Vec<String>,
    /// Remove an /etc/hosts entry
    #[arg(long, value_name = "NAME[:IP]")]
    host_rm: Vec<String>,
    /// Set a kernel parameter
    #[arg(long, value_name = "KEY=VALUE")]
    sysctl_add: Vec<String>,
    /// Remove a kernel parameter
    #[arg(long, value_name = "KEY")]
    sysctl_rm: Vec<String>,
    /// Set a ulimit
    #[arg(long, value_name = "NAME=SOFT[:HARD]")]
    ulimit_add: Vec<String>,
    /// Remove a ulimit
    #[arg(long, value_name = "NAME")]
    ulimit_rm: Vec<String>,
}

impl CommonListFlags {
    fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        let service_labels = &mut spec.annotations.get_or_insert_default().labels;
        lists::update_map(service_labels, &self.label_add, &self.label_rm)?;

        if !self.publish_add.is_empty() || !self.publish_rm.is_empty() {
            let ports = &mut spec.endpoint.get_or_insert_default().ports;
            lists::update_ports(ports, &self.publish_add, &self.publish_rm)?;
        }

        let task = task_mut(spec);
        if !self.constraint_add.is_empty() || !self.constraint_rm.is_empty() {
            for constraint in &self.constraint_add {
                Constraint::parse_satisfiable(constraint)?;
            }
            let placement: &mut Placement = task.placement.get_or_insert_default();
            lists::update_list(
                &mut placement.constraints,
                &self.constraint_add,
                &self.constraint_rm,
            );
        }
        self.apply_container(container_mut(task))
    }

    fn apply_container(&self, container: &mut ContainerSpec) -> Result<()> {
        let labels = &mut container.labels;
        lists::update_map(labels, &self.container_label_add, &self.container_label_rm)?;

        lists::remove_env(&mut container.env, &self.env_rm);
        let added = lists::parse_env(&self.env_add, |name| std::env::var(name).ok())?;
        lists::add_env(&mut container.env, added);

        container.mounts.retain(|old| {
            !self.mount_rm.contains(&old.target)
                && !self.mount_add.iter().any(|new| new.target == old.target)
        });
        container.mounts.extend(self.mount_add.iter().cloned());

        container.secrets.retain(|secret| {
            !self.secret_rm.contains(&secret.secret_name)
                && !self.secret_rm.contains(&secret.secret_id)
        });
        container.secrets.extend(lists::parse_all(&self.secret_add, lists::parse_secret)?);

        container.configs.retain(|config| {
            !self.config_rm.contains(&config.config_name)
                && !self.config_rm.contains(&config.config_id)
        });
        container.configs.extend(lists::parse_all(&self.config_add, lists::parse_config)?);

        check_unique_targets(container)
    }
}

impl AdvancedListFlags {
    fn apply(&self, task: &mut TaskSpec) -> Result<()> {
        if !self.placement_pref_add.is_empty() || !self.placement_pref_rm.is_empty() {
            let placement = task.placement.get_or_insert_default();
            let added = lists::parse_all(&self.placement_pref_add, lists::parse_preference)?;
            let removed = lists::parse_all(&self.placement_pref_rm, lists::parse_preference)?;
            lists::update_list(&mut placement.preferences, &added, &removed);
        }
        self.apply_generic_resources(task)?;

        let container = container_mut(task);
        lists::update_list(&mut container.groups, &self.group_add, &self.group_rm);

        let hosts = lists::parse_all(&self.host_add, lists::parse_host)?;
        lists::remove_hosts(&mut container.hosts, &self.host_rm);
        lists::update_list(&mut container.hosts, &hosts, &[]);

        lists::update_map(&mut container.sysctls, &self.sysctl_add, &self.sysctl_rm)?;
        let ulimits = lists::parse_all(&self.ulimit_add, lists::parse_ulimit)?;
        lists::update_ulimits(&mut container.ulimits, ulimits, &self.ulimit_rm);

        let mut dns: DnsConfig = container.dns.take().unwrap_or_default();
        lists::update_list(&mut dns.nameservers, &self.dns_add, &self.dns_rm);
        lists::update_list(&mut dns.options, &self.dns_option_add, &self.dns_option_rm);
        lists::update_list(&mut dns.search, &self.dns_search_add, &self.dns_search_rm);
        container.dns = (dns != DnsConfig::default()).then_some(dns);
        Ok(())
    }

    fn apply_generic_resources(&self, task: &mut TaskSpec) -> Result<()> {
        if self.generic_resource_add.is_empty() && self.generic_resource_rm.is_empty() {
            return Ok(());
        }

        let reservations =
            task.resources.get_or_insert_default().reservations.get_or_insert_default();
        for flag in &self.generic_resource_add {
            let new = swarm_spec::resource::parse_generic(flag)?;
            reservations.generic.retain(|old| old.kind != new.kind);
            reservations.generic.push(new);
        }
        reservations.generic.retain(|old| !self.generic_resource_rm.contains(&old.kind));
        Ok(())
    }
}

impl UpdateFlags {
    /// Applies all options to `spec` except the networks, which must first be resolved to IDs by
    /// the manager.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        let before = spec.clone();
        self.lists.apply(spec)?;
        self.routes.apply(spec)?;

        let task = task_mut(spec);
        self.advanced.apply(task)?;
        if self.force {
            task.force_update += 1;
        }
        if let Some(args) = &self.args {
            container_mut(task).args = super::split_command("--args", args)?;
        }
        if let Some(image) = &self.image {
            swarm_reference::ImageRef::parse(image)?;
            image_mut(spec).clone_from(image);
        }

        self.shared.apply(spec)?;
        self.shared.apply_default_order(&before, spec);
        Ok(())
    }

    /// Returns whether no option that conflicts with `--rollback` is specified.
    pub fn is_only_rollback(&self) -> bool {
        self.lists == CommonListFlags::default()
            && self.routes == RouteFlags::default()
            && self.advanced == AdvancedListFlags::default()
            && self.shared.has_no_spec_changes()
            && self.image.is_none()
            && self.args.is_none()
            && !self.force
    }

    /// Returns the credentials for the registry of the updated service's images if
    /// `--with-registry-auth` is set.
    async fn registry_auth(&self, client: &Client) -> Result<Option<RegistryAuth>> {
        if !self.shared.with_registry_auth {
            return Ok(None);
        }
        let mut spec = find(client, &self.service).await?.spec.unwrap_or_default();
        self.apply(&mut spec)?;
        registry_auth::auth_for_service(&spec).await
    }

    /// Updates the service and waits for it to converge.
    pub async fn run(mut self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        if self.rollback {
            return self.roll_back(client).await;
        }

        if !self.shared.no_resolve_image {
            image::pin_mounts(client, &mut self.lists.mount_add).await?;
        }

        let networks = NetworkChanges::resolve(client, &self.lists).await?;
        let pinned = match &self.image {
            Some(image) if !self.shared.no_resolve_image => {
                image::resolve_for_update(client, &self.service, image).await?
            }
            _ => None,
        };

        if self.shared.dry_run {
            let service = find(client, &self.service).await?;
            let request = self.build_request(&service, pinned.as_ref(), &networks)?;
            dry_run::simulate_and_print(client, Change::UpdateService(request)).await?;
            self.warn_if_unpinned(pinned.as_ref());
            return Ok(());
        }

        let auth = self.registry_auth(client).await?;
        let update = client.update_service_with(&self.service, |service| {
            let request = self.build_request(service, pinned.as_ref(), &networks)?;
            anyhow::Ok(UpdateServiceRequest { registry_auth: auth.clone(), ..request })
        });
        let ServiceUpdate { service, warnings } =
            update.await.map_err(|error| client.convert_error(error))?;

        // Warn only after the manager has accepted the update.
        self.warn_if_unpinned(pinned.as_ref());
        print_warnings(&warnings);
        output::line(&self.service)?;

        // An update to a scheduled job takes effect on its next run.
        if self.shared.is_detached() || (is_cron_job(&service) && !self.force) {
            return Ok(());
        }
        let target = WaitTarget::written(&service);
        progress::wait(client, vec![target], self.shared.wait_options()).await
    }

    async fn roll_back(&self, client: &Client) -> Result<()> {
        if !self.is_only_rollback() {
            bail!("other flags may not be combined with --rollback");
        }

        if self.shared.dry_run {
            let request = rollback_request(&find(client, &self.service).await?, 0)?;
            return dry_run::simulate_and_print(client, Change::UpdateService(request)).await;
        }

        let detached = self.shared.is_detached();
        rollback::roll_back(client, &self.service, 0, detached, self.shared.wait_options()).await
    }

    /// Builds the request that applies the options to `service`. `pinned` is `--image` resolved.
    fn build_request(
        &self,
        service: &Service,
        pinned: Option<&PinnedImage>,
        networks: &NetworkChanges,
    ) -> Result<UpdateServiceRequest> {
        let request = update_request(service, |spec| {
            self.apply(spec)?;
            match pinned {
                Some(pinned) => pinned.apply(spec),
                None if self.image.is_some() => image::add_default_tag(spec),
                None => {}
            }
            networks.apply(task_mut(spec))
        })?;

        Ok(UpdateServiceRequest { explicit_replicas: self.shared.has_replicas(), ..request })
    }

    fn warn_if_unpinned(&self, pinned: Option<&PinnedImage>) {
        if let Some(image) = &self.image
            && pinned.is_none()
            && !self.shared.no_resolve_image
        {
            image::warn_unpinned(image);
        }
    }
}

/// Networks to add and remove, resolved to IDs.
struct NetworkChanges {
    added: Vec<swarm_api::NetworkAttachmentConfig>,
    removed: Vec<String>,
}

impl NetworkChanges {
    async fn resolve(client: &Client, flags: &CommonListFlags) -> Result<Self> {
        let mut added = lists::parse_all(&flags.network_add, lists::parse_network)?;
        for network in &mut added {
            network.target = resolve_network_id(client, &network.target).await?;
        }
        let mut removed = Vec::new();
        for name in &flags.network_rm {
            removed.push(resolve_network_id(client, name).await?);
        }
        Ok(NetworkChanges { added, removed })
    }

    fn apply(&self, task: &mut TaskSpec) -> Result<()> {
        task.networks.retain(|attached| !self.removed.contains(&attached.target));
        for network in &self.added {
            if task.networks.iter().any(|attached| attached.target == network.target) {
                bail!("service is already attached to network {}", network.target);
            }
            task.networks.push(network.clone());
        }
        Ok(())
    }
}

/// Resolves a network to the ID used in a spec. Predefined networks are not stored and are
/// referenced by name.
async fn resolve_network_id(client: &Client, network: &str) -> Result<String> {
    if swarm_api::name::is_predefined_network(network) {
        return Ok(network.to_owned());
    }
    let request = GetNetworkRequest { network: network.to_owned() };
    Ok(call!(client, get_network, request)?.network.unwrap_or_default().id)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A file that is removed on drop.
    struct TempFile(std::path::PathBuf);

    impl Drop for TempFile {
        fn drop(&mut self) {
            let _ = std::fs::remove_file(&self.0);
        }
    }

    #[tokio::test]
    async fn predefined_networks_skip_lookup() {
        let socket = TempFile(std::env::temp_dir().join(swarm_api::id::random_id()));
        // This listener never responds.
        let _listener = tokio::net::UnixListener::bind(&socket.0).unwrap();
        let target = crate::client::target::DaemonTarget::from_host(&format!(
            "unix://{}",
            socket.0.display()
        ));
        let client = Client::connect(&target).await.unwrap();
        for name in ["host", "bridge", "none"] {
            let lookup =
                tokio::time::timeout(Duration::from_secs(10), resolve_network_id(&client, name));
            assert_eq!(lookup.await.expect("lookup should not contact the daemon").unwrap(), name);
        }
    }
}
