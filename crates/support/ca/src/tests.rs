//! TLS tests over loopback: accepted, rejected and revoked peers.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use swarm_api::NodeRole;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use crate::credentials::anonymous_tls;
use crate::trust::{TimeCheck, TrustStore, Verifier, provider};
use crate::*;

const DAY: Duration = Duration::from_secs(24 * 3600);
const HOUR: Duration = Duration::from_secs(3600);

struct TestNode {
    node: &'static str,
    role: NodeRole,
    cluster: &'static str,
    validity: Duration,
    /// Time of issuance, by the issuer's clock.
    issued: SystemTime,
    /// Time of receipt, by the node's clock.
    received: SystemTime,
}

impl TestNode {
    fn new(node: &'static str, role: NodeRole) -> Self {
        let now = SystemTime::now();
        Self { node, role, cluster: "c1", validity: DAY, issued: now, received: now }
    }

    fn issued_by(&self, root: &Root) -> Credentials {
        let (key, csr) = new_csr().unwrap();
        let Self { node, role, cluster, validity, issued, received } = *self;
        let pem = root.issue_node_cert(&csr, node, role, cluster, validity, issued).unwrap();
        let identity = Identity::new(pem, key, root.certificate_pem().into()).unwrap();
        Credentials::new(identity.with_received_at(received))
    }
}

fn root() -> Root {
    Root::generate("c1", SystemTime::now()).unwrap()
}

fn manager(root: &Root) -> Credentials {
    TestNode::new("m1", NodeRole::Manager).issued_by(root)
}

fn worker(root: &Root) -> Credentials {
    TestNode::new("w1", NodeRole::Worker).issued_by(root)
}

/// Connects a client configured with `tls` to `server`. Returns the server-side and client-side
/// results.
async fn connect(
    server: &Credentials,
    tls: ClientConfig,
    name: &str,
) -> (Result<Connection, CaError>, io::Result<tokio_rustls::client::TlsStream<TcpStream>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let accept = async {
        let (tcp, _) = listener.accept().await.unwrap();
        Connection::accept(server, tcp).await
    };
    let connect = async {
        let name = ServerName::try_from(name.to_owned()).unwrap();
        let tcp = TcpStream::connect(addr).await?;
        let mut stream = TlsConnector::from(Arc::new(tls)).connect(name, tcp).await?;
        // In TLS 1.3 the client finishes its handshake before the server verifies it.
        stream.write_all(b"?").await?;
        Ok(stream)
    };
    tokio::join!(accept, connect)
}

/// Returns the caller identified by the server, or the handshake error.
async fn handshake(
    server: &Credentials,
    client: &Credentials,
    name: &str,
) -> Result<Caller, String> {
    let (accepted, connected) = connect(server, client.client_tls().unwrap(), name).await;
    connected.map_err(|e| format!("client: {e}"))?;
    use tonic::transport::server::Connected;
    accepted.map(|c| c.connect_info()).map_err(|e| format!("server: {e}"))
}

#[tokio::test]
async fn members_are_identified_by_id_and_role() {
    let root = root();
    let caller = handshake(&manager(&root), &worker(&root), "swarm-manager").await.unwrap();
    let cluster_id = "c1".to_owned();
    let expected = Caller::Node { node_id: "w1".into(), role: NodeRole::Worker, cluster_id };
    assert_eq!(caller, expected);
    handshake(&manager(&root), &worker(&root), "m1").await.unwrap();
}

#[tokio::test]
async fn rejects_wrong_server_role_or_id() {
    let root = root();
    let message = handshake(&worker(&root), &manager(&root), "swarm-manager").await.unwrap_err();
    assert!(message.starts_with("client: ") && message.contains("not valid for name"), "{message}");
    let message = handshake(&manager(&root), &worker(&root), "m2").await.unwrap_err();
    assert!(message.contains("not valid for name"), "{message}");
    // The name matches, but the role does not.
    let impostor = TestNode::new("swarm-manager", NodeRole::Worker).issued_by(&root);
    let message = handshake(&impostor, &manager(&root), "swarm-manager").await.unwrap_err();
    assert!(message.contains("node swarm-manager is not a manager"), "{message}");
}

#[tokio::test]
async fn both_sides_reject_foreign_root_or_cluster() {
    let (trusted, foreign) = (root(), root());
    let message =
        handshake(&manager(&trusted), &worker(&foreign), "swarm-manager").await.unwrap_err();
    assert!(message.starts_with("client: "), "{message}");
    // Same root CA, different cluster ID.
    let outsider = TestNode { cluster: "c2", ..TestNode::new("x", NodeRole::Manager) };
    let message = handshake(&outsider.issued_by(&trusted), &worker(&trusted), "swarm-manager")
        .await
        .unwrap_err();
    assert!(message.contains("the certificate belongs to swarm c2, expected c1"), "{message}");
    // The server checks the cluster ID independently of the client.
    let tls = outsider.issued_by(&trusted).client_tls().unwrap();
    let (accepted, _) = connect(&manager(&trusted), tls, "swarm-manager").await;
    assert!(accepted.is_err());
}

#[tokio::test]
async fn server_verifies_client_cluster_id() {
    let root = root();
    let outsider =
        TestNode { cluster: "c2", ..TestNode::new("x", NodeRole::Manager) }.issued_by(&root);
    let trust = Arc::new(TrustStore::from_pem(root.certificate_pem()).unwrap());
    let permissive = Arc::new(Verifier::new(trust, TimeCheck::Skip, None));
    let tls = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(permissive)
        .with_client_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(
            outsider.identity().certified_key(),
        )));
    let (accepted, _) = connect(&manager(&root), tls, "swarm-manager").await;
    let message = accepted.err().unwrap().to_string();
    assert!(message.contains("the certificate belongs to swarm c2, expected c1"), "{message}");
}

#[tokio::test]
async fn client_without_certificate_is_anonymous() {
    let root = root();
    let trust = Arc::new(TrustStore::from_pem(root.certificate_pem()).unwrap());
    let verifier = Arc::new(Verifier::new(trust, TimeCheck::Corrected(0), None));
    let tls = anonymous_tls(verifier).unwrap();
    let (accepted, connected) = connect(&manager(&root), tls, "swarm-manager").await;
    connected.unwrap();
    use tonic::transport::server::Connected;
    assert_eq!(accepted.unwrap().connect_info(), Caller::Anonymous);
}

#[tokio::test]
async fn rejects_tls_1_2() {
    let root = root();
    let mut roots = RootCertStore::empty();
    let pem = root.certificate_pem().as_bytes();
    roots.add(CertificateDer::from_pem_slice(pem).unwrap()).unwrap();
    for (version, is_allowed) in [(&TLS12, false), (&TLS13, true)] {
        let tls = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let (accepted, connected) = connect(&manager(&root), tls, "swarm-manager").await;
        assert_eq!((accepted.is_ok(), connected.is_ok()), (is_allowed, is_allowed), "{version:?}");
    }
}

#[tokio::test]
async fn both_sides_reject_expired_certificate() {
    let root = root();
    let issued_at = SystemTime::now() - DAY * 9;
    let expired = |node, role| {
        TestNode { issued: issued_at, received: issued_at, ..TestNode::new(node, role) }
            .issued_by(&root)
    };
    for (server, client) in [
        (expired("m1", NodeRole::Manager), worker(&root)),
        (manager(&root), expired("w1", NodeRole::Worker)),
    ] {
        let message = handshake(&server, &client, "swarm-manager").await.unwrap_err();
        assert!(message.to_lowercase().contains("expired"), "{message}");
    }
}

#[tokio::test]
async fn short_lived_certificates_tolerate_clock_skew() {
    let root = root();
    let now = SystemTime::now();
    // The host clock cannot be changed, so skew the cluster clock instead.
    for cluster_time in [now, now - (DAY - HOUR), now + (DAY - HOUR)] {
        let issue = |node, role| {
            TestNode {
                validity: HOUR,
                issued: cluster_time,
                received: now,
                ..TestNode::new(node, role)
            }
            .issued_by(&root)
        };
        let (server, client) = (issue("m1", NodeRole::Manager), issue("w1", NodeRole::Worker));
        handshake(&server, &client, "swarm-manager").await.unwrap();
        // A joining node has not measured its clock offset yet.
        let trust = Arc::new(TrustStore::from_pem(root.certificate_pem()).unwrap());
        let ahead = TimeCheck::Corrected(MAX_SKEW.as_secs().try_into().unwrap());
        let tls = anonymous_tls(Arc::new(Verifier::new(trust, ahead, None))).unwrap();
        connect(&server, tls, "swarm-manager").await.1.unwrap();
    }
}

#[tokio::test]
async fn disconnect_aborts_matching_connections() {
    let root = root();
    let server = manager(&root);
    let tls = || worker(&root).client_tls().unwrap();
    let (accepted, connected) = connect(&server, tls(), "swarm-manager").await;
    let (mut accepted, _client) = (accepted.unwrap(), connected.unwrap());
    assert_eq!(accepted.read_u8().await.unwrap(), b'?');
    let is_node = |caller: &Caller, id: &str| match caller {
        Caller::Node { node_id, .. } => node_id == id,
        _ => false,
    };
    let node_filter = |id: &'static str| move |caller: &Caller| is_node(caller, id);
    assert_eq!(server.disconnect(node_filter("w2")), 0);
    assert_eq!(server.disconnect(node_filter("w1")), 1);
    let error = accepted.read_u8().await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    assert!(accepted.write_all(b"!").await.is_err());
    drop(accepted);
    assert_eq!(
        server.disconnect(node_filter("w1")),
        0,
        "dropped connection should be unregistered"
    );
}

#[tokio::test]
async fn removing_root_closes_only_affected_connections() {
    let (old, new) = (root(), root());
    let server = manager(&old);
    let both = format!("{}{}", old.certificate_pem(), new.certificate_pem());
    server.replace(server.identity().with_roots(&both).unwrap());
    let trusting = |credentials: Credentials| {
        credentials.replace(credentials.identity().with_roots(&both).unwrap());
        credentials.client_tls().unwrap()
    };
    let (former, _a) = connect(&server, trusting(worker(&old)), "swarm-manager").await;
    let (renewed, _b) = connect(&server, trusting(worker(&new)), "swarm-manager").await;
    let (mut former, mut renewed) = (former.unwrap(), renewed.unwrap());
    server.replace(server.identity().with_roots(new.certificate_pem()).unwrap());
    assert_eq!(former.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    assert_eq!(renewed.read_u8().await.unwrap(), b'?');
}

#[tokio::test]
async fn server_learns_the_traffic_of_a_connection() {
    let root = root();
    for traffic in [crate::Traffic::Control, crate::Traffic::Transfer] {
        let mut tls = worker(&root).client_tls().unwrap();
        tls.alpn_protocols = traffic.protocols();

        let (accepted, _client) = connect(&manager(&root), tls, "swarm-manager").await;
        assert_eq!(accepted.unwrap().traffic(), traffic);
    }
}

/// Returns an attempt that leads to `server`.
fn attempt_to(server: Credentials) -> Attempt {
    Box::pin(async move {
        let (local, remote) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            if let Ok(mut connection) = Connection::accept(&server, remote).await {
                let _ = connection.read_u8().await;
            }
        });
        Ok(Box::new(local) as Box<dyn Transport>)
    })
}

#[tokio::test]
async fn falls_back_if_another_node_has_the_address_and_verifies_both_paths() {
    let root = root();
    let other = TestNode::new("w2", NodeRole::Worker).issued_by(&root);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let server = other.clone();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let _ = Connection::accept(&server, tcp).await;
        }
    });

    let name = ServerName::try_from("w1").unwrap();
    let tls = manager(&root).client_tls().unwrap();
    let genuine = Some(attempt_to(worker(&root)));
    assert!(crate::dial::connect(&addr, name.clone(), tls.clone(), genuine).await.is_ok());

    let redirected = crate::dial::connect(&addr, name, tls, Some(attempt_to(other))).await;
    let error = redirected.err().unwrap().to_string();
    assert!(error.contains("; reverse connection: invalid peer certificate"), "{error}");
}
