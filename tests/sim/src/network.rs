//! Simulated network. Messages can be delayed, reordered, duplicated or lost, and links can fail in
//! one or both directions.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use rand::RngExt;
use swarm_raft_store::{
    ChunkStream, Member, RaftRpc, StoreError, Transport, TransportError, simulation,
};
use tokio::sync::oneshot;
use tokio_stream::StreamExt;

use crate::host::{Instance, addr, index_from_addr, node_id};
use crate::world::World;

/// Probability that a cut link rejects a message, like a router without a route, instead of
/// dropping it.
const REJECT_PROBABILITY: f64 = 0.3;
/// The first retransmission timeout of TCP on Linux (`TCP_RTO_MIN`). Each further loss doubles it.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);

enum Delivery {
    Arrives(Duration),
    Lost,
    /// Rejected by a router.
    Unroutable(Duration),
}

impl World {
    /// Tells `observer` that the manager on `host` has exited, subject to the network conditions.
    pub fn report_exit(self: &Arc<Self>, observer: usize, host: usize) {
        let Delivery::Arrives(latency) = self.plan_delivery(host, observer) else { return };
        let world = Arc::clone(self);
        tokio::spawn(async move {
            // The closed connection, the probe and its rejection each cross the network.
            tokio::time::sleep(latency * 3 + world.cpu_delay(observer)).await;
            world.trace.record(format!(
                "{} observes an exit of {}",
                node_id(observer),
                node_id(host)
            ));
            // Fails if no manager follows a leader.
            let _ = world.exits.send((observer, host));
        });
    }

    /// Drops all connections to `host`, but not those that it opens.
    pub fn block_inbound(&self, host: usize) {
        self.trace.record(format!("{} accepts no connections", node_id(host)));
        let others = (0..self.settings.host_count).filter(|other| *other != host);
        self.conditions().blocked_connections.extend(others.map(|other| (other, host)));
    }

    fn plan_delivery(&self, from: usize, to: usize) -> Delivery {
        let conditions = self.conditions().clone();
        self.with_rng(|rng| {
            let (min, max) = conditions.latency_ms;
            let latency = if rng.random_bool(conditions.spike_rate) {
                rng.random_range(max..=max + conditions.max_spike.as_millis() as u64)
            } else {
                rng.random_range(min..=max)
            };
            let mut latency = Duration::from_millis(latency);

            let mut timeout = RETRANSMISSION_TIMEOUT;
            while conditions.packet_loss_rate > 0.0 && rng.random_bool(conditions.packet_loss_rate)
            {
                latency += timeout;
                timeout *= 2;
            }

            let is_cut = conditions.cut_links.contains(&(from, to));
            if is_cut && rng.random_bool(REJECT_PROBABILITY) {
                Delivery::Unroutable(latency)
            } else if is_cut || rng.random_bool(conditions.loss_rate) {
                Delivery::Lost
            } else {
                Delivery::Arrives(latency)
            }
        })
    }
}

/// A manager's Raft transport over the simulated network.
pub struct SimTransport {
    pub world: Arc<World>,
    pub host: usize,
    pub generation: u32,
}

type RpcResult = Result<Vec<u8>, TransportError>;
type RpcFuture<'a> = Pin<Box<dyn Future<Output = RpcResult> + Send + 'a>>;

enum Payload {
    Call(RaftRpc, Vec<u8>),
    Snapshot(Vec<Vec<u8>>),
}

impl Transport for SimTransport {
    fn call<'a>(&'a self, target: &'a Member, rpc: RaftRpc, body: Vec<u8>) -> RpcFuture<'a> {
        if let Some(summary) = simulation::summarize_rpc(rpc, &body)
            && self.is_powered()
        {
            self.world.observe_rpc(&summary);
            let from = node_id(self.host);
            self.world
                .trace
                .record(format!("{from} to {}: {}", target.node_id, summary.description));
        }
        Box::pin(self.send(target, Payload::Call(rpc, body)))
    }

    fn install_snapshot<'a>(&'a self, target: &'a Member, chunks: ChunkStream) -> RpcFuture<'a> {
        Box::pin(async move {
            let mut chunk_data: Vec<Vec<u8>> = chunks.filter_map(Result::ok).collect().await;
            // The connection may break mid-transfer.
            if self.world.chance(0.1) {
                let len = self.world.with_rng(|rng| rng.random_range(0..chunk_data.len()));
                chunk_data.truncate(len);
            }

            self.world.trace.record(format!(
                "{} to {}: snapshot in {} chunks",
                node_id(self.host),
                target.node_id,
                chunk_data.len()
            ));
            self.send(target, Payload::Snapshot(chunk_data)).await
        })
    }

    fn wait_for_exit<'a>(&'a self, target: &'a Member) -> BoxFuture<'a, ()> {
        let mut exits = self.world.exits.subscribe();
        let expected = index_from_addr(&target.addr).map(|host| (self.host, host));
        Box::pin(async move { while !exits.recv().await.is_ok_and(|e| Some(e) == expected) {} })
    }
}

/// Time after which a call without a response fails. Matches the keepalive timeout that `swarm-ca`
/// configures for connections.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

async fn time_out(to: usize) -> RpcResult {
    tokio::time::sleep(KEEPALIVE_TIMEOUT).await;
    unreachable_error(to, "connection timed out")
}

fn unreachable_error(to: usize, reason: &str) -> RpcResult {
    Err(TransportError::Unreachable { addr: addr(to), reason: reason.to_owned() })
}

impl SimTransport {
    fn is_powered(&self) -> bool {
        self.world.is_powered(self.host, self.generation)
    }

    async fn send(&self, target: &Member, payload: Payload) -> RpcResult {
        let Some(to) = index_from_addr(&target.addr) else { return std::future::pending().await };
        let is_blocked = self.world.conditions().blocked_connections.contains(&(self.host, to));
        if is_blocked || !self.is_powered() {
            return time_out(to).await;
        }

        let latency = match self.world.plan_delivery(self.host, to) {
            Delivery::Lost => return time_out(to).await,
            Delivery::Unroutable(latency) => {
                tokio::time::sleep(latency).await;
                return unreachable_error(to, "no route to host");
            }
            Delivery::Arrives(latency) => latency,
        };

        let duplication = self.world.conditions().duplication_rate;
        if let Payload::Call(rpc, body) = &payload
            && self.world.chance(duplication)
        {
            let duplicate_latency = latency + self.world.random_millis(1..400);
            let copy = Payload::Call(*rpc, body.clone());
            tokio::spawn(deliver(
                Arc::clone(&self.world),
                (self.host, to),
                copy,
                duplicate_latency,
                None,
            ));
        }

        let (reply_tx, response) = oneshot::channel();
        // Once sent, the message is delivered even if the caller stops waiting.
        let route = (self.host, to);
        tokio::spawn(deliver(Arc::clone(&self.world), route, payload, latency, Some(reply_tx)));
        match response.await {
            Ok(response) => response,
            Err(_) => time_out(to).await,
        }
    }
}

async fn deliver(
    world: Arc<World>,
    (from, to): (usize, usize),
    payload: Payload,
    latency: Duration,
    reply_tx: Option<oneshot::Sender<RpcResult>>,
) {
    tokio::time::sleep(latency + world.cpu_delay(to)).await;

    let response = match world.instance(to) {
        None => unreachable_error(to, "connection refused"),
        Some(instance) => {
            // The exit of a process ends its handlers, even one that waits for a stopped core.
            let handler = instance.terminated.run_until_cancelled(handle(&instance, payload));
            let Some(response) = handler.await else { return };

            if instance.terminated.is_cancelled() {
                return;
            }
            world.observe(to);
            response.map_err(|e| TransportError::Failed { addr: addr(to), reason: e.to_string() })
        }
    };

    let Some(reply_tx) = reply_tx else { return };
    if let Delivery::Arrives(latency) = world.plan_delivery(to, from) {
        tokio::time::sleep(latency + world.cpu_delay(from)).await;
        world.observe(from);
        // The caller may have timed out.
        let _ = reply_tx.send(response);
    }
}

async fn handle(instance: &Instance, payload: Payload) -> Result<Vec<u8>, StoreError> {
    match payload {
        Payload::Call(rpc, body) => instance.replica.handle_rpc(rpc, &body).await,
        Payload::Snapshot(chunks) => {
            let chunks = tokio_stream::iter(chunks.into_iter().map(Ok));
            instance.replica.handle_snapshot(Box::pin(chunks)).await
        }
    }
}
