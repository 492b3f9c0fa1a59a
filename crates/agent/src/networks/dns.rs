//! DNS for containers: the records of each network, and a resolver at 127.0.0.11 in each task's sandbox.

pub(super) mod zone;

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use swarm_api::{DnsConfig, NetworkAssignment};
use swarm_dns::protocol::WorkerSpec;
use swarm_dns::resolv_conf::DnsOverrides;
use swarm_dns::{Scope, ZoneChange};
use swarm_proxy::Relay;

use self::zone::ZoneUpdate;
use super::{LastApplied, Networks, NetworksError, SandboxSpec};
use crate::assignment::Assignments;

/// Returns the service's overrides of the host resolver configuration.
pub(crate) fn dns_overrides(dns: &DnsConfig) -> DnsOverrides {
    let DnsConfig { nameservers, search, options } = dns.clone();
    DnsOverrides { nameservers, search, options }
}

/// Task-specific DNS settings.
#[derive(Debug, Clone)]
pub(super) struct DnsSettings {
    networks: Vec<String>,
    /// Whether the task has an address on the default bridge, which provides external connectivity.
    has_default_bridge: bool,
    stack: String,
    dns: DnsConfig,
}

impl DnsSettings {
    pub(super) fn from_spec(spec: &SandboxSpec, has_default_bridge: bool) -> Self {
        let networks = spec.attachments.iter().map(|(id, _)| id.clone()).collect();
        Self { networks, has_default_bridge, stack: spec.stack.clone(), dns: spec.dns.clone() }
    }
}

impl Networks {
    /// Sends a network's records to the DNS server: the full zone the first time, and incremental changes afterward.
    pub(super) async fn apply_dns_records(
        &self,
        assignments: &Assignments,
        network: &Arc<NetworkAssignment>,
        last_applied: &mut LastApplied,
    ) -> io::Result<()> {
        let (id, node_id) = (&network.id, &self.shared.node_id);
        let update = match last_applied.dns_records.get_mut(id) {
            Some(records) => records.update(assignments, network, node_id),
            None => {
                let (records, zone) = zone::NetworkRecords::new(assignments, network, node_id);
                last_applied.dns_records.insert(id.clone(), records);
                ZoneUpdate::Full(zone)
            }
        };
        self.sync_attachment_zone(assignments, network, &update, last_applied).await;
        match update {
            ZoneUpdate::Full(zone) => self.shared.resolver.set_zone(id, zone).await,
            ZoneUpdate::Change(change) if change == ZoneChange::default() => Ok(()),
            ZoneUpdate::Change(change) => self.shared.resolver.update_zone(id, change).await,
        }
    }

    /// Starts serving DNS on 127.0.0.11 in the sandbox, if not already started.
    pub(super) async fn serve_dns(
        &self,
        task_id: &str,
        settings: DnsSettings,
    ) -> Result<(), NetworksError> {
        let scope = self.resolver_scope(&settings);
        self.shared.dns_settings.lock().insert(task_id.to_owned(), settings);
        self.ensure_worker(task_id, WorkerSpec::Resolver(scope)).await
    }

    /// Reloads the host resolver configuration and applies any changes to running containers.
    async fn reload_host_dns(&self) {
        self.shared.host_resolv_conf.refresh().await;
        let current = self.shared.host_resolv_conf.current();
        if std::mem::replace(&mut *self.shared.applied_resolv_conf.lock(), current.clone())
            == current
        {
            return;
        }
        tracing::info!("host name servers or search domains changed");
        let settings = self.shared.dns_settings.lock().clone();
        for (task, settings) in settings {
            let spec = WorkerSpec::Resolver(self.resolver_scope(&settings));
            if let Err(error) = self.shared.resolver.update_worker(&task, spec).await {
                tracing::warn!(%task, %error, "failed to update name servers of task");
            }
        }
    }

    /// Relays published ports to the task using the PROXY protocol, which preserves client addresses. Each pair contains
    /// a target port and a published address.
    pub(super) async fn start_proxy_relays(
        &self,
        task_id: &str,
        attachments: &[(String, Ipv4Addr)],
        published: &[(u16, SocketAddrV4)],
    ) -> Result<(), NetworksError> {
        let ingress = self.shared.ingress_network_id.lock().clone();
        // After a restart, the ingress network may not be assigned yet, but the relays are still running.
        let Some((_, address)) = attachments.iter().find(|(id, _)| Some(id) == ingress.as_ref())
        else {
            return Ok(());
        };
        for (target, published) in published {
            let target = SocketAddrV4::new(*address, *target);
            self.ensure_worker(task_id, WorkerSpec::Relay(Relay { target, published: *published }))
                .await?;
        }
        Ok(())
    }

    /// Configures the task's worker in the DNS server process and opens its sockets if it has none.
    async fn ensure_worker(&self, task_id: &str, spec: WorkerSpec) -> Result<(), NetworksError> {
        let resolver = &self.shared.resolver;
        if !resolver.start_worker(task_id, spec.clone()).await.map_err(NetworksError::Dns)? {
            self.open_sockets(task_id, &spec).await?;
        }
        Ok(())
    }

    /// Opens the sockets for `spec` in the task's network namespace and passes them to the DNS server.
    async fn open_sockets(&self, task_id: &str, spec: &WorkerSpec) -> Result<(), NetworksError> {
        let sockets = match spec {
            WorkerSpec::Resolver(_) => {
                let (udp, tcp) = self.shared.net.open_resolver_sockets(task_id).await?;
                [udp.into(), tcp.into()]
            }
            WorkerSpec::Relay(relay) => {
                self.shared.net.open_proxy_fds(task_id, relay.target).await?
            }
        };
        self.shared.resolver.set_sockets(task_id, spec, sockets).await.map_err(NetworksError::Dns)
    }

    /// Builds the configuration of a task's resolver: the networks it can query and its upstream servers.
    fn resolver_scope(&self, settings: &DnsSettings) -> Scope {
        let DnsSettings { networks, has_default_bridge, stack, dns } = settings.clone();
        let internal_networks = self.shared.internal_network_ids.lock();
        let ingress = self.shared.ingress_network_id.lock();
        let mut non_ingress = networks.iter().filter(|id| Some(*id) != ingress.as_ref()).peekable();
        // A container without networks still has a resolver, which must not forward its queries upstream.
        let only_internal = networks.is_empty()
            || (non_ingress.peek().is_some()
                && non_ingress.all(|id| internal_networks.contains(id)));
        let internal = !has_default_bridge && only_internal;
        let host_resolv_conf = self.shared.host_resolv_conf.current();
        let overrides = dns_overrides(&dns);
        let ndots = host_resolv_conf.for_container(&overrides).ndots();
        let upstreams = host_resolv_conf.for_host_network(&overrides).upstreams();
        Scope { networks, stack, ndots, upstreams, internal }
    }

    /// Restarts the DNS server if it has exited, and reopens any container sockets that were lost.
    pub(super) async fn repair_dns(&self) {
        self.reload_host_dns().await;
        let status = match self.shared.resolver.check_health().await {
            Ok(check) => check,
            Err(error) => {
                return tracing::warn!(
                    %error,
                    "failed to repair DNS server; retrying"
                );
            }
        };
        if status.restarted {
            self.shared.repairs.record_resolver("for all tasks");
        }
        for (task, spec) in status.needs_sockets {
            match self.open_sockets(&task, &spec).await {
                Ok(()) => self.shared.repairs.record_resolver(&format!("for task {task}")),
                Err(error) => tracing::warn!(task, %error, "failed to repair DNS resolver of task"),
            }
        }
    }
}
