//! The `Logs` (client-facing) and `LogBroker` (agent-facing) gRPC services. Both delegate to the
//! current term's log broker if this manager is the leader.

use std::pin::Pin;

use futures::{Stream, StreamExt};
use swarm_access::authorize::{calling_client, calling_node};
use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_control::log_access;
use swarm_dispatcher::logs::Broker;
use swarm_raft_store::Store;
use swarm_rpc::prelude::*;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::leader::state::LeaderWatch;

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn current_broker(leader_state: &LeaderWatch) -> Result<Broker, Status> {
    let broker = leader_state.borrow().services().map(|services| services.log_broker.clone());
    broker.ok_or_else(|| ApiError::no_leader().into())
}

/// Log subscription service for clients.
pub struct LogsService {
    store: Store,
    leader_state: LeaderWatch,
    managers: Managers,
}

impl LogsService {
    /// Creates a service that delegates to the broker in `leader_state`. Each request first waits
    /// for a read barrier on `managers`, because it may refer to a service that was just created.
    pub fn new(store: Store, leader_state: LeaderWatch, managers: Managers) -> Self {
        Self { store, leader_state, managers }
    }
}

impl logs_server::Logs for LogsService {
    type SubscribeLogsStream = ResponseStream<SubscribeLogsMessage>;

    async fn subscribe_logs(
        &self,
        request: Request<SubscribeLogsRequest>,
    ) -> Result<Response<Self::SubscribeLogsStream>, Status> {
        self.managers.read_barrier().await.map_err(ApiError::Store)?;
        let view = self.store.view();
        let client = calling_client(&view, &request)?;
        log_access::check(client.as_ref(), &view, request.get_ref().selector.as_ref())?;

        let messages = current_broker(&self.leader_state)?.subscribe(request.into_inner())?;
        Ok(Response::new(Box::pin(ReceiverStream::new(messages).map(Ok))))
    }
}

/// Service through which agents receive subscriptions and publish logs.
pub struct LogBrokerService {
    leader_state: LeaderWatch,
}

impl LogBrokerService {
    /// Creates a service that delegates to the broker in `leader_state`.
    pub fn new(leader_state: LeaderWatch) -> Self {
        Self { leader_state }
    }
}

impl log_broker_server::LogBroker for LogBrokerService {
    type ListenSubscriptionsStream = ResponseStream<SubscriptionMessage>;

    async fn listen_subscriptions(
        &self,
        request: Request<ListenSubscriptionsRequest>,
    ) -> Result<Response<Self::ListenSubscriptionsStream>, Status> {
        let node_id = calling_node(&request)?;
        let requests = current_broker(&self.leader_state)?.listen(&node_id);
        Ok(Response::new(Box::pin(ReceiverStream::new(requests).map(Ok))))
    }

    async fn publish_logs(
        &self,
        request: Request<Streaming<PublishLogsMessage>>,
    ) -> Result<Response<PublishLogsResponse>, Status> {
        let node_id = calling_node(&request)?;
        let broker = current_broker(&self.leader_state)?;
        let mut batches = request.into_inner();
        while let Some(batch) = batches.message().await? {
            if !broker.publish(&node_id, batch).await {
                break;
            }
        }
        Ok(Response::new(PublishLogsResponse {}))
    }
}
