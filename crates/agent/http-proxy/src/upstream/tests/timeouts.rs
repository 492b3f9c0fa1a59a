//! Response and idle timeouts, and the expiry of pooled connections.

use std::time::Duration;

use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use swarm_api::HttpMiddleware;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::fixture::*;
use crate::body::{Body, BodyError};
use crate::upstream::pool::IDLE_TIMEOUT;

fn limits(response_millis: u64, idle_millis: u64) -> HttpMiddleware {
    let limit = |millis| Some(swarm_api::time::to_proto(Duration::from_millis(millis)));
    HttpMiddleware {
        response_timeout: limit(response_millis),
        idle_timeout: limit(idle_millis),
        ..HttpMiddleware::default()
    }
}

#[tokio::test]
async fn silent_task_is_counted_and_silent_client_is_not() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let silent =
        |mut stream: TcpStream| async move { drop(read_until(&mut stream, "never").await) };
    let connections = fixture.listen(&a, silent).await;
    let error = call(&fixture.target_with(limits(30, 60_000)), Method::PUT, "!").await;
    assert_eq!(error.unwrap_err().status(), StatusCode::GATEWAY_TIMEOUT);
    assert_eq!((fixture.counts(), connections.accepted()), (vec![(1, 1, 1)], 1));

    // The response timeout does not start before the end of the request.
    let (_sender, body) = streaming_body();
    let target = fixture.target_with(limits(1, 50));
    let error = target.send(request(Method::POST, body), &CLIENT).await.unwrap_err();
    assert_eq!((error.status(), fixture.counts()), (StatusCode::REQUEST_TIMEOUT, vec![]));
    wait_until(|| connections.open() == 0).await;
}

#[tokio::test]
async fn stalled_and_truncated_response_bodies_fail() {
    for stalls in [true, false] {
        let a = task("a", 1);
        let fixture = Fixture::with(&[&a]);
        let partial = move |mut stream: TcpStream| async move {
            read_until(&mut stream, "\r\n\r\n").await;
            let response = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n";
            stream.write_all(response).await.unwrap();
            if stalls {
                read_until(&mut stream, "never").await;
            }
        };
        fixture.listen(&a, partial).await;
        let target = fixture.target_with(limits(60_000, if stalls { 30 } else { 60_000 }));
        let response = target.send(request(Method::GET, Body::empty()), &CLIENT).await.unwrap();
        let error = response.into_body().collect().await.unwrap_err();
        assert_eq!(matches!(error, BodyError::Timeout), stalls, "{error}");
        assert_eq!(fixture.counts(), [(1, 1, 1)]);
    }
}

#[tokio::test]
async fn unused_connections_expire() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let connections = fixture.serve_name(&a).await;
    get(&fixture.target()).await;
    get(&fixture.h2c_target()).await;
    assert_eq!(connections.open(), 2);
    for _ in 0..2 {
        tokio::time::pause();
        tokio::time::advance(IDLE_TIMEOUT).await;
        tokio::time::resume();
    }
    wait_until(|| connections.open() == 0).await;
}
