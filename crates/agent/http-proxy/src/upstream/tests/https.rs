//! Tasks that speak only HTTPS.

use std::sync::Arc;

use http::{HeaderValue, Method};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use swarm_api::{BackendProtocol, HttpRoute};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::fixture::{CLIENT, Fixture, SERVICE, call, get, read_until, request, task, text};
use super::protocols::connect_through;
use crate::body::Body;
use crate::upstream::{Error, Target};

fn https_target(fixture: &Fixture) -> Target {
    let protocol = BackendProtocol::Https.into();
    let route = HttpRoute { port: fixture.port.into(), protocol, ..HttpRoute::default() };
    fixture.upstreams.target(SERVICE, &route)
}

/// Performs the handshake with a self-signed certificate for a name that no request has.
async fn accept(stream: TcpStream) -> TlsStream<TcpStream> {
    let issued = rcgen::generate_simple_self_signed(["appliance.invalid".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key)
        .unwrap();
    TlsAcceptor::from(Arc::new(config)).accept(stream).await.unwrap()
}

async fn send(stream: &mut TlsStream<TcpStream>, data: &str) {
    stream.write_all(data.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}

#[tokio::test]
async fn connection_is_reused_only_for_its_server_name() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let reply_with_server_name = |stream: TcpStream| async move {
        let mut stream = accept(stream).await;
        let name = stream.get_ref().1.server_name().unwrap_or("none").to_owned();
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{name}", name.len());
        while !read_until(&mut stream, "\r\n\r\n").await.is_empty() {
            send(&mut stream, &response).await;
        }
    };
    let connections = fixture.listen(&a, reply_with_server_name).await;

    let target = https_target(&fixture);
    for (host, expected) in
        [("web.test", "web.test"), ("[::1]:443", "none"), ("WEB.test:8443", "web.test")]
    {
        let mut request = request(Method::GET, Body::empty());
        request.headers_mut().insert("host", HeaderValue::from_static(host));
        assert_eq!(text(target.send(request, &CLIENT).await.unwrap()).await, expected);
    }
    assert_eq!(connections.accepted(), 2);
}

#[tokio::test]
async fn response_can_end_without_close_notify() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let reply_and_close = |stream: TcpStream| async move {
        let mut stream = accept(stream).await;
        read_until(&mut stream, "\r\n\r\n").await;
        send(&mut stream, "HTTP/1.0 200 OK\r\n\r\nbody").await;
    };
    fixture.listen(&a, reply_and_close).await;

    assert_eq!(get(&https_target(&fixture)).await, "body");
}

#[tokio::test]
async fn websocket_is_tunneled() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let switch_and_echo = |stream: TcpStream| async move {
        let mut stream = accept(stream).await;
        read_until(&mut stream, "\r\n\r\n").await;
        send(&mut stream, "HTTP/1.1 101 OK\r\nupgrade: websocket\r\n\r\nearly ").await;
        let message = read_until(&mut stream, "data").await;
        send(&mut stream, &message).await;
    };
    fixture.listen(&a, switch_and_echo).await;

    let mut client = connect_through(https_target(&fixture)).await;
    let head =
        "GET / HTTP/1.1\r\nhost: web.test\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    client.write_all(head.as_bytes()).await.unwrap();
    let response = read_until(&mut client, "\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 101"), "{response}");

    client.write_all(b"data").await.unwrap();
    let mut received = String::new();
    client.read_to_string(&mut received).await.unwrap();
    assert_eq!(received, "early data");
}

#[tokio::test]
async fn task_without_tls_gets_no_request() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    fixture.serve_name(&a).await;

    let error = call(&https_target(&fixture), Method::GET, "").await.unwrap_err();
    assert!(matches!(error, Error::Connect(_)), "{error}");
}
