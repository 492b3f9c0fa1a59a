//! Connects the sign-in pages to the managers, and their users to the allow list.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_agent::session_state::SessionState;
use swarm_api::{ApiClient, Node, time};
use swarm_ca::{Caller, ClientInfo};
use swarm_client::Client;
use swarm_client::endpoint::manager_endpoints;
use swarm_control::sign_in::site::{self, TicketError, TicketRequest};
use swarm_rpc::authentication_client::AuthenticationClient;
use swarm_rpc::{SignInRequest, SignInResponse};
use swarm_web_ui::{Authenticator, SingleSignOn, TicketForm, User};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::transport::server::TcpConnectInfo;
use tower::ServiceExt;

use super::Site;
use crate::server::clients::ClientService;

/// Maximum time until the allow list has a client that the leader has just stored.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct ClientAuthenticator {
    /// The gRPC services are not `Sync`; the lock is held only to clone them.
    pub service: Mutex<ClientService>,
    pub session: watch::Receiver<SessionState>,
    pub site: Site,
    /// Canceled when the port is closed. Terminals outlive their HTTP connections.
    pub closed: CancellationToken,
}

impl ClientAuthenticator {
    /// Returns a user whose requests are authorized like those of a client with this digest.
    fn user_for(&self, client: ApiClient, remote_addr: Option<SocketAddr>) -> User {
        let digest = client.digest.clone();
        let info = ClientInfo { cert_digest: digest.clone(), remote_addr };
        let service = self.service.lock().clone().map_request(move |mut request: Request<Body>| {
            request.extensions_mut().insert(info.clone());
            request
        });

        let connection = Client::in_process(service).into();
        let session = self.session.clone();
        let closed = self.closed.clone();
        let is_revoked =
            move || closed.is_cancelled() || find_client(&session.borrow(), &digest).is_none();
        User::for_client(client, connection).with_revocation(is_revoked)
    }
}

impl Authenticator for ClientAuthenticator {
    fn is_server_name(&self, name: &str) -> bool {
        let is_ui_host = {
            let session = self.session.borrow();
            let settings = session.message.as_ref().and_then(|m| m.remote_access.as_ref());
            settings.and_then(|settings| settings.served_ui_host()) == Some(name)
        };
        is_ui_host || self.site.tls.borrow().as_ref().is_some_and(|tls| tls.is_valid_for(name))
    }

    fn sign_in(
        &self,
        request: SignInRequest,
        remote_addr: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<SignInResponse, Status>> {
        let mut request = tonic::Request::new(request);
        request.extensions_mut().insert(Caller::Anonymous);
        request.extensions_mut().insert(TcpConnectInfo { local_addr: None, remote_addr });

        let mut client = AuthenticationClient::new(self.service.lock().router.clone());
        Box::pin(async move { client.sign_in(request).await.map(tonic::Response::into_inner) })
    }

    fn user(&self, digest: String, remote_addr: Option<SocketAddr>) -> BoxFuture<'_, Option<User>> {
        let mut session = self.session.clone();
        Box::pin(async move {
            let listed = session.wait_for(|state| find_client(state, &digest).is_some());
            let state = timeout(PROPAGATION_TIMEOUT, listed).await.ok()?.ok()?;
            let client = find_client(&state, &digest)?;
            drop(state);
            Some(self.user_for(client, remote_addr))
        })
    }

    fn single_sign_on(&self) -> BoxFuture<'_, Option<SingleSignOn>> {
        Box::pin(async move {
            let view = self.site.view().await?;
            let cluster = view.cluster()?;
            let (_, provider) = view.provider_for_people()?;
            Some(SingleSignOn {
                authorization_url: provider.authorization_url.clone(),
                ui_url: cluster.remote_access().ui_url()?,
            })
        })
    }

    fn ticket_url(&self, form: TicketForm) -> BoxFuture<'_, Result<String, Status>> {
        Box::pin(async move {
            let view = self.site.view().await;
            let view = view.ok_or_else(|| Status::unavailable("this manager is not ready"))?;

            let TicketForm { pass, site, challenge, state } = &form;
            let request = TicketRequest { pass, site, challenge, state };
            site::ticket_url(&view, &request, SystemTime::now().into()).map_err(|error| match error
            {
                TicketError::NotSignedIn => Status::unauthenticated(error.to_string()),
                _ => Status::permission_denied(error.to_string()),
            })
        })
    }

    fn api_endpoints(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move {
            let Some(view) = self.site.view().await else { return Vec::new() };
            let Some(cluster) = view.cluster() else { return Vec::new() };

            let nodes: Vec<Node> = view.all::<Node>().cloned().collect();
            let (endpoints, is_listening) = manager_endpoints(&nodes, &cluster.remote_access());
            if is_listening { endpoints } else { Vec::new() }
        })
    }
}

/// Returns the client with this digest, unless it was removed or has expired. Invited users and
/// identity providers have an empty digest, which identifies nobody.
fn find_client(session: &SessionState, digest: &str) -> Option<ApiClient> {
    let client = session.find_api_client(|client| !digest.is_empty() && client.digest == digest)?;
    let expires_at = client.expires_at.as_ref().map_or(0, time::to_nanos);
    let has_expired = client.expired || time::unix_nanos(SystemTime::now()) >= expires_at;
    if has_expired { None } else { Some(client.clone()) }
}
