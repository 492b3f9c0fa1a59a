//! The phases of a run, in order. Each prints its metrics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_api::{NodeRole, ReplicatedMode, TaskState, service_spec};
use swarm_client::call;
use swarm_rpc::{
    GetServiceRequest, ListNodesRequest, ListServicesRequest, ListTasksRequest,
    UpdateServiceRequest,
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, wait_for};
use crate::workload::{self, PROBED_SERVICE, REPLICAS};
use crate::{WAIT_TIMEOUT, clients, process};

/// Interval between two counts of the running tasks.
const COUNT_INTERVAL: Duration = Duration::from_millis(500);
/// Time without assignments after which the nodes have received everything. It exceeds the longest
/// delay of an update.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// Duration of the idle phase in seconds. Covers two usage reports of each node.
const IDLE_SECONDS: usize = 10;
/// Number of tasks that are replaced, one at a time.
const REPLACEMENTS: usize = 5;
/// Time after the last reconnection in which a node that is too slow would be marked down. Covers
/// the nine seconds for which the reconnections count as congestion, and a heartbeat timeout.
const EVICTION_WATCH: Duration = Duration::from_secs(15);
const NODE_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Starts the agents.
pub async fn register(cluster: &Cluster) -> Result<(), String> {
    let before = cluster.counters();
    let addrs: Arc<[String]> = cluster.managers.iter().map(|m| m.addr.clone()).collect();
    for agent in &cluster.agents {
        tokio::spawn(Arc::clone(agent).run(Arc::clone(&addrs)));
    }

    let elapsed = wait_until_connected(cluster, before.time).await?;
    cluster.workload.print_metric("all agents registered", "s", elapsed.as_secs_f64());
    wait_until_quiet(cluster).await?;
    cluster.print_cost("registration", &before, 1).await;
    print_memory(cluster, "without tasks").await;
    Ok(())
}

/// Creates all services while the clients use the API. Returns the number of evicted tasks.
pub async fn deploy(cluster: &Cluster) -> Result<usize, String> {
    let (client, workload) = (cluster.client(), cluster.workload);
    let before = cluster.counters();

    // The clients query the first service, so they start after it has been created.
    workload::create_service(client, 0).await;
    let done = CancellationToken::new();
    let tasks = workload.tasks as u64;
    let clients = workload.has_clients.then(|| {
        tokio::spawn(clients::run(client.clone(), PROBED_SERVICE.to_owned(), tasks, done.clone()))
    });
    for number in 1..workload.services() {
        workload::create_service(client, number).await;
    }
    workload.print_metric("all services created", "s", before.time.elapsed().as_secs_f64());

    let running = async {
        while count_running(cluster).await < tasks {
            sleep(COUNT_INTERVAL).await;
        }
    };
    timeout(WAIT_TIMEOUT, running).await.map_err(|_| "timed out waiting until all tasks run")?;
    workload.print_metric("all tasks reported running", "s", before.time.elapsed().as_secs_f64());

    done.cancel();
    if let Some(clients) = clients {
        for (name, latencies) in clients.await.unwrap() {
            workload.print_latencies(name, latencies);
        }
    }
    wait_until_quiet(cluster).await?;
    cluster.print_cost("deployment", &before, 1).await;
    print_memory(cluster, "with tasks").await;

    let started_at = Instant::now();
    let listed = call!(client, list_tasks, ListTasksRequest::default()).unwrap().tasks.len();
    workload.print_latencies("listing all tasks", vec![started_at.elapsed()]);

    // An evicted task remains as history, next to its replacement.
    let evicted = listed.checked_sub(workload.tasks).ok_or("the list of tasks is incomplete")?;
    workload.print_metric("tasks evicted during the deployment", "count", evicted as f64);
    Ok(evicted)
}

/// Measures heartbeats and usage reports.
pub async fn idle(cluster: &Cluster) -> Result<(), String> {
    let before = cluster.counters();
    let period = Duration::from_secs(IDLE_SECONDS as u64);
    wait_for("the idle period is over", || (before.time.elapsed() >= period).then_some(())).await?;
    cluster.print_cost("idle second", &before, IDLE_SECONDS).await;
    Ok(())
}

/// Makes tasks fail, and measures when all nodes on their networks route to the replacements.
pub async fn replace_tasks(cluster: &Cluster) -> Result<(), String> {
    let before = cluster.counters();
    let mut since_failure = Vec::new();
    let mut since_start = Vec::new();

    for failed_id in probed_tasks(cluster).into_iter().take(REPLACEMENTS) {
        let failed_at = Instant::now();
        for agent in &cluster.agents {
            agent.fail_task(&failed_id);
        }

        let goal = "all nodes have the endpoint of a replaced task";
        let routed_at = wait_for(goal, || probed_endpoints_current_at(cluster, REPLICAS)).await?;
        let starts = cluster.agents.iter().filter_map(|agent| agent.state().last_start);
        since_failure.push(routed_at - failed_at);
        since_start.push(routed_at - starts.max().unwrap());
    }

    let workload = cluster.workload;
    workload.print_latencies("from a replacement's start until all nodes route to it", since_start);
    workload.print_latencies("the same from the failure of its predecessor", since_failure);
    cluster.print_cost("replacement", &before, REPLACEMENTS).await;
    Ok(())
}

/// Scales a service down by one task, which stops only after all nodes have acknowledged its removal.
pub async fn stop_task(cluster: &Cluster) -> Result<(), String> {
    let client = cluster.client();
    let request = GetServiceRequest { service: PROBED_SERVICE.to_owned() };
    let service = call!(client, get_service, request).unwrap().service.unwrap();

    let remaining = REPLICAS - 1;
    let mut spec = service.spec.unwrap();
    spec.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: remaining as u64 }));
    let request = UpdateServiceRequest {
        service_id: service.id,
        version: service.meta.unwrap().version,
        spec: Some(spec),
        ..UpdateServiceRequest::default()
    };

    let started_at = Instant::now();
    call!(client, update_service, request).unwrap();
    wait_for("a task has stopped", || probed_endpoints_current_at(cluster, remaining)).await?;
    cluster.workload.print_latencies("draining a stopping task", vec![started_at.elapsed()]);
    Ok(())
}

/// Kills the leader. Fails if a node is marked down or a task is replaced as a result.
pub async fn change_leader(cluster: &mut Cluster) -> Result<(), String> {
    wait_until_quiet(cluster).await?;
    let tasks_before = desired_tasks(cluster).await;

    let index = cluster.leader().await;
    let leader = cluster.managers.remove(index);
    let before = cluster.counters();
    drop(leader);

    let elapsed = wait_until_connected(cluster, before.time).await?;
    let workload = cluster.workload;
    workload.print_metric(
        "all agents reconnected after a leader change",
        "s",
        elapsed.as_secs_f64(),
    );
    cluster.print_cost("leader change", &before, 1).await;

    let watched_until = Instant::now() + EVICTION_WATCH;
    let mut down = 0;
    while Instant::now() < watched_until {
        down = down.max(count_down_workers(cluster).await);
        sleep(NODE_CHECK_INTERVAL).await;
    }

    let evicted = tasks_before.difference(&desired_tasks(cluster).await).count();
    workload.print_metric("tasks evicted by the leader change", "count", evicted as f64);
    if evicted > 0 || down > 0 {
        return Err(format!(
            "the leader change evicted {evicted} tasks, and {down} nodes were down"
        ));
    }
    Ok(())
}

/// Waits until every agent has received its assignments in a session that began after `since`, and
/// returns how long that took.
async fn wait_until_connected(cluster: &Cluster, since: Instant) -> Result<Duration, String> {
    wait_for("all agents are connected", || {
        let mut longest = Duration::ZERO;
        for agent in &cluster.agents {
            longest = longest.max(agent.state().synced_at?.checked_duration_since(since)?);
        }
        Some(longest)
    })
    .await
}

async fn wait_until_quiet(cluster: &Cluster) -> Result<(), String> {
    wait_for("the nodes receive no more assignments", || {
        let last = cluster.agents.iter().filter_map(|agent| agent.state().last_message).max()?;
        (last.elapsed() >= QUIET_TIME).then_some(())
    })
    .await
}

/// Returns the IDs of the running tasks of the probed service, as their own nodes know them.
fn probed_tasks(cluster: &Cluster) -> BTreeSet<String> {
    cluster.agents.iter().flat_map(|agent| agent.state().probed_tasks()).collect()
}

/// Returns the time at which the last node received the current backends of the probed service, or
/// `None` unless `replicas` tasks run and every node on their networks routes to exactly these.
fn probed_endpoints_current_at(cluster: &Cluster, replicas: usize) -> Option<Instant> {
    let running = probed_tasks(cluster);
    if running.len() != replicas {
        return None;
    }

    // Which nodes need an endpoint follows from their tasks, and not from what they were sent.
    let mut networks = BTreeSet::new();
    for agent in &cluster.agents {
        networks.extend(agent.state().probed_networks());
    }

    let mut latest = None;
    for agent in &cluster.agents {
        let state = agent.state();
        for network_id in networks.iter().filter(|id| state.has_task_on(id)) {
            let endpoint = state.shared.probed.get(network_id)?;
            if endpoint.ready != running {
                return None;
            }
            latest = latest.max(Some(endpoint.changed_at));
        }
    }
    latest
}

async fn count_running(cluster: &Cluster) -> u64 {
    let request = ListServicesRequest { versions_only: true, ..ListServicesRequest::default() };
    let counts = call!(cluster.client(), list_services, request).unwrap().counts;
    counts.values().map(|counts| counts.running).sum()
}

async fn count_down_workers(cluster: &Cluster) -> usize {
    let request = ListNodesRequest { roles: vec![NodeRole::Worker.into()], ..Default::default() };
    let workers = call!(cluster.client(), list_nodes, request).unwrap().nodes;
    workers.iter().filter(|node| node.is_down()).count()
}

async fn desired_tasks(cluster: &Cluster) -> BTreeSet<String> {
    let desired_states = vec![TaskState::Running.into()];
    let request = ListTasksRequest { desired_states, ..ListTasksRequest::default() };
    let tasks = call!(cluster.client(), list_tasks, request).unwrap().tasks;
    tasks.into_iter().map(|task| task.id).collect()
}

async fn print_memory(cluster: &Cluster, condition: &str) {
    let leader = cluster.leader().await;
    let follower = (leader + 1) % cluster.managers.len();

    for (name, index) in [("leader", leader), ("follower", follower)] {
        let (current, peak) = process::memory_usage_mib(cluster.managers[index].pid());
        let name = format!("memory of the {name} {condition}");
        cluster.workload.print_metric(&name, "MiB", current);
        cluster.workload.print_metric(&format!("peak {name}"), "MiB", peak);
    }
}
