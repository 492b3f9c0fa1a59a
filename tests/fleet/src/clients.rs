//! Clients that use the API during the deployment, and their latencies. They send the requests of
//! `swarmctl service ls`, `swarmctl top` and the web UI through the same SDK, but render nothing.

use std::time::{Duration, Instant};

use swarm_client::cache::{Cache, Selection, Subscription, Update};
use swarm_client::{Client, call};
use swarm_rpc::{
    GetClusterRequest, GetUsageRequest, ListServicesRequest, ListStackPoliciesRequest,
    ListTasksRequest, ListVolumesRequest,
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::WAIT_TIMEOUT;

/// Delay between the commands of a user.
const COMMAND_INTERVAL: Duration = Duration::from_secs(2);
/// Delay between the polls of the web UI.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Named series of latencies.
pub type Latencies = Vec<(&'static str, Vec<Duration>)>;

/// Runs the clients until `done` is canceled and the dashboard shows `tasks` running tasks.
/// `service` must exist.
pub async fn run(
    client: Client,
    service: String,
    tasks: u64,
    done: CancellationToken,
) -> Latencies {
    let list_services = || async {
        let request = ListServicesRequest { omit_history: true, ..ListServicesRequest::default() };
        call!(client, list_services, request).unwrap();
    };
    let list_tasks = || async {
        let service_ids = vec![service.clone()];
        let request = ListTasksRequest { service_ids, ..ListTasksRequest::default() };
        call!(client, list_tasks, request).unwrap();
    };

    let (service_ls, service_ps, polls, updates) = tokio::join!(
        repeat(COMMAND_INTERVAL, &done, list_services),
        repeat(COMMAND_INTERVAL, &done, list_tasks),
        repeat(POLL_INTERVAL, &done, || poll(&client)),
        follow(&client, tasks),
    );

    // A new subscription has to load the whole cluster first.
    let started_at = Instant::now();
    follow(&client, tasks).await;
    vec![
        ("service ls", service_ls),
        ("service ps", service_ps),
        ("queries that the web UI polls", polls),
        ("time between task count updates in top and the web UI", updates),
        ("opening top or the web UI afterwards", vec![started_at.elapsed()]),
    ]
}

/// Runs `request` with pauses of `interval` until `done` is canceled, and once more. Returns the
/// latencies.
async fn repeat<F: Future<Output = ()>>(
    interval: Duration,
    done: &CancellationToken,
    request: impl Fn() -> F,
) -> Vec<Duration> {
    let mut latencies = Vec::new();
    loop {
        let started_at = Instant::now();
        let is_last = done.is_cancelled();
        request().await;
        latencies.push(started_at.elapsed());
        if is_last {
            return latencies;
        }
        done.run_until_cancelled(sleep(interval)).await;
    }
}

async fn poll(client: &Client) {
    call!(client, list_stack_policies, ListStackPoliciesRequest {}).unwrap();
    call!(client, get_cluster, GetClusterRequest {}).unwrap();
    call!(client, list_volumes, ListVolumesRequest::default()).unwrap();

    // This call is not retried, so it fails during an election.
    if let Err(status) = client.usage().get_usage(GetUsageRequest::default()).await {
        println!("the web UI has no usage: {}", status.message());
    }
}

/// Maintains the cache of `top` and the web UI until it shows `tasks` running tasks. Returns the
/// times between the changes of that number.
async fn follow(client: &Client, tasks: u64) -> Vec<Duration> {
    let mut updates = Subscription::start(client.clone().into(), Selection::Cluster);
    let mut cache = Cache::default();
    let mut intervals = Vec::new();
    let mut shown = 0;
    let mut shown_at = Instant::now();

    while shown < tasks {
        let update = timeout(WAIT_TIMEOUT, updates.next()).await.unwrap();
        if let Update::Disconnected(error) = &update {
            println!("the dashboard is reconnecting: {error}");
        }
        cache.apply(update, Instant::now());
        let (running, _) = cache.replica_totals();
        if running != shown {
            intervals.push(shown_at.elapsed());
            shown = running;
            shown_at = Instant::now();
        }
    }
    intervals
}
