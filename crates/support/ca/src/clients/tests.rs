use std::io;

use std::time::Duration;

use parking_lot::Mutex;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;
use swarm_api::time::timestamp;
use swarm_api::{ClientRole, NodeRole};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::*;
use crate::{Root, new_csr, pem_digest};

const HOUR: Duration = Duration::from_secs(3600);

/// An API listener with the allow-list `clients`.
struct TestServer {
    root: Root,
    tls: ApiTls,
    clients: Arc<Mutex<Vec<ApiClient>>>,
}

/// PEM-encoded certificate and key.
type CertAndKey = (String, String);

impl TestServer {
    fn new() -> Self {
        let root = Root::generate("c1", SystemTime::now()).unwrap();
        let (key, csr) = new_csr().unwrap();
        let names = vec!["m1".to_owned(), "127.0.0.1".to_owned()];
        let pem =
            root.issue_api_server_cert(&csr, "n1", names, "c1", HOUR, SystemTime::now()).unwrap();
        let clients = Arc::new(Mutex::new(Vec::<ApiClient>::new()));
        let allow_list = clients.clone();
        let find =
            move |digest: &str| allow_list.lock().iter().find(|c| c.digest == digest).cloned();
        let tls = ApiTls::new(&pem, &key, Arc::new(find)).unwrap();
        Self { root, tls, clients }
    }

    /// Adds a client that expires at `expiry` to the allow-list.
    fn add_client(&self, expiry: SystemTime) -> CertAndKey {
        let (key, csr) = new_csr().unwrap();
        let role = ClientRole::Admin;
        let pem = self.root.issue_client_cert(&csr, "ci", role, "c1", HOUR, SystemTime::now());
        let pem = pem.unwrap();
        let digest = pem_digest(&pem).unwrap();
        let expires_at = Some(timestamp(expiry));
        self.clients.lock().push(ApiClient { digest, expires_at, ..ApiClient::default() });
        (pem, key.to_string())
    }

    /// Connects to `name` and returns the server-side and client-side results.
    async fn connect(
        &self,
        name: &str,
        client_cert: Option<&CertAndKey>,
    ) -> (Result<ClientConnection, CaError>, io::Result<TlsStream<TcpStream>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = TlsConnector::from(Arc::new(self.client(client_cert)));
        let name = ServerName::try_from(name.to_owned()).unwrap();
        let accept = async {
            let (tcp, _) = listener.accept().await.unwrap();
            let mut accepted = ClientConnection::accept(&self.tls, tcp).await?;
            accepted.write_all(b"!").await.unwrap();
            Ok(accepted)
        };
        let connect = async {
            let mut stream = client.connect(name, TcpStream::connect(address).await?).await?;
            // In TLS 1.3 the client finishes its handshake before the server verifies it.
            stream.write_all(b"?").await?;
            stream.read_u8().await?;
            Ok(stream)
        };
        tokio::join!(accept, connect)
    }

    fn client(&self, client_cert: Option<&CertAndKey>) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.root.certificate().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .unwrap()
            .with_root_certificates(roots);
        let Some((certificate, key)) = client_cert else { return builder.with_no_client_auth() };
        let client_cert = Arc::new(certified_key(certificate, key).unwrap());
        builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client_cert)))
    }

    /// Returns the error reported to a rejected client.
    async fn rejection(&self, client_cert: Option<&CertAndKey>) -> String {
        let (accepted, connected) = self.connect("m1", client_cert).await;
        assert!(accepted.is_err());
        connected.err().unwrap().to_string()
    }
}

#[tokio::test]
async fn accepts_listed_client_on_all_server_names() {
    let server = TestServer::new();
    let client = server.add_client(SystemTime::now() + HOUR);
    for name in ["m1", "127.0.0.1"] {
        let (accepted, connected) = server.connect(name, Some(&client)).await;
        assert_eq!(accepted.unwrap().cert_digest(), server.clients.lock()[0].digest);
        connected.unwrap();
    }
    let (_, connected) = server.connect("m2", Some(&client)).await;
    assert!(connected.err().unwrap().to_string().contains("not valid for name"));
    assert!(
        server.tls.renew_at > SystemTime::now() && server.tls.renew_at < SystemTime::now() + HOUR
    );
}

#[tokio::test]
async fn rejected_client_receives_specific_alert() {
    let server = TestServer::new();
    let expired = server.add_client(SystemTime::now());
    assert!(server.rejection(Some(&expired)).await.contains("CertificateExpired"));
    server.clients.lock().clear();
    assert!(server.rejection(Some(&expired)).await.contains("CertificateRevoked"));
    assert!(server.rejection(None).await.contains("CertificateRequired"));
    // A certificate from another cluster.
    let foreign = TestServer::new();
    let (key, csr) = new_csr().unwrap();
    let now = SystemTime::now();
    let other = foreign.root.issue_client_cert(&csr, "ci", ClientRole::Admin, "c2", HOUR, now);
    let other = (other.unwrap(), key.to_string());
    assert!(server.rejection(Some(&other)).await.contains("UnknownCA"));
    let node = server.root.issue_node_cert(&csr, "n2", NodeRole::Manager, "c1", HOUR, now).unwrap();
    assert!(server.rejection(Some(&(node, key.to_string()))).await.contains("AccessDenied"));
}

#[tokio::test]
async fn revoking_client_aborts_connection() {
    let server = TestServer::new();
    let client = server.add_client(SystemTime::now() + HOUR);
    let (accepted, connected) = server.connect("m1", Some(&client)).await;
    let revoked = watch::Sender::new(false);
    let mut is_revoked = revoked.subscribe();
    let mut accepted = accepted.unwrap().close_on(async move {
        let _ = is_revoked.wait_for(|revoked| *revoked).await;
    });
    let _client = connected.unwrap();
    assert_eq!(accepted.read_u8().await.unwrap(), b'?');
    let (result, _) = tokio::join!(accepted.read_u8(), async { revoked.send(true) });
    assert_eq!(result.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    assert!(accepted.write_all(b"!").await.is_err());
}

#[tokio::test]
async fn alpn_distinguishes_swarmctl_from_docker_clients() {
    let server = TestServer::new();
    let (certificate, key) = server.add_client(SystemTime::now() + HOUR);
    let files =
        ClientCredentials::from_pem(server.root.certificate_pem(), &certificate, &key).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let accept = async {
        let (tcp, _) = listener.accept().await.unwrap();
        let mut accepted = ClientConnection::accept(&server.tls, tcp).await?;
        accepted.write_all(b"!").await.unwrap();
        Ok::<_, CaError>(accepted)
    };
    let (accepted, connected) = tokio::join!(accept, files.connect("127.0.0.1", address.port()));
    connected.unwrap();
    assert!(accepted.unwrap().is_grpc());
    let (accepted, _) = server.connect("m1", Some(&(certificate, key))).await;
    assert!(!accepted.unwrap().is_grpc());
    server.clients.lock().clear();
    let accept =
        async { ClientConnection::accept(&server.tls, listener.accept().await.unwrap().0).await };
    let (_, result) = tokio::join!(accept, files.connect("127.0.0.1", address.port()));
    let error = result.err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
    assert_eq!(error.to_string(), "the cluster has removed this client");
}

#[tokio::test]
async fn optional_client_auth_still_rejects_invalid_certificates() {
    let server = TestServer::new();
    let server = TestServer { tls: server.tls.with_optional_client_auth(), ..server };
    let (accepted, connected) = server.connect("m1", None).await;
    assert_eq!(accepted.unwrap().cert_digest(), "");
    connected.unwrap();
    let client = server.add_client(SystemTime::now() + HOUR);
    let (accepted, _) = server.connect("m1", Some(&client)).await;
    assert_eq!(accepted.unwrap().cert_digest(), server.clients.lock()[0].digest);
    server.clients.lock().clear();
    assert!(server.rejection(Some(&client)).await.contains("CertificateRevoked"));
}
