//! Retries, and the attribution of failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{Method, StatusCode};
use swarm_api::HttpBackend;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::fixture::*;
use super::protocols::grpc_request;
use crate::body::{Body, BodyError};
use crate::upstream::Error;

const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

/// Closes each connection after a request body that ends with an exclamation mark.
async fn serve_resets(fixture: &Fixture, task: &HttpBackend) -> Arc<Connections> {
    let reset = |mut stream: TcpStream| async move { drop(read_until(&mut stream, "!").await) };
    fixture.listen(task, reset).await
}

#[tokio::test]
async fn unsent_request_with_a_body_goes_to_another_task() {
    let (dead, good) = (task("d", 1), task("g", 1));
    let fixture = Fixture::with(&[&dead, &good]);
    fixture.serve_name(&good).await;
    let target = fixture.target();
    for _ in 0..4 {
        assert_eq!(call(&target, Method::POST, "!").await.unwrap(), "g!");
    }
    // The dead task is ejected. A slow machine may see a probe.
    let counts = fixture.counts();
    assert!(counts == [(1, 5, 1)] || counts == [(1, 6, 2)], "{counts:?}");
    fixture.apply(service(&[&dead]));
    assert!(matches!(call(&target, Method::GET, "").await, Err(Error::Connect(_))));
}

#[tokio::test]
async fn only_idempotent_requests_are_sent_again() {
    for (method, expected) in [(Method::PUT, Some("g!")), (Method::POST, None)] {
        let (resets, good) = (task("r", 1), task("g", 2));
        let fixture = Fixture::with(&[&resets, &good]);
        serve_resets(&fixture, &resets).await;
        let to_good = fixture.serve_name(&good).await;
        assert_eq!(call(&fixture.target(), method, "!").await.ok().as_deref(), expected);
        assert_eq!(to_good.accepted(), usize::from(expected.is_some()));
        assert_eq!(fixture.counts()[0], (1, 1, 1));
    }
}

#[tokio::test]
async fn retries_are_bounded_and_need_the_whole_body() {
    let resets = task("r", 1);
    let fixture = Fixture::with(&[&resets]);
    let connections = serve_resets(&fixture, &resets).await;
    let target = fixture.target();
    assert!(matches!(call(&target, Method::PUT, "!").await, Err(Error::Exchange(_))));
    assert_eq!(connections.accepted(), 4);
    let large = Body::full("x".repeat(100_000) + "!");
    assert!(target.send(request(Method::PUT, large), &CLIENT).await.is_err());
    assert_eq!(connections.accepted(), 5);
}

#[tokio::test]
async fn connection_that_the_task_has_closed_is_not_used() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let respond_once = |mut stream: TcpStream| async move {
        read_until(&mut stream, "!").await;
        stream.write_all(OK).await.unwrap();
    };
    let connections = fixture.listen(&a, respond_once).await;
    let target = fixture.target();
    for _ in 0..3 {
        assert_eq!(call(&target, Method::POST, "!").await.unwrap(), "ok");
        wait_until(|| connections.open() == 0).await;
    }
    assert_eq!(fixture.counts(), [(1, 3, 0)]);
}

#[tokio::test]
async fn keep_alive_race_fails_no_request_and_is_not_counted() {
    for method in [Method::PUT, Method::POST] {
        let a = task("a", 1);
        let fixture = Fixture::with(&[&a]);
        let close_at_second_request = |mut stream: TcpStream| async move {
            read_until(&mut stream, "!").await;
            stream.write_all(OK).await.unwrap();
            read_until(&mut stream, "!").await;
        };
        fixture.listen(&a, close_at_second_request).await;
        let target = fixture.target();
        assert_eq!(call(&target, method.clone(), "!").await.unwrap(), "ok");
        tokio::time::pause();
        tokio::time::advance(std::time::Duration::from_secs(2)).await;
        tokio::time::resume();
        assert_eq!(call(&target, method, "!").await.unwrap(), "ok");
        assert_eq!(fixture.counts(), [(1, 2, 0)]);
    }
}

#[tokio::test]
async fn refused_http2_stream_is_sent_again_with_its_body() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    let refused = Arc::new(AtomicBool::new(false));
    let handle = move |stream: TcpStream| {
        let refused = refused.clone();
        async move {
            let mut connection = h2::server::handshake(stream).await.unwrap();
            while let Some(Ok((request, mut respond))) = connection.accept().await {
                if !refused.swap(true, Ordering::SeqCst) {
                    respond.send_reset(h2::Reason::REFUSED_STREAM);
                    continue;
                }
                tokio::spawn(async move {
                    let mut body = request.into_body();
                    let data = body.data().await.unwrap().unwrap();
                    let mut output = respond.send_response(http::Response::new(()), false).unwrap();
                    output.send_data(data, true).unwrap();
                });
            }
        }
    };
    fixture.listen(&a, handle).await;
    let response = fixture.h2c_target().send(grpc_request(Body::full("call")), &CLIENT).await;
    assert_eq!(text(response.unwrap()).await, "call");
    assert_eq!(fixture.counts(), [(1, 1, 0)]);
}

#[tokio::test]
async fn failures_that_a_client_causes_are_not_counted() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    serve_resets(&fixture, &a).await;
    let target = fixture.target();
    let (sender, body) = streaming_body();
    send_data(&sender, "start");
    sender.unbounded_send(Err(BodyError::TooLarge)).unwrap();
    let error = target.send(request(Method::PUT, body), &CLIENT).await.unwrap_err();
    assert_eq!(error.status(), StatusCode::PAYLOAD_TOO_LARGE);
    assert!(fixture.counts().is_empty());
}
