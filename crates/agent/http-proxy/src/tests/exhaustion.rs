//! Clients that try to exhaust connections, memory or time.

use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use http::{HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::body::Incoming;
use swarm_api::{HttpMaintenance, HttpMiddleware, HttpRoute};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::harness::{
    Backend, Client, TestProxy, config, get, read_until_closed, route, service, wait_until,
    within_deadline,
};
use crate::limits::{Limits, MAX_HEADER_BYTES};
use crate::{Body, BodyError, Scheme};

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
const END_STREAM_AND_HEADERS: u8 = 5;
const ENHANCE_YOUR_CALM: u32 = 11;
/// HPACK encoding of `GET http://a.test/hang`.
const GET_HANG: &[u8] = b"\x82\x86\x04\x05/hang\x01\x06a.test";
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

fn frequent_checks() -> Limits {
    Limits { check_interval: Duration::from_millis(20), ..Limits::default() }
}

/// Starts a backend that responds to all requests except those for `/hang`.
async fn start(limits: Limits) -> (Backend, TestProxy) {
    let backend = Backend::start(|request: Request<Incoming>| async move {
        if request.uri() == "/hang" {
            std::future::pending::<()>().await;
        }
        Response::new(Body::empty())
    })
    .await;
    let idle_timeout = Some(prost_types::Duration { seconds: 0, nanos: 300_000_000 });
    let middleware = Some(HttpMiddleware { idle_timeout, ..HttpMiddleware::default() });
    let routes = [route("a.test", "/"), HttpRoute { middleware, ..route("upload.test", "/") }];
    let config = config([service("a", backend.address, routes)]);
    (backend, TestProxy::with_limits(&config, limits))
}

async fn assert_serves_other_client(proxy: &TestProxy) {
    let mut client = Client::http1(proxy.connect_from(99).await).await;
    assert_eq!(client.send(get("a.test", "/")).await.status(), 200);
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn preface() -> Vec<u8> {
    [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat()
}

async fn connect_http2(proxy: &TestProxy) -> TcpStream {
    let mut stream = proxy.connect().await;
    stream.write_all(&preface()).await.unwrap();
    stream
}

/// Returns the payload of the next frame of type `kind`.
async fn read_frame(stream: &mut TcpStream, kind: u8) -> Vec<u8> {
    loop {
        let mut head = [0; 9];
        within_deadline(stream.read_exact(&mut head)).await.unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await.unwrap();
        if head[3] == kind {
            return payload;
        }
    }
}

/// Returns the error code of the next GOAWAY frame.
async fn read_goaway(stream: &mut TcpStream) -> u32 {
    u32::from_be_bytes(read_frame(stream, GOAWAY).await[4..8].try_into().unwrap())
}

#[tokio::test]
async fn slow_clients_time_out() {
    let (header_timeout, limits) = (SHORT_TIMEOUT, frequent_checks());
    let (_backend, proxy) =
        start(Limits { header_timeout, idle_timeout: SHORT_TIMEOUT, ..limits }).await;
    // The clients send before the proxy accepts them, so that the timeouts cannot expire too early.
    let [http, https] = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let send = async |listener: &std::net::TcpListener, data: &[u8]| {
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        stream.write_all(data).await.unwrap();
        stream
    };
    let (mut dripping, mut writer) = send(&http, b"GET / HTTP/1.1\r\nx: ").await.into_split();
    let mut silent = send(&http, b"").await;
    let mut handshake = send(&https, &[22, 3, 1, 2, 0, 1]).await;
    let mut http2 = send(&http, &[preface(), frame(HEADERS, 0, 1, GET_HANG)].concat()).await;
    let upload = b"POST /hang HTTP/1.1\r\nhost: upload.test\r\ncontent-length: 9\r\n\r\na";
    let mut upload = send(&http, upload).await;
    let mut idle = send(&http, b"GET / HTTP/1.1\r\nhost: a.test\r\n\r\n").await;
    proxy.proxy.serve(http, Scheme::Http).unwrap();
    proxy.proxy.serve(https, Scheme::Https).unwrap();
    tokio::spawn(async move {
        while writer.write_all(b"a").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });

    for response in [read_until_closed(&mut dripping).await, read_until_closed(&mut upload).await] {
        assert!(response.starts_with("HTTP/1.1 408"), "{response}");
    }
    assert_eq!(read_until_closed(&mut silent).await, "");
    assert_eq!(read_until_closed(&mut handshake).await, "");
    assert_eq!(read_goaway(&mut http2).await, 0);
    read_until_closed(&mut http2).await;
    let response = read_until_closed(&mut idle).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert_eq!(response.matches("HTTP/1.1 ").count(), 1, "{response}");
}

#[tokio::test]
async fn client_that_stops_reading_releases_the_task() {
    for is_http2 in [false, true] {
        let released = CancellationToken::new();
        let token = released.clone();
        let backend = Backend::start(move |_| {
            let guard = token.clone().drop_guard();
            let endless = futures::stream::repeat_with(move || {
                let _held = &guard;
                Ok::<_, BodyError>(Frame::data(Bytes::from_static(&[0; 16 * 1024])))
            });
            std::future::ready(Response::new(Body::boxed(StreamBody::new(endless))))
        })
        .await;
        let config = config([service("a", backend.address, [route("a.test", "/")])]);
        let limits = Limits { send_timeout: SHORT_TIMEOUT, ..frequent_checks() };
        let proxy = TestProxy::with_limits(&config, limits);
        let stream = proxy.connect().await;
        let mut client =
            if is_http2 { Client::http2(stream).await } else { Client::http1(stream).await };
        let _unread = client.start(get("a.test", "/")).await;
        within_deadline(released.cancelled()).await;
    }
}

#[tokio::test]
async fn oversized_headers_are_rejected() {
    let (backend, proxy) = start(Limits::default()).await;
    let large = "a".repeat(MAX_HEADER_BYTES);
    for headers in [format!("x: {}\r\n", large.repeat(8)), "x: y\r\n".repeat(1001)] {
        let response = proxy.send_raw(&format!("GET / HTTP/1.1\r\n{headers}\r\n")).await;
        assert!(response.starts_with("HTTP/1.1 431"), "{response}");
    }
    let mut client = Client::http2(proxy.connect().await).await;
    let mut request = get("a.test", "/");
    for _ in 0..1001 {
        request.headers_mut().append("x", HeaderValue::from_static("y"));
    }
    assert_eq!(client.send(request).await.status(), 431);
    let mut request = get("a.test", "/");
    request.headers_mut().insert("x", large.parse().unwrap());
    assert_eq!(client.send(request).await.status(), 431);
    assert!(backend.requests().is_empty());
    let mut request = get("a.test", "/");
    request.headers_mut().insert("cookie", large[..60_000].parse().unwrap());
    assert_eq!(proxy.send(request).await.status(), 200);
}

#[tokio::test]
async fn continuation_flood_ends_the_connection() {
    let (backend, proxy) = start(Limits::default()).await;
    let mut stream = connect_http2(&proxy).await;
    let flood = [frame(HEADERS, 0, 1, GET_HANG), frame(CONTINUATION, 0, 1, &[]).repeat(10_000)];
    stream.write_all(&flood.concat()).await.unwrap();
    assert_eq!(read_goaway(&mut stream).await, ENHANCE_YOUR_CALM);
    assert!(backend.requests().is_empty());
    assert_serves_other_client(&proxy).await;
}

#[tokio::test]
async fn rapid_reset_ends_the_connection() {
    let (backend, proxy) = start(Limits::default()).await;
    let mut stream = connect_http2(&proxy).await;
    let request_and_reset = |index: u32| {
        let request = frame(HEADERS, END_STREAM_AND_HEADERS, 2 * index + 1, GET_HANG);
        [request, frame(RST_STREAM, 0, 2 * index + 1, &[0, 0, 0, 8])].concat()
    };
    let flood: Vec<u8> = (0..5000).flat_map(request_and_reset).collect();
    stream.write_all(&flood).await.unwrap();
    assert_eq!(read_goaway(&mut stream).await, ENHANCE_YOUR_CALM);
    assert_serves_other_client(&proxy).await;
    assert!(backend.requests().len() < 1000);
}

#[tokio::test]
async fn paced_resets_stop_reaching_the_task() {
    let check_interval = Duration::from_secs(3600);
    let (backend, proxy) =
        start(Limits { cancellations: 3, check_interval, ..Limits::default() }).await;
    let (mut client, connection) = h2::client::handshake(proxy.connect().await).await.unwrap();
    tokio::spawn(connection);
    let request = |path| Request::get(format!("http://a.test{path}")).body(()).unwrap();
    for count in 1..=4 {
        client = client.ready().await.unwrap();
        let (_response, mut stream) = client.send_request(request("/hang"), true).unwrap();
        wait_until(|| backend.requests().len() == count).await;
        stream.send_reset(h2::Reason::CANCEL);
    }
    // The last reset and the next request are processed concurrently.
    within_deadline(async {
        loop {
            let mut client = client.clone().ready().await.unwrap();
            let (response, _) = client.send_request(request("/"), true).unwrap();
            if response.await.unwrap().status() == 429 {
                break;
            }
        }
    })
    .await;
    assert_serves_other_client(&proxy).await;
}

#[tokio::test]
async fn one_client_cannot_use_all_streams() {
    let (backend, proxy) = start(Limits { streams_per_client: 2, ..Limits::default() }).await;
    let (mut client, connection) = h2::client::handshake(proxy.connect().await).await.unwrap();
    tokio::spawn(connection);
    let mut responses = Vec::new();
    for count in 1..=4 {
        client = client.ready().await.unwrap();
        let request = Request::get("http://a.test/hang").body(()).unwrap();
        responses.push(client.send_request(request, true).unwrap().0);
        wait_until(|| backend.requests().len() == count.min(3)).await;
    }
    assert_eq!(within_deadline(responses.pop().unwrap()).await.unwrap().status(), 429);
    assert_serves_other_client(&proxy).await;
}

#[tokio::test]
async fn unread_responses_count_towards_the_limits() {
    // The first limit applies although hyper has taken the whole body.
    let streams = Limits { streams_per_client: 2, ..Limits::default() };
    let bytes = Limits { unsent_bytes_per_client: 3 * 4096, ..Limits::default() };
    for (limits, expected) in [(streams, Some(429)), (bytes, None)] {
        let maintenance = Some(HttpMaintenance { page: "a".repeat(4096) });
        let middleware = Some(HttpMiddleware { maintenance, ..HttpMiddleware::default() });
        let routes = [route("a.test", "/"), HttpRoute { middleware, ..route("page.test", "/") }];
        let backend = Backend::echo().await;
        let config = config([service("a", backend.address, routes)]);
        let proxy = TestProxy::with_limits(&config, limits);
        let stream = proxy.connect().await;
        let handshake = h2::client::Builder::new().initial_window_size(1).handshake(stream);
        let (client, connection): (SendRequest<Bytes>, _) = handshake.await.unwrap();
        tokio::spawn(connection);
        let start = async || {
            let request = Request::get("http://page.test/").body(()).unwrap();
            let mut client = client.clone().ready().await.unwrap();
            let mut response = client.send_request(request, true).unwrap().0.await.ok()?;
            response.body_mut().data().await?.ok()?;
            Some(response)
        };
        let mut unread = Vec::new();
        for _ in 0..3 {
            unread.push(within_deadline(start()).await.unwrap());
        }
        let status = within_deadline(start()).await.map(|response| response.status().as_u16());
        assert_eq!(status, expected);
        assert_serves_other_client(&proxy).await;
        drop(unread);
        within_deadline(async { while start().await.is_none_or(|r| r.status() != 503) {} }).await;
    }
}

#[tokio::test]
async fn connection_flood_does_not_lock_out_other_clients() {
    let limits = Limits { connections: 4, connections_per_client: 2, ..Limits::default() };
    let (backend, proxy) = start(limits).await;
    let mut busy = Vec::new();
    for host in [2, 2, 3, 3] {
        let mut stream = proxy.connect_from(host).await;
        stream.write_all(b"GET /hang HTTP/1.1\r\nhost: a.test\r\n\r\n").await.unwrap();
        busy.push(stream);
        wait_until(|| backend.requests().len() == busy.len()).await;
    }
    assert_eq!(read_until_closed(&mut proxy.connect_from(2).await).await, "");
    assert_serves_other_client(&proxy).await;
    assert_eq!(read_until_closed(&mut busy[0]).await, "", "the oldest should be evicted");
    assert_eq!(proxy.proxy.metrics().rejected_connections, 2);
}
