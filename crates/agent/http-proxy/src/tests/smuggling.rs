//! Requests whose length a task could determine differently from the proxy.

use bytes::Bytes;
use http::Request;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use super::harness::{
    Backend, TestProxy, config, get, read_until, route, service, within_deadline,
};

/// The proxy has no route for this request.
const SMUGGLED: &str = "GET /smuggled HTTP/1.1\r\nhost: internal\r\n\r\n";

async fn start() -> (Backend, TestProxy) {
    let backend = Backend::echo().await;
    let proxy = TestProxy::start(&config([service("a", backend.address, [route("a.test", "/")])]));
    (backend, proxy)
}

/// Asserts that the next client gets its response, and that the backend has seen nothing ambiguous.
async fn assert_not_poisoned(backend: &Backend, proxy: &TestProxy) {
    assert_eq!(proxy.send(get("a.test", "/next")).await.body(), "GET /next");
    for request in backend.requests() {
        assert_ne!(request.uri, "/smuggled");
        let count = |name: &str| request.headers.get_all(name).iter().count();
        assert!(count("content-length") + count("transfer-encoding") <= 1, "{request:?}");
    }
}

#[tokio::test]
async fn ambiguous_length_is_rejected() {
    let (backend, proxy) = start().await;
    for (headers, status) in [
        ("content-length: 5\r\ncontent-length: 50", "400"),
        ("content-length: 5, 50", "400"),
        ("content-length: +5", "400"),
        ("content-length: 0x5", "400"),
        ("content-length : 5", "400"),
        ("content-length: 5\r\ntransfer-encoding: xchunked", "400"),
        ("content-length: 5\r\ntransfer-encoding : chunked", "400"),
        ("content-length: 5\r\ntransfer-encoding:\r\n chunked", "400"),
        ("content-length: 5\r\ntransfer-encoding:\x0bchunked", "400"),
        ("content-length: 5\r\nx: y\rtransfer-encoding: chunked", "400"),
        ("transfer-encoding: chunked\r\ntransfer-encoding: identity", "400"),
        ("transfer-encoding: chunked\r\ntransfer-encoding: chunked", "501"),
        ("transfer-encoding: gzip, chunked", "501"),
    ] {
        let head = format!("POST / HTTP/1.1\r\nhost: a.test\r\n{headers}\r\n\r\n");
        let response = proxy.send_raw(&format!("{head}0\r\n\r\n{SMUGGLED}")).await;
        assert_eq!(&response[9..12], status, "{headers:?}");
        assert_eq!(response.matches("HTTP/1.1 ").count(), 1, "{response}");
    }
    assert!(backend.requests().is_empty());
}

#[tokio::test]
async fn chunked_encoding_overrides_length_and_ends_the_connection() {
    let (backend, proxy) = start().await;
    let length = SMUGGLED.len();
    let head = "POST / HTTP/1.1\r\nhost: a.test\r\ntransfer-encoding: chunked\r\ncontent-length";
    let cl_te = format!("{head}: {}\r\n\r\n0\r\n\r\n{SMUGGLED}", length + 5);
    let response = proxy.send_raw(&cl_te).await;
    assert!(response.ends_with("\r\n\r\nPOST /"), "{response}");
    let te_cl = format!("{head}: 4\r\n\r\n{length:x}\r\n{SMUGGLED}\r\n0\r\n\r\n");
    let response = proxy.send_raw(&te_cl).await;
    assert!(response.ends_with(&format!("POST / {}", SMUGGLED.trim_end())), "{response}");
    assert_not_poisoned(&backend, &proxy).await;
}

#[tokio::test]
async fn malformed_chunks_end_the_connection() {
    let (backend, proxy) = start().await;
    let head = "POST / HTTP/1.1\r\nhost: a.test\r\ntransfer-encoding: chunked\r\n\r\n";
    for chunk in ["1\nx\r\n", "1;a\nb\r\nx\r\n", "1\r\nxyz", "-1\r\n", "10000000000000001\r\nx\r\n"]
    {
        let response = proxy.send_raw(&format!("{head}{chunk}0\r\n\r\n{SMUGGLED}")).await;
        assert!(response.starts_with("HTTP/1.1 400"), "{chunk:?}: {response}");
        assert_eq!(response.matches("HTTP/1.1 ").count(), 1, "{response}");
    }
    assert_not_poisoned(&backend, &proxy).await;
}

#[tokio::test]
async fn http2_body_cannot_become_a_request() {
    let (backend, proxy) = start().await;
    let (mut client, connection) = h2::client::handshake(proxy.connect().await).await.unwrap();
    tokio::spawn(connection);
    for (method, length) in [("POST", Some("0")), ("POST", Some("999")), ("GET", None)] {
        let mut request = Request::builder().method(method).uri("http://a.test/");
        if let Some(length) = length {
            request = request.header("content-length", length);
        }
        client = client.ready().await.unwrap();
        let (response, mut body) = client.send_request(request.body(()).unwrap(), false).unwrap();
        body.send_data(Bytes::from_static(SMUGGLED.as_bytes()), true).unwrap();
        let response = within_deadline(response).await;
        assert_eq!(response.is_ok(), length.is_none(), "{method} {length:?}");
        assert_not_poisoned(&backend, &proxy).await;
    }
}

#[tokio::test]
async fn trailers_cannot_add_headers() {
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let service = service("a", backend.local_addr().unwrap(), [route("a.test", "/")]);
    let proxy = TestProxy::start(&config([service]));
    let mut client = proxy.connect().await;
    let head = "POST / HTTP/1.1\r\nhost: a.test\r\ntransfer-encoding: chunked\r\ntrailer: x-user";
    let request = format!("{head}\r\n\r\n1\r\na\r\n0\r\nx-user: admin\r\n\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    let (mut server, _) = within_deadline(backend.accept()).await.unwrap();
    read_until(&mut server, "\r\n\r\n").await;
    assert_eq!(read_until(&mut server, "\r\n\r\n").await, "1\r\na\r\n0\r\n\r\n");
}

#[tokio::test]
async fn upgrade_cannot_open_a_tunnel_for_http() {
    let (backend, proxy) = start().await;
    let last = "GET /smuggled HTTP/1.1\r\nhost: internal\r\nconnection: close\r\n\r\n";
    for (protocol, is_forwarded) in [("h2c", false), ("websocket, H2C", false), ("websocket", true)]
    {
        let upgrade = format!("connection: upgrade\r\nupgrade: {protocol}\r\nhttp2-settings: A");
        let request = format!("GET / HTTP/1.1\r\nhost: a.test\r\n{upgrade}\r\n\r\n{last}");
        // The backend does not switch protocols, so the proxy must route the second request.
        let response = proxy.send_raw(&request).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        let headers = backend.requests().pop().unwrap().headers;
        assert_eq!(headers.contains_key("upgrade"), is_forwarded);
        assert!(!headers.contains_key("http2-settings"));
    }
    assert_not_poisoned(&backend, &proxy).await;
}
