//! Cluster object events, derived from the managers' watch stream. As in Docker, only managers emit
//! them.

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use swarm_api::time::unix_nanos;
use swarm_api::{Kind, NodeRole};
use swarm_client::Client;
use swarm_client::watch::{Watch, select_all};
use swarm_docker_types::event::cluster;
use swarm_rpc::{WatchEvent, WatchRequest, WatchSelector};
use tonic::Code;

use super::managed_volume::VolumeEvents;
use super::{Event, EventBus, Scope};

/// Delay before retrying the watch, and between checks of whether a worker has been promoted.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Initial store version. Watching from this version replays all retained changes.
const INITIAL_VERSION: u64 = 1;

/// Emits events for cluster changes while this node is a manager.
pub async fn forward_events(client: &Client, events: &EventBus) {
    let client = client.clone().with_replica_reads();
    let mut watch = new_watch();
    let mut volumes = VolumeEvents::default();
    wait_until_manager(&client).await;

    loop {
        match watch.next(&client).await {
            Ok(message) => {
                let now = unix_nanos(SystemTime::now());
                if message.resync {
                    events.0.resynced_at.fetch_max(now, Ordering::Relaxed);
                }
                volumes.sync(&client, message.resync).await;

                for change in &message.events {
                    let object_event = convert(change, now);
                    for event in object_event.into_iter().chain(volumes.apply(change, now)) {
                        events.emit(event);
                    }
                }

                if let Some(tasks) = volumes.take_changed_selectors() {
                    watch.set_selectors(object_selectors().chain(tasks).collect());
                }
            }
            Err(status) => {
                if status.code() == Code::FailedPrecondition || lacks_manager(&client).await {
                    // The node may be in a different cluster when it is next a manager.
                    watch = new_watch();
                    volumes = VolumeEvents::default();
                }
                tokio::time::sleep(RETRY_DELAY).await;
                wait_until_manager(&client).await;
            }
        }
    }
}

/// Waits while the node is no manager. Each attempt to watch would count as a failed RPC in the
/// node's metrics.
async fn wait_until_manager(client: &Client) {
    while lacks_manager(client).await {
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Returns whether the node is known to be a worker, or outside a cluster.
async fn lacks_manager(client: &Client) -> bool {
    let info = client.node_info().await;
    info.is_ok_and(|info| !info.control_available && info.role() != NodeRole::Manager)
}

fn object_selectors() -> impl Iterator<Item = WatchSelector> {
    let kinds = [
        Kind::Node,
        Kind::Service,
        Kind::Network,
        Kind::Secret,
        Kind::Config,
        Kind::Volume,
        Kind::Stack,
    ];
    kinds.into_iter().map(select_all)
}

fn new_watch() -> Watch {
    Watch::new(WatchRequest {
        selectors: object_selectors().collect(),
        resume_from: INITIAL_VERSION,
        include_previous: true,
        include_status: false,
    })
}

/// Converts a watch event. `now` is used as the time of removals, which carry no timestamp.
fn convert(change: &WatchEvent, now: i64) -> Option<Event> {
    let object = change.object.as_ref()?;
    let event = cluster::convert(change.action(), object, change.previous.as_ref(), now)?;
    let base = Event::new(event.kind, &event.action, &event.id, Scope::Swarm, event.time_nano);
    Some(Event { attributes: event.attributes, ..base })
}
