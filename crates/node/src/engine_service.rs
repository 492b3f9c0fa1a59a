//! Proxies this node's Docker Engine API over gRPC for managers and local users. Each call carries
//! one connection. Remote clients are limited by their role, whether they connect directly or
//! through a manager.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt};
use swarm_agent::session_state::{AccessListAge, SessionState};
use swarm_api::NodeRole;
use swarm_api::id::Id;
use swarm_ca::Caller;
use swarm_client::engine::{chunk_reader, chunk_writer};
use swarm_docker_api::{ApiServer, User};
use swarm_rpc::EngineChunk;
use swarm_rpc::impersonation::Impersonation;
use swarm_rpc::node_engine_server::NodeEngine;
use tokio::io::{AsyncRead, ReadBuf, join};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::TcpConnectInfo;
use tonic::{Request, Response, Status, Streaming};

/// Docker API handler, set once the server has started.
pub type HandlerCell = Arc<OnceLock<ApiServer>>;

/// Implementation of the [`NodeEngine`] gRPC service.
pub struct EngineService {
    handler: HandlerCell,
    allowed_callers: AllowedCallers,
    /// Provides the current managers and API clients.
    session: watch::Receiver<SessionState>,
}

/// Callers that are allowed to connect.
enum AllowedCallers {
    /// The local root user and API clients.
    Users,
    /// The current managers and this node, identified by `local_node_id`.
    Managers { local_node_id: String },
}

impl EngineService {
    /// Creates the service for the local socket and the client ports.
    pub fn for_users(handler: HandlerCell, session: watch::Receiver<SessionState>) -> Self {
        Self { handler, allowed_callers: AllowedCallers::Users, session }
    }

    /// Creates the service for calls from managers. `local_node_id` is this node's ID.
    pub fn for_managers(
        handler: HandlerCell,
        local_node_id: String,
        session: watch::Receiver<SessionState>,
    ) -> Self {
        Self { handler, allowed_callers: AllowedCallers::Managers { local_node_id }, session }
    }

    /// Authorizes the request and returns the API client that sent it, directly or through a
    /// manager. Returns `None` if the caller is root or a manager acting on its own behalf.
    fn authorize<T>(&self, request: &Request<T>) -> Result<Option<User>, Status> {
        let source_addr =
            request.extensions().get::<TcpConnectInfo>().and_then(|info| info.remote_addr);

        let impersonation = match (request.extensions().get::<Caller>(), &self.allowed_callers) {
            (Some(Caller::Local), AllowedCallers::Users) => return Ok(None),
            (Some(Caller::Client { client_id }), AllowedCallers::Users) => {
                Impersonation { client_id: client_id.clone(), source_addr }
            }
            (_, AllowedCallers::Users) => {
                return Err(Status::permission_denied("this operation requires root"));
            }
            (caller, AllowedCallers::Managers { local_node_id }) => {
                self.authorize_manager(caller.unwrap_or(&Caller::Anonymous), local_node_id)?;
                let Some(impersonation) = Impersonation::from_request(request) else {
                    return Ok(None);
                };
                impersonation
            }
        };

        let state = self.session.borrow();
        let Some(client) = state.find_api_client(|client| client.id == impersonation.client_id)
        else {
            return Err(Status::permission_denied("this client was removed from the swarm"));
        };
        Ok(Some(User { client: client.clone(), remote_addr: impersonation.source_addr }))
    }

    /// Denies all callers except current managers. The certificate is not sufficient, because a
    /// demoted manager still has it.
    fn authorize_manager(&self, caller: &Caller, local_node_id: &str) -> Result<(), Status> {
        let Caller::Node { node_id, role: NodeRole::Manager, .. } = caller else {
            return Err(Status::permission_denied("only managers may access a node's containers"));
        };

        if node_id == local_node_id || self.session.borrow().is_manager(Id::new(node_id)) {
            return Ok(());
        }

        let message = if self.session.borrow().access_lists == AccessListAge::Expired {
            "the node has had no leader for a day: run the command on its host".to_owned()
        } else {
            format!("node {node_id} is not a known manager")
        };
        Err(Status::permission_denied(message))
    }
}

impl NodeEngine for EngineService {
    type ConnectEngineStream = Pin<Box<dyn Stream<Item = Result<EngineChunk, Status>> + Send>>;

    async fn connect_engine(
        &self,
        request: Request<Streaming<EngineChunk>>,
    ) -> Result<Response<Self::ConnectEngineStream>, Status> {
        let user = self.authorize(&request)?;
        let Some(handler) = self.handler.get().cloned() else {
            return Err(Status::unavailable("the daemon on this node is still starting"));
        };

        let (writer, messages) = chunk_writer();
        let disconnected = CancellationToken::new();
        let reader = DisconnectReader {
            reader: chunk_reader(request.into_inner()),
            is_eof: false,
            disconnected: Box::pin(disconnected.clone().cancelled_owned()),
        };
        swarm_budget::spawn(handler.serve_connection(join(reader, writer), user));

        // The server drops the response stream when the client disconnects. The stream owns the
        // guard, so this also fails the reader.
        let guard = disconnected.drop_guard();
        let response = messages.map(move |message| {
            let _until_dropped = &guard;
            Ok(message)
        });
        Ok(Response::new(Box::pin(response)))
    }
}

/// Reader for the client's stream. After EOF, the next read waits for the client to disconnect and
/// then fails, which notifies handlers that are still running.
struct DisconnectReader<R> {
    reader: R,
    is_eof: bool,
    disconnected: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl<R: AsyncRead + Unpin> AsyncRead for DisconnectReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_eof {
            ready!(self.disconnected.as_mut().poll(cx));
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }

        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buffer))?;
        self.is_eof = buffer.filled().len() == before;
        Poll::Ready(Ok(()))
    }
}
