//! Certificate selection, passthrough and ACME challenges.

use std::io;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, HandshakeKind, RootCertStore,
    SupportedProtocolVersion,
};
use swarm_api::{
    BackendProtocol, CertificateAssignment, ChallengeAssignment, HttpRoute, RouteScheme,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::harness::{
    Backend, Client, TestProxy, config, get, read_until_closed, route, service, within_deadline,
};

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn issue(&self, host: &str) -> CertificateAssignment {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new([host.to_owned()]).unwrap();
        let chain_pem = params.signed_by(&key, &self.0).unwrap().pem();
        let key_pem = key.serialize_pem();
        CertificateAssignment { id: host.into(), hosts: vec![host.into()], chain_pem, key_pem }
    }

    fn client(&self, version: &'static SupportedProtocolVersion, alpn: &str) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_protocol_versions(&[version]).unwrap();
        let mut config = builder.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![alpn.into()];
        Arc::new(config)
    }
}

async fn connect(
    proxy: &TestProxy,
    client: &Arc<ClientConfig>,
    name: &'static str,
) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(proxy.https).await?;
    let connector = TlsConnector::from(client.clone());
    within_deadline(connector.connect(ServerName::try_from(name).unwrap(), stream)).await
}

fn assert_certificate(stream: &TlsStream<TcpStream>, expected: &CertificateAssignment) {
    let expected = CertificateDer::from_pem_slice(expected.chain_pem.as_bytes()).unwrap();
    assert_eq!(stream.get_ref().1.peer_certificates().unwrap()[0], expected);
}

fn tls_error(result: io::Result<TlsStream<TcpStream>>) -> rustls::Error {
    result.unwrap_err().downcast::<rustls::Error>().unwrap()
}

#[tokio::test]
async fn connection_serves_only_the_hosts_of_its_certificate() {
    let (authority, backend) = (Authority::new(), Backend::echo().await);
    let mut config = config([service("a", backend.address, [route("", "/")])]);
    config.certificates = ["*.x.test", "a.x.test", "127.0.0.1"].map(|h| authority.issue(h)).into();
    let proxy = TestProxy::start(&config);
    let tls = authority.client(&TLS13, "h2");
    assert_certificate(&connect(&proxy, &tls, "a.x.test").await.unwrap(), &config.certificates[1]);
    let error = tls_error(connect(&proxy, &tls, "other.test").await);
    assert_eq!(error, rustls::Error::AlertReceived(rustls::AlertDescription::UnrecognisedName));

    let mut client = Client::http2(connect(&proxy, &tls, "b.x.test").await.unwrap()).await;
    for (host, status) in [("b.x.test", 200), ("c.x.test", 200), ("a.x.test", 421), ("y", 421)] {
        assert_eq!(client.send(get(host, "/")).await.status(), status, "{host}");
    }
    assert_eq!(backend.requests()[0].headers["x-forwarded-proto"], "https");
    let mut without_name = Client::http2(connect(&proxy, &tls, "127.0.0.1").await.unwrap()).await;
    assert_eq!(without_name.send(get("a.x.test", "/")).await.status(), 200);
}

#[tokio::test]
async fn client_without_server_name_or_tls_gets_a_response() {
    let (authority, mut config) = (Authority::new(), config([]));
    config.certificates = vec![authority.issue("a.test")];
    let proxy = TestProxy::start(&config);
    let error = tls_error(connect(&proxy, &authority.client(&TLS13, "h2"), "127.0.0.1").await);
    assert!(matches!(error, rustls::Error::InvalidCertificate(_)), "{error}");
    let mut stream = TcpStream::connect(proxy.https).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    assert!(read_until_closed(&mut stream).await.ends_with("requires HTTPS.\n"));
}

#[tokio::test]
async fn sessions_resume_and_certificates_change_independently() {
    let (authority, backend) = (Authority::new(), Backend::echo().await);
    let mut config = config([service("a", backend.address, [route("", "/")])]);
    config.certificates = ["a.test", "b.test"].map(|host| authority.issue(host)).into();
    let proxy = TestProxy::start(&config);
    for version in [&TLS12, &TLS13] {
        let tls = authority.client(version, "http/1.1");
        for is_resumed in [false, true] {
            let stream = connect(&proxy, &tls, "a.test").await.unwrap();
            let kind = stream.get_ref().1.handshake_kind();
            assert_eq!(kind == Some(HandshakeKind::Resumed), is_resumed);
            let mut client = Client::http1(stream).await;
            config.certificates[0] = authority.issue("a.test");
            assert_eq!(proxy.proxy.apply(&config), []);
            assert_eq!(client.send(get("a.test", "/")).await.status(), 200);
        }
    }
    let previous = config.certificates[0].clone();
    config.certificates[0].key_pem = config.certificates[1].key_pem.clone();
    config.certificates[1] = authority.issue("b.test");
    assert_eq!(proxy.proxy.apply(&config).len(), 1);
    let tls = authority.client(&TLS13, "h2");
    assert_certificate(&connect(&proxy, &tls, "a.test").await.unwrap(), &previous);
    assert_certificate(&connect(&proxy, &tls, "b.test").await.unwrap(), &config.certificates[1]);
}

#[tokio::test]
async fn passthrough_forwards_a_fragmented_hello_unchanged() {
    let authority = Authority::new();
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let passthrough = HttpRoute {
        protocol: BackendProtocol::TlsPassthrough.into(),
        scheme: RouteScheme::Redirect.into(),
        ..route("a.x.test", "/")
    };
    let mut config = config([service("a", backend.local_addr().unwrap(), [passthrough])]);
    config.certificates = vec![authority.issue("*.x.test")];
    let proxy = TestProxy::start(&config);
    let tls = authority.client(&TLS13, "h2");
    let mut hello = Vec::new();
    let name = ServerName::try_from("a.x.test").unwrap();
    ClientConnection::new(tls.clone(), name).unwrap().write_tls(&mut hello).unwrap();
    let record = |data: &[u8]| [&[22, 3, 1, 0, data.len() as u8], data].concat();
    let records: Vec<u8> = hello[5..].chunks(50).flat_map(record).collect();
    let mut client = TcpStream::connect(proxy.https).await.unwrap();
    client.set_nodelay(true).unwrap();
    for segment in records.chunks(7) {
        client.write_all(segment).await.unwrap();
    }
    let (mut server, _) = within_deadline(backend.accept()).await.unwrap();
    let mut received = vec![0; records.len()];
    within_deadline(server.read_exact(&mut received)).await.unwrap();
    assert_eq!(received, records);
    server.write_all(b"response").await.unwrap();
    drop(server);
    assert_eq!(read_until_closed(&mut client).await, "response");

    assert_eq!(proxy.send(get("a.x.test", "/")).await.status(), 301);
    let mut coalesced = Client::http2(connect(&proxy, &tls, "b.x.test").await.unwrap()).await;
    assert_eq!(coalesced.send(get("a.x.test", "/")).await.status(), 421);
}

#[tokio::test]
async fn responds_to_pending_challenges() {
    let (authority, backend) = (Authority::new(), Backend::echo().await);
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["a.test".to_owned()]).unwrap();
    params.custom_extensions.push(CustomExtension::new_acme_identifier(&[7; 32]));
    let mut config = config([service("a", backend.address, [route("", "/")])]);
    config.challenges = vec![ChallengeAssignment {
        id: "1".into(),
        host: "a.test".into(),
        token: "token".into(),
        key_authorization: "token.key".into(),
        certificate_pem: params.signed_by(&key, &authority.0).unwrap().pem(),
        key_pem: key.serialize_pem(),
    }];
    let proxy = TestProxy::start(&config);
    let path = "/.well-known/acme-challenge/token";
    assert_eq!(proxy.send(get("a.test", path)).await.body(), "token.key");
    assert_eq!(*proxy.send(get("b.test", path)).await.body(), format!("GET {path}"));

    // This client does not know the critical extension, so its error shows that it has received the
    // challenge certificate.
    let error = tls_error(connect(&proxy, &authority.client(&TLS13, "acme-tls/1"), "a.test").await);
    assert!(matches!(error, rustls::Error::InvalidCertificate(_)), "{error}");
    assert_ne!(error, rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer));
    let error = tls_error(connect(&proxy, &authority.client(&TLS13, "h2"), "a.test").await);
    assert!(matches!(error, rustls::Error::AlertReceived(_)), "{error}");
}
