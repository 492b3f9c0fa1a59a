//! The HTTP proxies of the simulated nodes: what each one serves, and the traffic that it reports.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::{HttpTraffic, Service, TaskState};
use swarm_raft_store::View;
use swarm_rpc::AssignmentsMessage;
use swarm_rpc::assignments_message::Type;

/// Number of requests that each version of a service receives from a proxy between two heartbeats.
const REQUESTS_PER_REPORT: u64 = 1000;

#[derive(Default)]
pub struct Proxies {
    nodes: BTreeMap<String, Proxy>,
    /// Names of the services that clients currently call.
    pub called_services: BTreeSet<&'static str>,
    /// Name of a service whose updated tasks fail every request.
    pub broken_by_update: Option<&'static str>,
}

#[derive(Default)]
struct Proxy {
    /// Token of each ACME challenge, by certificate ID.
    challenges: BTreeMap<String, String>,
    /// Chain in PEM format, by certificate ID.
    certificates: BTreeMap<String, String>,
}

impl Proxies {
    pub fn apply(&mut self, node_id: &str, message: &AssignmentsMessage) {
        let proxy = self.nodes.entry(node_id.to_owned()).or_default();
        if message.r#type() == Type::Complete {
            *proxy = Proxy::default();
        }

        for change in &message.changes {
            let item = change.assignment.as_ref().and_then(|assignment| assignment.item.as_ref());
            let (served, id, value) = match item {
                Some(Item::Challenge(item)) => (&mut proxy.challenges, &item.id, &item.token),
                Some(Item::Certificate(item)) => {
                    (&mut proxy.certificates, &item.id, &item.chain_pem)
                }
                _ => continue,
            };
            match change.action() {
                Action::Update => served.insert(id.clone(), value.clone()),
                Action::Remove => served.remove(id),
            };
        }
    }

    /// Returns a node that does not respond to the challenge with `token`.
    pub fn node_without_challenge(&self, token: &str) -> Option<&str> {
        let (node_id, _) = self
            .nodes
            .iter()
            .find(|(_, proxy)| !proxy.challenges.values().any(|served| served == token))?;
        Some(node_id)
    }

    /// Returns whether every node serves the certificate.
    pub fn all_serve(&self, chain_pem: &str) -> bool {
        self.nodes.values().all(|proxy| {
            proxy.certificates.values().any(|served| served.trim() == chain_pem.trim())
        })
    }

    /// Returns the traffic of one proxy since its last heartbeat.
    pub fn traffic(&self, view: &View) -> Vec<HttpTraffic> {
        let mut entries = Vec::new();
        for &name in &self.called_services {
            let Some(service) = view.by_name::<Service>(name) else { continue };
            let running_versions: BTreeSet<u64> = view
                .tasks_by_service(service.id())
                .filter(|task| task.state() == TaskState::Running && task.should_run())
                .map(|task| task.spec_version)
                .collect();

            // Without a backend, a request waits in the proxy.
            let empty = HttpTraffic { service_id: service.id.clone(), ..HttpTraffic::default() };
            if running_versions.is_empty() {
                entries.push(HttpTraffic { active: 1, ..empty.clone() });
            }

            for spec_version in running_versions {
                let is_canary = service.canary.is_some() && spec_version == service.spec_version;
                let is_broken = is_canary && self.broken_by_update == Some(name);
                entries.push(HttpTraffic {
                    spec_version,
                    requests: REQUESTS_PER_REPORT,
                    errors: if is_broken { REQUESTS_PER_REPORT } else { 0 },
                    latency_buckets: vec![REQUESTS_PER_REPORT],
                    ..empty.clone()
                });
            }
        }
        entries
    }
}
