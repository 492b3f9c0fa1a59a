//! Docker's Engine API of this node, for managers and for users of this host: each call carries one connection. Clients from
//! other machines get what their role allows, whichever way they come.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt};
use swarm_agent::session_state::SessionState;
use swarm_api::impersonation::Impersonation;
use swarm_api::node_engine_server::NodeEngine;
use swarm_api::{EngineChunk, NodeRole};
use swarm_ca::Caller;
use swarm_client::engine::{incoming, outgoing};
use swarm_docker_api::{ApiServer, User};
use tokio::io::{AsyncRead, ReadBuf, join};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::TcpConnectInfo;
use tonic::{Request, Response, Status, Streaming};

/// What Docker's clients are answered on this node, once it is known.
pub type HandlerCell = Arc<OnceLock<ApiServer>>;

/// Serves [`NodeEngine`].
pub struct EngineService {
    handler: HandlerCell,
    callers: Callers,
    /// What the managers say.
    session: watch::Receiver<SessionState>,
}

/// Who may connect.
enum Callers {
    /// Root on this host, and clients.
    Users,
    /// The managers that this node was told of, and node `own_id`, which is this one.
    Managers { local_id: String },
}

impl EngineService {
    /// For the socket of this host, and its ports for clients.
    pub fn for_users(handler: HandlerCell, session: watch::Receiver<SessionState>) -> Self {
        Self { handler, callers: Callers::Users, session }
    }

    /// For other nodes. Node `own_id` is this one.
    pub fn for_managers(
        handler: HandlerCell,
        local_id: String,
        session: watch::Receiver<SessionState>,
    ) -> Self {
        Self { handler, callers: Callers::Managers { local_id }, session }
    }

    /// The client who asks, himself or by a manager; `None` if it is root or a manager itself.
    fn authorize<T>(&self, request: &Request<T>) -> Result<Option<User>, Status> {
        let source_addr =
            request.extensions().get::<TcpConnectInfo>().and_then(|info| info.remote_addr);
        let on_behalf = match (request.extensions().get::<Caller>(), &self.callers) {
            (Some(Caller::Local), Callers::Users) => return Ok(None),
            (Some(Caller::Client { client_id }), Callers::Users) => {
                Impersonation { client_id: client_id.clone(), source_addr }
            }
            (_, Callers::Users) => return Err(Status::permission_denied("only root may do this")),
            (caller, Callers::Managers { local_id }) => {
                self.authorize_manager(caller.unwrap_or(&Caller::Anonymous), local_id)?;
                let Some(on_behalf) = Impersonation::from_request(request) else { return Ok(None) };
                on_behalf
            }
        };
        let state = self.session.borrow();
        let client = state.client(|client| client.id == on_behalf.client_id).cloned();
        let unknown = || Status::permission_denied("this client was removed from the swarm");
        Ok(Some(User { client: client.ok_or_else(unknown)?, remote_addr: on_behalf.source_addr }))
    }

    /// Refuses all but the present managers. The certificate is not enough, because a demoted manager still has it.
    fn authorize_manager(&self, caller: &Caller, local_id: &str) -> Result<(), Status> {
        let Caller::Node { node_id, role: NodeRole::Manager, .. } = caller else {
            return Err(Status::permission_denied("only managers may reach a node's containers"));
        };
        let state = self.session.borrow();
        let mut managers = state.message.iter().flat_map(|message| &message.managers);
        if node_id == local_id || managers.any(|manager| manager.node_id == *node_id) {
            return Ok(());
        }
        let message = format!("node {node_id} is not among the managers that this node knows");
        Err(Status::permission_denied(message))
    }
}

#[tonic::async_trait]
impl NodeEngine for EngineService {
    type ConnectEngineStream = Pin<Box<dyn Stream<Item = Result<EngineChunk, Status>> + Send>>;

    async fn connect_engine(
        &self,
        request: Request<Streaming<EngineChunk>>,
    ) -> Result<Response<Self::ConnectEngineStream>, Status> {
        let user = self.authorize(&request)?;
        let starting = || Status::unavailable("the daemon of this node is starting");
        let handler = self.handler.get().ok_or_else(starting)?.clone();
        let (writer, messages) = outgoing();
        let disconnected = CancellationToken::new();
        let reader = DisconnectReader {
            reader: incoming(request.into_inner()),
            is_eof: false,
            disconnected: Box::pin(disconnected.clone().cancelled_owned()),
        };
        swarm_budget::spawn(handler.serve_connection(join(reader, writer), user));
        let guard = disconnected.drop_guard();
        let response = messages.map(move |message| {
            let _until_dropped = &guard;
            Ok(message)
        });
        Ok(Response::new(Box::pin(response)))
    }
}

/// What a client sends. After its end, the next read waits until the client has gone, and fails then: whoever is still working
/// for it hears of that.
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
