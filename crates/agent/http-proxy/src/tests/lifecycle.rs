//! Configuration changes, metrics and shutdown.

use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use swarm_api::{HttpMiddleware, HttpRoute};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::harness::{
    Backend, Client, TestProxy, config, get, route, service, wait_until, within_deadline,
};
use crate::limits::Limits;
use crate::{Body, Scheme};

#[tokio::test]
async fn configuration_changes_fail_no_request_and_keep_the_counters() {
    let backend = Backend::echo().await;
    let version = |version: usize| {
        let other = service("b", backend.address, [route(&format!("{version}.test"), "/")]);
        config([service("a", backend.address, [route("a.test", "/")]), other])
    };
    let proxy = TestProxy::start(&version(0));
    let mut client = Client::http1(proxy.connect().await).await;
    for index in 1..=50 {
        let apply = async {
            tokio::task::yield_now().await;
            proxy.proxy.apply(&version(index))
        };
        let (response, errors) = tokio::join!(client.send(get("a.test", "/")), apply);
        assert_eq!((response.status().as_u16(), errors.len()), (200, 0));
    }
    assert_eq!(client.send(get("49.test", "/")).await.status(), 404);
    let [metrics, unrouted] = proxy.proxy.metrics().routes.try_into().unwrap();
    assert_eq!((unrouted.service.as_str(), unrouted.responses), ("", [0, 0, 0, 1, 0]));
    assert_eq!((metrics.host.as_str(), metrics.responses), ("a.test", [0, 50, 0, 0, 0]));
    assert_eq!(metrics.latency_buckets.iter().sum::<u64>(), 50);
    assert_eq!(client.send(get("50.test", "/")).await.status(), 200);
}

#[tokio::test]
async fn invalid_route_fails_closed_and_affects_no_other() {
    let backend = Backend::echo().await;
    let middleware = Some(HttpMiddleware { allow: vec!["x".into()], ..HttpMiddleware::default() });
    let routes = [route("", "/"), HttpRoute { middleware, ..route("", "/admin") }, route("", "%")];
    let proxy = TestProxy::start(&config([]));
    assert_eq!(proxy.proxy.apply(&config([service("a", backend.address, routes)])).len(), 2);
    assert_eq!(proxy.send(get("a.test", "/")).await.status(), 200);
    assert_eq!(proxy.send(get("a.test", "/admin")).await.status(), 503);
}

#[tokio::test]
async fn new_listener_replaces_the_previous_one() {
    let mut proxy = TestProxy::start(&config([]));
    let mut client = Client::http1(proxy.connect().await).await;
    assert_eq!(client.send(get("a.test", "/")).await.status(), 404);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let previous = std::mem::replace(&mut proxy.http, listener.local_addr().unwrap());
    proxy.proxy.serve(listener, Scheme::Http).unwrap();
    within_deadline(async { while TcpStream::connect(previous).await.is_ok() {} }).await;
    assert_eq!(proxy.send(get("a.test", "/")).await.status(), 404);
    assert_eq!(client.send(get("a.test", "/")).await.status(), 404);
}

#[tokio::test]
async fn shutdown_loses_no_request() {
    let release = CancellationToken::new();
    let token = release.clone();
    let backend = Backend::start(move |request: Request<Incoming>| {
        let token = token.clone();
        async move {
            if request.uri() == "/slow" {
                token.cancelled().await;
            }
            Response::new(Body::full("done"))
        }
    })
    .await;
    let config = config([service("a", backend.address, [route("a.test", "/")])]);
    let limits = Limits { shutdown_idle_timeout: Duration::from_secs(60), ..Limits::default() };
    let proxy = TestProxy::with_limits(&config, limits);
    let mut unused = Client::http1(proxy.connect().await).await;
    let mut idle = Client::http1(proxy.connect().await).await;
    assert!(!idle.send(get("a.test", "/")).await.headers().contains_key("connection"));
    let mut http1 = Client::http1(proxy.connect().await).await;
    let mut http2 = Client::http2(proxy.connect().await).await;
    let shutdown = async {
        wait_until(|| backend.requests().len() == 3).await;
        let clients = async {
            while TcpStream::connect(proxy.http).await.is_ok() {}
            for client in [&mut idle, &mut unused] {
                assert_eq!(client.send(get("a.test", "/")).await.headers()["connection"], "close");
            }
            release.cancel();
        };
        tokio::join!(proxy.proxy.shutdown(Duration::from_secs(3600)), clients);
    };
    let slow = || get("a.test", "/slow");
    let all = async { tokio::join!(http1.send(slow()), http2.send(slow()), shutdown) };
    let (first, second, ()) = within_deadline(all).await;
    assert_eq!([first.body(), second.body()], ["done", "done"]);
}
