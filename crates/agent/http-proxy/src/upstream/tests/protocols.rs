//! Translation between HTTP versions, streaming, upgrades and passthrough.

use http::{HeaderMap, Method, Request, Response, StatusCode, Version};
use http_body::Frame;
use hyper::body::Incoming;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::fixture::*;
use crate::body::Body;
use crate::upstream::Target;

pub fn grpc_request(body: Body) -> Request<Body> {
    let mut request = request(Method::POST, body);
    *request.version_mut() = Version::HTTP_2;
    request.headers_mut().insert("content-type", "application/grpc+proto".parse().unwrap());
    request
}

fn echo(request: Request<Incoming>) -> std::future::Ready<Response<Body>> {
    let target = format!("{:?} {}", request.version(), request.uri());
    let response = Response::builder().header("target", target);
    std::future::ready(response.body(request.into_body().into()).unwrap())
}

#[tokio::test]
async fn http2_request_is_translated_to_http1() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let reflect = |mut stream: TcpStream| async move {
        let request = read_until(&mut stream, "0\r\n\r\n").await;
        let response = format!("HTTP/1.0 200 OK\r\nspaced : a\r\nfolded: b\r\n c\r\n\r\n{request}");
        stream.write_all(response.as_bytes()).await.unwrap();
    };
    fixture.listen(&a, reflect).await;
    let (sender, body) = streaming_body();
    send_data(&sender, "x");
    drop(sender);
    let mut request = request(Method::GET, body);
    *request.version_mut() = Version::HTTP_2;
    let response = fixture.target().send(request, &CLIENT).await.unwrap();
    assert_eq!(response.version(), Version::HTTP_11);
    assert_eq!(["spaced", "folded"].map(|name| &response.headers()[name]), ["a", "b c"]);
    let expected = "GET /path?q HTTP/1.1\r\nHost: web.test\r\n\
                    Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n";
    assert_eq!(text(response).await, expected);
}

#[tokio::test]
async fn http1_streams_in_both_directions() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    fixture.serve(&a, echo).await;
    let target = fixture.target();
    let (sender, body) = streaming_body();
    send_data(&sender, "one");
    let mut response = target.send(request(Method::POST, body), &CLIENT).await.unwrap();
    assert_eq!(next_frame(response.body_mut()).await.into_data().unwrap(), "one");
    send_data(&sender, "two");
    drop(sender);
    assert_eq!(text(response).await, "two");
    let large = "x".repeat(16 << 20);
    let response = target.send(request(Method::PUT, Body::full(large.clone())), &CLIENT).await;
    assert!(text(response.unwrap()).await == large);
}

#[tokio::test]
async fn grpc_streams_in_both_directions_and_counts_the_status_in_trailers() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let connections = fixture.serve(&a, echo).await;
    let target = fixture.h2c_target();
    let call = async |status: &str| {
        let (sender, body) = streaming_body();
        let mut response = target.send(grpc_request(body), &CLIENT).await.unwrap();
        assert_eq!(response.headers()["target"], "HTTP/2.0 http://web.test/path?q");
        for message in ["one", "two"] {
            send_data(&sender, message);
            assert_eq!(next_frame(response.body_mut()).await.into_data().unwrap(), message);
        }
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", status.parse().unwrap());
        sender.unbounded_send(Ok(Frame::trailers(trailers.clone()))).unwrap();
        assert_eq!(next_frame(response.body_mut()).await.into_trailers().unwrap(), trailers);
    };
    tokio::join!(call("0"), call("5"), call("13"));
    assert_eq!((fixture.counts(), connections.accepted()), (vec![(1, 3, 1)], 1));
}

#[tokio::test]
async fn open_streams_do_not_block_new_calls() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let connections = fixture.serve(&a, echo).await;
    let (target, mut open) = (fixture.h2c_target(), Vec::new());
    for _ in 0..250 {
        let (sender, body) = streaming_body();
        open.push((sender, target.send(grpc_request(body), &CLIENT).await.unwrap()));
    }
    assert_eq!(connections.accepted(), 3);
}

/// Returns a client connection to a server that forwards its requests to `target`.
pub async fn connect_through(target: Target) -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let forward = move |request: Request<Incoming>| {
        let target = target.clone();
        async move {
            let result = target.send(request.map(Body::from), &CLIENT).await;
            result.unwrap_or_else(|error| error.response())
        }
    };
    tokio::spawn(serve_connection(listener.accept().await.unwrap().0, forward));
    client
}

/// Responds with everything that it has received after the client has closed its side.
async fn reply_after_half_close(mut stream: TcpStream) {
    let mut received = Vec::new();
    if stream.read_to_end(&mut received).await.is_ok() {
        stream.write_all(&received).await.unwrap();
    }
}

#[tokio::test]
async fn only_a_requested_and_allowed_upgrade_is_tunneled() {
    let cases = [
        ("WebSocket", "websocket", StatusCode::SWITCHING_PROTOCOLS),
        ("websocket", "h2c", StatusCode::BAD_GATEWAY),
        ("h2c", "h2c", StatusCode::BAD_GATEWAY),
        ("websocket, H2C", "websocket", StatusCode::BAD_GATEWAY),
    ];
    for (offered, selected, status) in cases {
        let a = task("a", 1);
        let fixture = Fixture::with(&[&a]);
        let switch = move |mut stream: TcpStream| async move {
            read_until(&mut stream, "\r\n\r\n").await;
            let response = format!("HTTP/1.1 101 OK\r\nupgrade: {selected}\r\n\r\nearly ");
            stream.write_all(response.as_bytes()).await.unwrap();
            reply_after_half_close(stream).await;
        };
        fixture.listen(&a, switch).await;
        let mut client = connect_through(fixture.target()).await;
        let head = "GET / HTTP/1.1\r\nhost: web.test\r\nconnection: upgrade";
        client.write_all(format!("{head}\r\nupgrade: {offered}\r\n\r\n").as_bytes()).await.unwrap();
        let response = read_until(&mut client, "\r\n\r\n").await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{offered}: {response}");
        if status == StatusCode::SWITCHING_PROTOCOLS {
            fixture.apply(service(&[]));
            assert_eq!(fixture.upstreams.draining_tasks(), ["a"]);
            client.write_all(b"data").await.unwrap();
            client.shutdown().await.unwrap();
            assert_eq!(read_until(&mut client, "never").await, "early data");
            fixture.drained().await;
        }
    }
}

#[tokio::test]
async fn passthrough_retries_forwards_a_half_close_and_times_out() {
    let (dead, a) = (task("d", 1), task("a", 1));
    let fixture = Fixture::with(&[&dead, &a]);
    fixture.listen(&a, reply_after_half_close).await;
    let (mut client, proxy_side) = tokio::io::duplex(64);
    client.write_all(b"data").await.unwrap();
    client.shutdown().await.unwrap();
    fixture.target().connect().await.unwrap().run(proxy_side).await.unwrap();
    let mut reply = String::new();
    client.read_to_string(&mut reply).await.unwrap();
    assert_eq!((reply.as_str(), fixture.counts()), ("data", vec![(1, 2, 1)]));

    let idle_timeout = Some(swarm_api::time::to_proto(std::time::Duration::from_millis(20)));
    let target =
        fixture.target_with(swarm_api::HttpMiddleware { idle_timeout, ..Default::default() });
    let (_client, proxy_side) = tokio::io::duplex(64);
    let error = target.connect().await.unwrap().run(proxy_side).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn half_closed_tunnel_times_out_if_the_task_ignores_the_end() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let keep_open = |stream: TcpStream| async move {
        std::future::pending::<()>().await;
        drop(stream);
    };
    fixture.listen(&a, keep_open).await;
    let tunnel = fixture.target().connect().await.unwrap();
    let (mut client, proxy_side) = tokio::io::duplex(64);
    client.shutdown().await.unwrap();
    tokio::time::pause();
    let start = tokio::time::Instant::now();
    let error = tunnel.run(proxy_side).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
    assert!((60..600).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
}
