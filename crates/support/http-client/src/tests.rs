//! Tests against servers on loopback.

mod server;

use std::sync::Arc;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};

use self::server::{AUTHENTICATED, Server};
use super::*;

/// An origin that only the test's proxy serves.
const PROXIED: &str = "http://192.0.2.1";

fn direct() -> Options {
    Options { proxies: ProxySettings::default(), ..Options::download(Duration::from_secs(30)) }
}

fn through(proxy: &Server) -> Options {
    Options { proxies: ProxySettings::all(&proxy.alias), ..direct() }
}

async fn get(url: &str, options: Options) -> Result<StatusCode, Error> {
    Ok(Client::new(url, options)?.get(url).send().await?.status())
}

#[tokio::test]
async fn credentials_end_at_the_first_redirect_to_another_origin() {
    let server = Server::start(None).await;
    let Server { origin, alias, port, .. } = &server;
    let redirects = format!("307/{origin}/307/{alias}/302/{alias}/302/{origin}/200");
    let url = format!("http://user:password@127.0.0.1:{port}/{redirects}");

    let request = Client::new(&url, direct()).unwrap().get(&url);
    request.header("x-api-key", "secret").header("range", "bytes=1-").send().await.unwrap();

    assert_eq!(server.received("authorization"), [true, true, false, false, false]);
    assert_eq!(server.received("secret"), [true, true, false, false, false]);
    assert_eq!(server.received("referer"), [false; 5]);
    assert_eq!(server.received("bytes=1-"), [true; 5]);
}

#[tokio::test]
async fn body_does_not_follow_a_redirect_to_another_origin() {
    for status in [302, 303, 307, 308] {
        let server = Server::start(None).await;
        let url = format!("{0}/307/{0}/{status}/{1}/200", server.origin, server.alias);

        let request = Client::new(&url, direct()).unwrap().post(&url);
        let result = request.body(b"secret".to_vec()).send().await;

        if status < 307 {
            assert_eq!(server.received("secret"), [true, true, false]);
        } else {
            assert!(matches!(result, Err(Error::OtherOrigin { .. })));
            assert_eq!(server.received("secret"), [true, true]);
        }
    }
}

#[tokio::test]
async fn empty_body_has_a_length_if_the_method_expects_content() {
    let server = Server::start(None).await;
    let url = format!("{}/200", server.origin);
    let client = Client::new(&url, direct()).unwrap();

    for method in [Method::POST, Method::PUT, Method::PATCH, Method::GET] {
        client.request(method, &url).send().await.unwrap();
    }

    assert_eq!(server.received("content-length: 0"), [true, true, true, false]);
}

#[tokio::test]
async fn link_receives_credentials_only_by_delegation() {
    let server = Server::start(None).await;
    let link = format!("{}/302/{}/200", server.alias, server.origin);
    let request = |origin: &str| {
        Client::new(origin, direct()).unwrap().get(&link).header("authorization", "secret")
    };

    request(&server.origin).send().await.unwrap();
    request(&server.origin).delegate_credentials().send().await.unwrap();
    assert_eq!(server.received("secret"), [false, false, true, false]);

    let downgraded = request("https://127.0.0.1").delegate_credentials().send().await;
    assert!(matches!(downgraded, Err(Error::PlainTextCredentials { .. })));
}

#[tokio::test]
async fn only_the_origin_can_challenge() {
    let Server { origin, alias, .. } = Server::start(None).await;
    let client = Client::new(&origin, direct()).unwrap();

    for (url, is_challenge) in [
        (format!("{origin}/307/{origin}/401"), true),
        (format!("{origin}/307/{alias}/401"), false),
        (format!("{origin}/307/{alias}/307/{origin}/401"), false),
        (format!("{alias}/401"), false),
    ] {
        let response = client.get(&url).send().await.unwrap();
        assert_eq!(response.is_challenge(), is_challenge, "{url}");
        assert_eq!(response.headers().contains_key("www-authenticate"), is_challenge, "{url}");
    }
}

#[tokio::test]
async fn redirects_and_links_cannot_reach_local_services() {
    let server = Server::start(None).await;
    let victim = Server::start(None).await;
    let client = Client::new(&server.alias, direct()).unwrap();

    for host in ["localhost", "127.0.0.1", "0x7f.1", "2130706433", "0.0.0.0", "[::ffff:7f00:1]"] {
        let link = format!("http://{host}:{}/200", victim.port);
        for url in [format!("{}/302/{link}", server.alias), link] {
            let error = client.get(&url).send().await.err();
            assert!(matches!(error, Some(Error::LocalAddress { .. })), "{url}: {error:?}");
        }
    }
    assert!(victim.received("GET").is_empty());
}

#[tokio::test]
async fn proxy_does_not_bypass_the_address_check() {
    let proxy = Server::start(None).await;
    let redirect_to =
        async |target: &str| get(&format!("{PROXIED}/302/{target}/200"), through(&proxy)).await;

    assert_eq!(redirect_to("http://203.0.113.77").await, Ok(StatusCode::OK));
    assert!(matches!(redirect_to("http://10.0.0.1").await, Err(Error::PrivateAddress { .. })));
    for target in ["http://169.254.169.254", proxy.alias.as_str()] {
        assert!(matches!(redirect_to(target).await, Err(Error::LocalAddress { .. })), "{target}");
    }
}

#[tokio::test]
async fn loopback_bypasses_the_proxy() {
    let proxy = Server::start(None).await;
    let server = Server::start(None).await;

    for origin in [server.origin.as_str(), server.alias.as_str(), PROXIED] {
        get(&format!("{origin}/200"), through(&proxy)).await.unwrap();
    }
    assert_eq!(proxy.received(PROXIED), [true]);
}

#[tokio::test]
async fn default_client_stays_with_its_origin() {
    let Server { origin, alias, .. } = Server::start(None).await;
    let client = Client::new(&origin, Options::default()).unwrap();

    let response = client.get(format!("{origin}/302/{alias}/200")).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::FOUND);
    assert!(matches!(client.get(alias).send().await, Err(Error::OtherOrigin { .. })));
}

#[tokio::test]
async fn limits_size_and_time() {
    let url = format!("{}/200", Server::start(None).await.origin);
    let client = Client::new(&url, direct()).unwrap();
    let read = async |limit| client.get(&url).send().await.unwrap().bytes(limit).await;
    assert_eq!(read(5).await.unwrap(), "hello");
    assert_eq!(read(4).await, Err(Error::TooLarge { limit: 4 }));

    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let request = Client::new(&url, direct()).unwrap().get(&url);
    assert_eq!(request.timeout(Duration::from_millis(50)).send().await.err(), Some(Error::Timeout));
}

#[tokio::test]
async fn error_names_the_cause_without_the_url() {
    let error = get("http://user:secret@127.0.0.1:1/secret", direct()).await.unwrap_err();

    assert!(error.is_connect() && error.to_string().contains("Connection refused"), "{error}");
    assert!(!format!("{error:?}").contains("secret"), "{error:?}");
}

fn self_signed(params: &CertificateParams) -> Identity {
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap().pem().into_bytes();
    Identity { certificate, key: key.serialize_pem().into_bytes() }
}

/// Starts a server that accepts its own certificate as an optional client certificate.
async fn tls_server(identity: &Identity) -> Server {
    let provider = Arc::new(default_provider());
    let certificate = CertificateDer::from_pem_slice(&identity.certificate).unwrap();
    let key = PrivateKeyDer::from_pem_slice(&identity.key).unwrap();

    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());

    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.allow_unauthenticated().build().unwrap())
        .with_single_cert(vec![certificate], key);
    Server::start(Some(config.unwrap())).await
}

#[tokio::test]
async fn trusted_self_signed_certificate_must_match_the_name_and_be_current() {
    for (name, years, is_accepted) in [
        ("localhost", 2000..3000, true),
        ("other.test", 2000..3000, false),
        ("localhost", 1980..1990, false),
        ("localhost", 2990..3000, false),
    ] {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = date_time_ymd(years.start, 1, 1);
        params.not_after = date_time_ymd(years.end, 1, 1);
        let identity = self_signed(&params);
        let url = format!("{}/200", tls_server(&identity).await.alias);
        let connect = async |tls| get(&url, Options { tls, ..direct() }).await;

        let result = connect(Tls::trusting(identity.certificate)).await;
        assert_eq!(result.is_ok(), is_accepted, "{name}, {years:?}: {result:?}");

        assert!(matches!(connect(Tls::default()).await, Err(Error::Tls { .. })));
        connect(Tls { skip_verify: true, ..Tls::default() }).await.unwrap();
    }
}

#[tokio::test]
async fn client_certificate_is_presented_only_to_the_origin() {
    let identity = self_signed(&CertificateParams::new(["localhost".to_owned()]).unwrap());
    let origin = tls_server(&identity).await;
    let other = tls_server(&identity).await;
    let tls = Tls { identity: Some(identity.clone()), ..Tls::trusting(identity.certificate) };

    let url = format!("{}/307/{}/200", origin.alias, other.alias);
    get(&url, Options { tls, ..direct() }).await.unwrap();

    assert_eq!(origin.received(AUTHENTICATED), [true]);
    assert_eq!(other.received(AUTHENTICATED), [false]);
}
