//! Serves support bundles from the components of this daemon.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, Result};
use swarm_docker_api::{SupportCollector, SupportError};
use swarm_docker_types::support::{Report, Section};
use swarm_manager::Manager;
use swarm_support_bundle::{CommandOutputs, Sources};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::host::{Host, STOPPING};
use crate::membership::{Member, Membership};
use crate::metrics;

/// Timeout for one section, including the wait for other requests.
const TIMEOUT: Duration = Duration::from_secs(45);

/// Returns the callback that serves the `/support-bundle` endpoints, one request at a time.
pub fn collector(membership: &Arc<Membership>) -> SupportCollector {
    // The host owns the callback, so a strong reference would form a cycle.
    let membership = Arc::downgrade(membership);
    let lock = Arc::new(Mutex::new(()));

    Box::new(move |section| {
        let collection = collect(membership.clone(), lock.clone(), section);
        Box::pin(async move {
            match timeout(TIMEOUT, collection).await {
                Ok(result) => result.map_err(|error| SupportError::Component(error.into())),
                Err(_) => Err(SupportError::TimedOut(TIMEOUT)),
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
    let host = membership.host.clone();

    let outputs = match section {
        Section::Cluster => None,
        Section::Node => {
            let commands = CommandOutputs::collect(&host.args.state_dir, &host.args.run_dir);
            Some(tokio::join!(commands, metrics::snapshot(&membership)))
        }
    };

    let report = spawn_blocking(move || {
        let _guard = guard;
        let sources = sources(&host, member.as_ref(), manager.as_ref());
        let Some((commands, metrics)) = outputs else { return sources.cluster_report() };

        let metrics = metrics.map_err(|error| io::Error::other(format!("{error:#}")));
        sources.node_report(commands, metrics)
    });
    Ok(report.await??)
}

fn sources(host: &Host, member: Option<&Member>, manager: Option<&Manager>) -> Sources {
    let local_state = host.local_state.borrow().clone();
    Sources {
        engine: host.engine.clone(),
        sandboxes: host.network.sandboxes.clone(),
        settings: host.config.values(),
        log_options: host.args.log_opt.clone(),
        recent_log: host.config.recent_log(),
        local_state,
        assignments: member.and_then(|member| member.agent().assignments().borrow().clone()),
        http_proxy: member.map(|member| member.agent().describe_http_proxy()),
        view: manager.map(|manager| manager.store().view()),
        raft_status: manager.map(raft_status),
    }
}

/// Describes this manager's view of the Raft group. The term and the log indexes are in the
/// metrics.
fn raft_status(manager: &Manager) -> String {
    let mut text = match manager.leader() {
        Some((id, address)) => format!("leader: {id} at {address}\n"),
        None => format!("leader: none ({})\n", manager.not_ready_reason()),
    };

    for (id, address) in manager.managers() {
        text += &format!("member: {id} at {address}\n");
    }
    text
}
