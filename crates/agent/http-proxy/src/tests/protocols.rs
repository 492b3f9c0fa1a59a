//! Streams, upgrades and addresses, from the listener to the task.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use swarm_api::{BackendProtocol, HttpRoute};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use super::harness::{
    Backend, Client, TestProxy, config, get, read_until, read_until_closed, route, service,
    within_deadline,
};
use crate::limits::Limits;
use crate::{Body, BodyError, Scheme};

#[tokio::test]
async fn bodies_stream_in_both_directions() {
    let echo = |request: Request<Incoming>| async { Response::new(request.into_body().into()) };
    let backend = Backend::start(echo).await;
    let grpc = HttpRoute { protocol: BackendProtocol::H2c.into(), ..route("", "/grpc") };
    let proxy = TestProxy::start(&config([service("a", backend.address, [route("", "/"), grpc])]));
    for (is_http2, is_grpc) in [(false, false), (true, false), (true, true)] {
        let stream = proxy.connect().await;
        let mut client =
            if is_http2 { Client::http2(stream).await } else { Client::http1(stream).await };
        let (sender, frames) = futures::channel::mpsc::unbounded::<Result<_, BodyError>>();
        let request = Request::post(if is_grpc { "/grpc" } else { "/" }).header("host", "a");
        let request = request.body(Body::boxed(StreamBody::new(frames))).unwrap();
        let mut body = client.start(request).await.unwrap().into_body();
        for message in ["one", "two"] {
            sender.unbounded_send(Ok(Frame::data(Bytes::from(message)))).unwrap();
            let frame = within_deadline(body.frame()).await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap(), message);
        }
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        sender.unbounded_send(Ok(Frame::trailers(trailers.clone()))).unwrap();
        drop(sender);
        let rest = within_deadline(body.collect()).await.unwrap();
        assert_eq!(rest.trailers(), is_grpc.then_some(&trailers));
    }
}

#[tokio::test]
async fn websocket_outlives_the_idle_timeout_and_its_route() {
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let service = service("a", backend.local_addr().unwrap(), [route("a.test", "/")]);
    let check_interval = Duration::from_millis(10);
    let limits = Limits { idle_timeout: check_interval, check_interval, ..Limits::default() };
    let proxy = TestProxy::with_limits(&config([service]), limits);
    let upgrade = "connection: keep-alive, Upgrade\r\nupgrade: websocket\r\n\r\n";
    let mut client = proxy.connect().await;
    let request = format!("GET / HTTP/1.1\r\nhost: a.test\r\n{upgrade}");
    client.write_all(request.as_bytes()).await.unwrap();
    let (mut server, _) = within_deadline(backend.accept()).await.unwrap();
    let request = read_until(&mut server, "\r\n\r\n").await;
    assert!(request.to_lowercase().contains("upgrade: websocket"), "{request}");
    server.write_all(format!("HTTP/1.1 101 OK\r\n{upgrade}hello").as_bytes()).await.unwrap();
    assert!(read_until(&mut client, "hello").await.starts_with("HTTP/1.1 101"));

    assert_eq!(proxy.proxy.apply(&config([])), []);
    // Returns when the idle timeout has closed this newer connection.
    let response = proxy.send_raw("GET / HTTP/1.1\r\nhost: a.test\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 404"), "{response}");
    client.write_all(b"ping").await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(read_until_closed(&mut server).await, "ping");
    server.write_all(b"pong").await.unwrap();
    drop(server);
    assert_eq!(read_until_closed(&mut client).await, "pong");
}

#[tokio::test]
async fn error_for_a_head_request_has_no_body() {
    let proxy = TestProxy::start(&config([]));
    let mut request = get("a.test", "/");
    *request.method_mut() = Method::HEAD;
    let response = Client::http2(proxy.connect().await).await.send(request).await;
    assert_eq!((response.status().as_u16(), response.body().as_str()), (404, ""));
}

#[tokio::test]
async fn dual_stack_listener_reports_both_address_families() {
    let backend = Backend::echo().await;
    let proxy = TestProxy::start(&config([service("a", backend.address, [route("", "/")])]));
    let listener = std::net::TcpListener::bind("[::]:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    proxy.proxy.serve(listener, Scheme::Http).unwrap();
    let ipv4 = (IpAddr::from(Ipv4Addr::LOCALHOST), "for=127.0.0.1;");
    for (address, forwarded) in [ipv4, (Ipv6Addr::LOCALHOST.into(), "for=\"[::1]\";")] {
        let mut client = Client::http1(TcpStream::connect((address, port)).await.unwrap()).await;
        assert_eq!(client.send(get("[::1]:80", "/")).await.status(), 200);
        let headers = backend.requests().pop().unwrap().headers;
        assert_eq!(headers["x-forwarded-for"], address.to_string());
        assert!(headers["forwarded"].to_str().unwrap().starts_with(forwarded));
    }
}
