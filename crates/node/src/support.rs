//! Collects this node's part of a support bundle (ADR 69). It uses only local state, so it does not require a quorum.
//!
//! - [`state`], [`spec`]: cluster objects and containers, reduced to an allow-list of fields.
//! - [`logs`], [`system`]: logs and kernel settings, read with the limits of [`source`].
//! - [`scrub`], [`secrets`]: removal of secrets from free text. [`files`]: the size-limited result.

mod files;
mod logs;
mod scrub;
mod secrets;
mod source;
mod spec;
mod state;
mod system;

use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, Result};
use swarm_docker_api::SupportCollector;
use swarm_docker_types::support::{Member as ClusterMember, Report, Section};
use swarm_manager::{Manager, View};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use self::files::Files;
use self::scrub::Scrubber;
use self::secrets::SecretValues;
use crate::host::{Host, STOPPING};
use crate::membership::{Member, Membership};
use crate::metrics;

/// Timeout for one section, including the wait for other requests.
const TIMEOUT: Duration = Duration::from_secs(45);

/// Returns the callback that serves the `/support-bundle` endpoints, one request at a time.
pub fn collector(membership: &Arc<Membership>) -> SupportCollector {
    // The host owns the callback, so a strong reference would form a cycle.
    let (membership, lock) = (Arc::downgrade(membership), Arc::new(Mutex::new(())));
    Box::new(move |section| {
        let (membership, lock) = (membership.clone(), lock.clone());
        Box::pin(async move {
            match timeout(TIMEOUT, collect(membership, lock, section)).await {
                Ok(result) => result.map_err(|error| format!("{error:#}")),
                Err(_) => Err(format!("collection timed out after {} s", TIMEOUT.as_secs())),
            }
        })
    })
}

async fn collect(
    membership: Weak<Membership>,
    lock: Arc<Mutex<()>>,
    section: Section,
) -> Result<Report> {
    // The blocking work holds the guard, because a timeout does not stop it.
    let guard = lock.lock_owned().await;
    let membership = membership.upgrade().context(STOPPING)?;
    let member = membership.try_member();
    let manager = match &member {
        Some(member) => member.manager().await,
        None => None,
    };
    let sources = Sources { host: membership.host.clone(), member, manager, _guard: guard };
    match section {
        Section::Cluster => spawn_blocking(move || sources.cluster_report()).await?,
        Section::Node => {
            let (journal, commands, metrics) = tokio::join!(
                logs::from_commands(),
                system::from_commands(&sources.host.args),
                metrics::snapshot(&membership)
            );
            let mut outputs = commands;
            outputs.push(("metrics.txt", metrics));
            spawn_blocking(move || sources.node_report(journal, outputs)).await?
        }
    }
}

/// The components that a report is collected from. All methods block.
struct Sources {
    host: Arc<Host>,
    member: Option<Member>,
    manager: Option<Manager>,
    _guard: OwnedMutexGuard<()>,
}

impl Sources {
    fn view(&self) -> Option<View> {
        self.manager.as_ref().map(|manager| manager.store().view())
    }

    /// Returns a scrubber for all secret values that this node has.
    fn scrubber(&self, view: Option<&View>) -> Result<Scrubber> {
        let mut values = SecretValues::default();
        values.add_host(&self.host);
        if let Some(member) = &self.member {
            let assignments = member.agent().assignments().borrow().clone();
            values.add_assignments(&assignments.unwrap_or_default());
        }
        if let Some(view) = view {
            values.add_cluster(view);
        }
        Scrubber::new(values.into_sorted())
    }

    fn cluster_report(self) -> Result<Report> {
        let Some(view) = self.view() else { return Ok(Report::default()) };
        let mut files = Files::default();
        state::add_cluster(&mut files, &view, &self.scrubber(Some(&view))?);
        let to_member = |node: &swarm_api::Node| ClusterMember {
            id: node.id.clone(),
            hostname: node.hostname().to_owned(),
        };
        let nodes = view.all::<swarm_api::Node>().map(to_member).collect();
        Ok(Report { files: files.finish(), nodes })
    }

    fn node_report(
        self,
        journal: Vec<source::Output>,
        outputs: Vec<source::Output>,
    ) -> Result<Report> {
        let (host, mut files) = (&self.host, Files::default());
        let scrubber = self.scrubber(self.view().as_ref())?;
        for (name, text) in logs::from_files(host).into_iter().chain(journal) {
            files.add(name, text.map(|text| scrubber.scrub(&text)));
        }
        // These contain no input from containers. Matching values would only hide addresses that are also in a variable.
        for (name, text) in system::from_files().into_iter().chain(outputs) {
            files.add(name, text.map(|text| scrubber.scrub_patterns(&text)));
        }
        state::add_node(&mut files, host, &scrubber);
        if let Some(member) = &self.member {
            files.add("http-proxy.txt", Ok(scrubber.scrub(&member.agent().describe_http_proxy())));
        }
        if let Some(manager) = &self.manager {
            files.add("raft.txt", Ok(state::raft_status(manager)));
        }
        Ok(Report { files: files.finish(), nodes: Vec::new() })
    }
}
