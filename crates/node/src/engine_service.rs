//! Docker's Engine API of this node, for managers and for users of this host: each call carries one connection. Clients from
//! other machines get what their role allows, whichever way they come.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt};
use swarm_agent::session_state::SessionState;
use swarm_api::node_engine_server::NodeEngine;
use swarm_api::on_behalf::OnBehalf;
use swarm_api::{EngineBytes, NodeRole};
use swarm_ca::Caller;
use swarm_client::engine::{incoming, outgoing};
use swarm_docker_api::{Answers, User};
use tokio::io::{AsyncRead, ReadBuf, join};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::TcpConnectInfo;
use tonic::{Request, Response, Status, Streaming};

/// What Docker's clients are answered on this node, once it is known.
pub type AnswersCell = Arc<OnceLock<Answers>>;

/// Serves [`NodeEngine`].
pub struct EngineService {
    answers: AnswersCell,
    callers: Callers,
    /// What the managers say.
    told: watch::Receiver<SessionState>,
}

/// Who may connect.
enum Callers {
    /// Root on this host, and clients.
    Users,
    /// The managers that this node was told of, and node `own_id`, which is this one.
    Managers { own_id: String },
}

impl EngineService {
    /// For the socket of this host, and its ports for clients.
    pub fn for_users(answers: AnswersCell, told: watch::Receiver<SessionState>) -> Self {
        Self { answers, callers: Callers::Users, told }
    }

    /// For other nodes. Node `own_id` is this one.
    pub fn for_managers(
        answers: AnswersCell,
        own_id: String,
        told: watch::Receiver<SessionState>,
    ) -> Self {
        Self { answers, callers: Callers::Managers { own_id }, told }
    }

    /// The client who asks, himself or by a manager; `None` if it is root or a manager itself.
    fn admit<T>(&self, request: &Request<T>) -> Result<Option<User>, Status> {
        let from = request.extensions().get::<TcpConnectInfo>().and_then(|info| info.remote_addr);
        let asks = match (request.extensions().get::<Caller>(), &self.callers) {
            (Some(Caller::Local), Callers::Users) => return Ok(None),
            (Some(Caller::Client { client_id }), Callers::Users) => {
                OnBehalf { client_id: client_id.clone(), from }
            }
            (_, Callers::Users) => return Err(Status::permission_denied("only root may do this")),
            (caller, Callers::Managers { own_id }) => {
                self.admit_manager(caller.unwrap_or(&Caller::Anonymous), own_id)?;
                let Some(asks) = OnBehalf::of(request) else { return Ok(None) };
                asks
            }
        };
        let state = self.told.borrow();
        let client = state.client(|client| client.id == asks.client_id).cloned();
        let unknown = || Status::permission_denied("this client was removed from the swarm");
        Ok(Some(User { client: client.ok_or_else(unknown)?, from: asks.from }))
    }

    /// Refuses all but the present managers. The certificate is not enough, because a demoted manager still has it.
    fn admit_manager(&self, caller: &Caller, own_id: &str) -> Result<(), Status> {
        let Caller::Node { node_id, role: NodeRole::Manager, .. } = caller else {
            return Err(Status::permission_denied("only managers may reach a node's containers"));
        };
        let state = self.told.borrow();
        let mut managers = state.message.iter().flat_map(|message| &message.managers);
        if node_id == own_id || managers.any(|manager| manager.node_id == *node_id) {
            return Ok(());
        }
        let text = format!("node {node_id} is not among the managers that this node knows");
        Err(Status::permission_denied(text))
    }
}

#[tonic::async_trait]
impl NodeEngine for EngineService {
    type ConnectEngineStream = Pin<Box<dyn Stream<Item = Result<EngineBytes, Status>> + Send>>;

    async fn connect_engine(
        &self,
        request: Request<Streaming<EngineBytes>>,
    ) -> Result<Response<Self::ConnectEngineStream>, Status> {
        let user = self.admit(&request)?;
        let starting = || Status::unavailable("the daemon of this node is starting");
        let answers = self.answers.get().ok_or_else(starting)?.clone();
        let (writer, sent) = outgoing();
        let gone = CancellationToken::new();
        let reader = UntilGone {
            reader: incoming(request.into_inner()),
            has_ended: false,
            gone: Box::pin(gone.clone().cancelled_owned()),
        };
        swarm_budget::spawn(answers.converse(join(reader, writer), user));
        let listening = gone.drop_guard();
        let answer = sent.map(move |message| {
            let _until_dropped = &listening;
            Ok(message)
        });
        Ok(Response::new(Box::pin(answer)))
    }
}

/// What a client sends. After its end, the next read waits until the client has gone, and fails then: whoever is still working
/// for it hears of that.
struct UntilGone<R> {
    reader: R,
    has_ended: bool,
    gone: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl<R: AsyncRead + Unpin> AsyncRead for UntilGone<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_ended {
            ready!(self.gone.as_mut().poll(cx));
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buffer))?;
        self.has_ended = buffer.filled().len() == before;
        Poll::Ready(Ok(()))
    }
}
