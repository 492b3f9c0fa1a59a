//! A copy of the cluster that follows the managers while somebody looks, and knows how old it is.
//!
//! One stream of changes is shared by all pages. Each second a manager confirms that there is a leader; when that fails, the
//! stream is worth nothing either, and everything is read anew by another connection.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{RwLock, RwLockReadGuard};
use swarm_api::object::Stored;
use swarm_api::{
    GetClusterRequest, GetUsageRequest, Kind, ListNetworksRequest, ListNodesRequest,
    ListServicesRequest, ListStackQuotasRequest, ListTasksRequest, NodeRole, UsageSeries,
    WatchMessage, WatchRequest, WatchSelector,
};
use swarm_client::{CallError, Client, ask};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tonic::{Code, Streaming};

use crate::cluster::Cluster;
use crate::line::Line;

/// Between two confirmations: pages call a copy old that none has confirmed for two seconds.
const CONFIRM: Duration = Duration::from_secs(1);
/// A manager confirms within this time, or another one is asked.
const CONFIRM_WITHIN: Duration = Duration::from_millis(1500);
/// Everything is read within this time: tens of thousands of tasks are.
const READ_WITHIN: Duration = Duration::from_secs(10);
/// Changes within this time are shown together: nobody sees them one by one.
const SETTLE: Duration = Duration::from_millis(120);
/// Between two attempts to follow the managers.
const RETRY: Duration = Duration::from_millis(300);
/// Between two looks at what nodes use. Nodes tell it no more often.
const USAGE: Duration = Duration::from_secs(5);
/// How long the managers are followed after the last one has looked: whoever goes from page to page finds them ready.
const LINGER: Duration = Duration::from_secs(30);

/// What is followed.
const KINDS: [Kind; 4] = [Kind::Node, Kind::Service, Kind::Task, Kind::Network];

/// How old the copy is.
#[derive(Debug, Clone, Default)]
pub struct Truth {
    /// When it was certainly true; `None` before it was read for the first time.
    pub at: Option<Instant>,
    /// Why it is not confirmed, in words.
    pub why: String,
}

/// The copy. Clones share it.
#[derive(Debug, Clone)]
pub struct Mirror(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    cluster: RwLock<Cluster>,
    /// Grows with each change of the copy.
    edition: watch::Sender<u64>,
    truth: watch::Sender<Truth>,
    lookers: watch::Sender<usize>,
}

/// Somebody looks, as long as this exists.
#[derive(Debug)]
pub struct Looker(Arc<Shared>);

impl Drop for Looker {
    fn drop(&mut self) {
        self.0.lookers.send_modify(|count| *count -= 1);
    }
}

impl Mirror {
    /// Follows the managers by `line` whenever somebody looks, until the last clone is gone.
    pub fn start(line: Line) -> Self {
        let shared = Arc::new(Shared {
            cluster: RwLock::default(),
            edition: watch::Sender::default(),
            truth: watch::Sender::default(),
            lookers: watch::Sender::default(),
        });
        tokio::spawn(run(Arc::downgrade(&shared), line));
        Self(shared)
    }

    /// Begins to look.
    pub fn look(&self) -> Looker {
        self.0.lookers.send_modify(|count| *count += 1);
        Looker(self.0.clone())
    }

    /// The copy. Whoever holds it keeps changes out, so nobody may wait meanwhile.
    pub fn read(&self) -> RwLockReadGuard<'_, Cluster> {
        self.0.cluster.read()
    }

    /// Tells of each change.
    pub fn editions(&self) -> watch::Receiver<u64> {
        self.0.edition.subscribe()
    }

    /// Tells each time that a manager has confirmed the copy, or has not.
    pub fn truth(&self) -> watch::Receiver<Truth> {
        self.0.truth.subscribe()
    }

    /// Waits until there is something to show, but not for long.
    pub async fn ready(&self, longest: Duration) {
        let mut truth = self.truth();
        // Without it, the page says that nothing is known.
        let _ = timeout(longest, truth.wait_for(|truth| truth.at.is_some())).await;
    }
}

async fn run(shared: Weak<Shared>, line: Line) {
    loop {
        let Some(mirror) = shared.upgrade() else { return };
        let mut lookers = mirror.lookers.subscribe();
        drop(mirror);
        // It fails when the last clone is gone.
        if lookers.wait_for(|count| *count > 0).await.is_err() {
            return;
        }
        let Some(mirror) = shared.upgrade() else { return };
        let ended = {
            let following = pin!(mirror.follow(line.client()));
            tokio::select! {
                why = following => Some(why),
                () = unwatched(&mut lookers) => None,
            }
        };
        match ended {
            // What is kept would be old when the next one looks.
            None => mirror.truth.send_modify(|truth| truth.at = None),
            Some(why) => {
                tracing::debug!(why, "the managers are not followed any more");
                mirror.truth.send_modify(|truth| truth.why = why);
                line.renew();
                sleep(RETRY).await;
            }
        }
    }
}

/// Waits until nobody has looked for a while.
async fn unwatched(lookers: &mut watch::Receiver<usize>) {
    loop {
        let _ = lookers.wait_for(|count| *count == 0).await;
        if timeout(LINGER, lookers.wait_for(|count| *count > 0)).await.is_err() {
            return;
        }
    }
}

impl Shared {
    fn change(&self, change: impl FnOnce(&mut Cluster)) {
        change(&mut self.cluster.write());
        self.edition.send_modify(|edition| *edition += 1);
    }

    /// Keeps the copy true until that fails, and returns why.
    async fn follow(&self, client: Client) -> String {
        let began = Instant::now();
        let opened = timeout(READ_WITHIN, self.open(&client)).await;
        let mut changes = match opened {
            Ok(Ok(changes)) => changes,
            Ok(Err(error)) => return error.to_string(),
            Err(_) => return "no manager answers".to_owned(),
        };
        self.truth.send_replace(Truth { at: Some(began), why: String::new() });
        tokio::select! {
            why = self.follow_changes(&mut changes) => why,
            why = self.confirm(&client) => why,
            never = self.follow_usage(&client) => match never {},
            never = self.follow_quotas(&client) => match never {},
        }
    }

    /// The changes after what is read, which takes the place of the copy.
    async fn open(&self, client: &Client) -> Result<Streaming<WatchMessage>, CallError> {
        let selector = |kind: Kind| WatchSelector { kind: kind.into(), ..Default::default() };
        let selectors = KINDS.map(selector).into();
        let request = WatchRequest { selectors, ..WatchRequest::default() };
        let opened = client.watch().watch(request).await;
        let mut changes = match opened {
            Ok(changes) => changes.into_inner(),
            Err(status) => return Err(client.explain(status).await),
        };
        // The first message tells that everything after it is seen.
        if let Err(status) = changes.message().await {
            return Err(client.explain(status).await);
        }
        let services = ListServicesRequest { without_history: true, ..Default::default() };
        let services = ask!(client, list_services, services)?.services;
        let nodes = ask!(client, list_nodes, ListNodesRequest::default())?.nodes;
        let tasks = ask!(client, list_tasks, ListTasksRequest::default())?.tasks;
        let networks = ask!(client, list_networks, ListNetworksRequest::default())?.networks;
        let cluster = ask!(client, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default();
        let copy = Cluster {
            name: cluster.name().to_owned(),
            nodes: nodes.into_iter().map(|node| (node.id.clone(), node)).collect(),
            services: services.into_iter().map(|service| (service.id.clone(), service)).collect(),
            tasks: tasks.into_iter().map(|task| (task.id.clone(), task)).collect(),
            networks: networks.into_iter().map(|network| (network.id.clone(), network)).collect(),
            ..Cluster::default()
        };
        self.change(|former| {
            let usage = std::mem::take(&mut former.usage);
            let quotas = std::mem::take(&mut former.quotas);
            *former = Cluster { usage, quotas, ..copy };
        });
        Ok(changes)
    }

    async fn follow_changes(&self, changes: &mut Streaming<WatchMessage>) -> String {
        loop {
            let first = match changes.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return "the leader has changed".to_owned(),
                Err(status) => return status.message().to_owned(),
            };
            let mut messages = vec![first];
            let mut settled = pin!(sleep(SETTLE));
            loop {
                tokio::select! {
                    () = &mut settled => break,
                    next = changes.message() => match next {
                        Ok(Some(message)) => messages.push(message),
                        // The next call says why.
                        Ok(None) | Err(_) => break,
                    },
                }
            }
            if messages.iter().any(|message| message.resync) {
                return "too many changes at once: everything is read anew".to_owned();
            }
            let events = messages.into_iter().flat_map(|message| message.events);
            self.change(|copy| events.for_each(|event| copy.apply(event)));
        }
    }

    /// Asks for the leader's word each second, until none comes.
    async fn confirm(&self, client: &Client) -> String {
        let mut ticks = interval(CONFIRM);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let began = Instant::now();
            let request = ListNodesRequest { roles: vec![NodeRole::Manager.into()], filters: None };
            let asking = async { ask!(client, list_nodes, request) };
            match timeout(CONFIRM_WITHIN, asking).await {
                Ok(Ok(answer)) => {
                    if self.cluster.write().hear(answer.nodes) {
                        self.edition.send_modify(|edition| *edition += 1);
                    }
                    self.truth.send_replace(Truth { at: Some(began), why: String::new() });
                }
                Ok(Err(error)) => return error.to_string(),
                Err(_) => return "no manager answers".to_owned(),
            }
        }
    }

    /// Polls the stack quotas. After an error the last values stay: `confirm` reports outages.
    async fn follow_quotas(&self, client: &Client) -> Infallible {
        loop {
            let request = async { ask!(client, list_stack_quotas, ListStackQuotasRequest {}) };
            if let Ok(response) = request.await {
                let quotas = response.quotas.into_iter().filter(|quota| !quota.stack.is_empty());
                let quotas: BTreeMap<_, _> =
                    quotas.map(|quota| (quota.stack.clone(), quota)).collect();
                if self.cluster.read().quotas != quotas {
                    self.change(|copy| copy.quotas = quotas);
                }
            }
            sleep(USAGE).await;
        }
    }

    /// Reads what nodes use, where the managers tell it.
    async fn follow_usage(&self, client: &Client) -> Infallible {
        let mut ticks = interval(USAGE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let told = client.usage().get_usage(GetUsageRequest::default()).await;
            let nodes = match told {
                Ok(answer) => answer.into_inner().nodes,
                Err(status) if is_never_told(status.code()) => std::future::pending().await,
                Err(_) => continue,
            };
            let newest = |mut node: UsageSeries| Some((node.id, node.samples.pop()?));
            let newest = nodes.into_iter().filter_map(newest);
            self.change(|copy| copy.usage = newest.collect());
        }
    }
}

/// Whether managers that refuse so do not tell what nodes use, or not this user.
pub fn is_never_told(code: Code) -> bool {
    matches!(code, Code::Unimplemented | Code::PermissionDenied)
}
