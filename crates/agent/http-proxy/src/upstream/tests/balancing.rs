//! Load balancing, traffic splits, sticky sessions, ejection and draining.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{Method, Response, StatusCode};
use swarm_api::{HttpBackend, HttpMiddleware, HttpRoute, HttpServiceAssignment, TrafficSplit};

use super::fixture::*;
use crate::body::Body;
use crate::upstream::Target;
use crate::upstream::balancer::is_in_share;
use crate::upstream::health::Health;

fn split(tasks: &[&HttpBackend], percent: u32) -> HttpServiceAssignment {
    let split = Some(TrafficSplit { spec_version: 2, percent });
    HttpServiceAssignment { split, ..service(tasks) }
}

async fn responses(target: &Target, count: usize) -> String {
    let mut all = String::new();
    for _ in 0..count {
        all += &get(target).await;
    }
    all
}

#[tokio::test]
async fn rotates_and_keeps_connections_across_configurations() {
    let (a, b, c) = (task("a", 1), task("b", 1), task("c", 1));
    let fixture = Fixture::with(&[&a, &b]);
    let (to_a, to_b) = (fixture.serve_name(&a).await, fixture.serve_name(&b).await);
    fixture.serve_name(&c).await;
    let target = fixture.target();
    assert_eq!(responses(&target, 4).await, "abab");
    fixture.apply(service(&[&a, &b, &c]));
    assert_eq!(responses(&target, 6).await, "cabcab");
    assert_eq!((to_a.accepted(), to_b.accepted()), (1, 1));
    let traffic = fixture.upstreams.take_traffic();
    assert_eq!((traffic[0].requests, traffic[0].latency_buckets.iter().sum::<u64>()), (10, 10));
    assert!(fixture.counts().is_empty());
}

#[test]
fn every_block_has_the_exact_share() {
    for percent in 0..=100 {
        for start in [0, 100, 123_400] {
            let count = (start..start + 100).filter(|n| is_in_share(*n, percent)).count();
            assert_eq!(count, percent as usize);
        }
    }
}

#[tokio::test]
async fn split_is_independent_of_the_number_of_tasks() {
    let (a, b, new) = (task("a", 1), task("b", 1), task("n", 2));
    let fixture = Fixture::new();
    for task in [&a, &b, &new] {
        fixture.serve_name(task).await;
    }
    let target = fixture.target();
    for percent in [0, 7, 100] {
        fixture.apply(split(&[&a, &b, &new], percent));
        assert_eq!(responses(&target, 100).await.matches('n').count(), percent as usize);
    }
    fixture.apply(split(&[&new], 0));
    assert_eq!(get(&target).await, "n");
}

#[tokio::test]
async fn errors_of_a_canary_are_counted_despite_retries_and_ejection() {
    let (old, unreachable, failing) = (task("o", 1), task("u", 2), task("f", 2));
    let fixture = Fixture::new();
    fixture.serve_name(&old).await;
    fixture.serve_status(&failing, StatusCode::INTERNAL_SERVER_ERROR).await;
    fixture.apply(split(&[&old, &unreachable, &failing], 20));
    assert_eq!(responses(&fixture.target(), 100).await.len(), 90);
    assert_eq!(fixture.counts(), [(1, 90, 0), (2, 20, 20)]);
}

#[tokio::test]
async fn ejects_a_failing_task_but_never_all() {
    let (good, bad) = (task("g", 1), task("b", 1));
    let fixture = Fixture::with(&[&good, &bad]);
    fixture.serve_name(&good).await;
    fixture.serve_status(&bad, StatusCode::BAD_GATEWAY).await;
    let target = fixture.target();
    // A slow machine may see a probe.
    assert!((33..=35).contains(&responses(&target, 40).await.len()));
    fixture.apply(service(&[&bad]));
    fixture.counts();
    responses(&target, 10).await;
    assert_eq!(fixture.counts(), [(1, 10, 10)]);
}

#[tokio::test(start_paused = true)]
async fn ejection_backs_off_and_ends_with_a_success() {
    let health = Health::default();
    for seconds in [1, 2, 4, 8, 16, 30, 30] {
        assert!(health.note_unreachable(80) && !health.note_unreachable(80));
        tokio::time::sleep(Duration::from_secs(seconds) - Duration::from_millis(10)).await;
        assert!(health.is_ejected(80));
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(!health.is_ejected(80));
    }
    health.note_attempt(80);
    assert!(health.is_ejected(80), "only one request probes");
    health.note_success(80);
    assert!(!health.is_ejected(80));
}

#[tokio::test]
async fn sticky_cookie_binds_a_client_until_its_task_is_removed() {
    let (a, b) = (task("a", 1), task("b", 1));
    let fixture = Fixture::with(&[&a, &b]);
    fixture.serve_name(&a).await;
    fixture.serve_name(&b).await;
    let sticky = HttpMiddleware { sticky_cookie: "id".into(), ..HttpMiddleware::default() };
    let target = fixture.target_with(sticky);
    let visit = async |cookie: &str| {
        let mut request = request(Method::GET, Body::empty());
        request.headers_mut().insert("cookie", format!("xid=1; {cookie}").parse().unwrap());
        let response = target.send(request, &CLIENT).await.unwrap();
        let set = response.headers().get("set-cookie").map(|v| v.to_str().unwrap().to_owned());
        (text(response).await, set)
    };
    let (name, set) = visit("id=invalid").await;
    let set = set.unwrap();
    let cookie = set.strip_suffix("; Path=/; HttpOnly; Secure").unwrap();
    assert_eq!((name.as_str(), cookie.len()), ("a", 35));
    // A route to a port on which nothing listens must not end the session.
    let broken = fixture.upstreams.target(SERVICE, &HttpRoute::default());
    assert!(call(&broken, Method::GET, "").await.is_err());
    for _ in 0..3 {
        assert_eq!(visit(cookie).await, ("a".to_owned(), None));
    }
    fixture.apply(service(&[&b]));
    assert!(matches!(visit(cookie).await, (name, Some(new)) if name == "b" && new != set));
}

#[tokio::test]
async fn drain_waits_for_the_response_body_and_closes_the_connections() {
    let (old, new) = (task("old", 1), task("new", 2));
    let fixture = Fixture::with(&[&old]);
    let (sender, body) = streaming_body();
    let body = Arc::new(parking_lot::Mutex::new(Some(body)));
    let take_body =
        move |_| std::future::ready(Response::new(body.lock().take().unwrap_or_default()));
    let connections = fixture.serve(&old, take_body).await;
    fixture.serve_name(&new).await;
    let target = fixture.target();
    let slow = target.send(request(Method::GET, Body::empty()), &CLIENT).await.unwrap();
    assert_eq!((get(&target).await.as_str(), connections.open()), ("", 2));

    fixture.apply(service(&[&new]));
    assert_eq!(get(&target).await, "new");
    wait_until(|| connections.open() == 1).await;
    assert_eq!(fixture.upstreams.take_traffic()[0].active, 1);
    assert_eq!(fixture.upstreams.draining_tasks(), ["old"]);

    send_data(&sender, "done");
    drop(sender);
    let ((), body) = tokio::join!(fixture.drained(), text(slow));
    assert_eq!((body.as_str(), fixture.counts()), ("done", vec![(1, 1, 0)]));
    wait_until(|| connections.open() == 0).await;
}

#[tokio::test]
async fn no_request_fails_during_rolling_updates() {
    let mut current = task("0", 1);
    let fixture = Fixture::with(&[&current]);
    fixture.serve_name(&current).await;
    let (target, done) = (fixture.target(), AtomicBool::new(false));
    let client = async || {
        while !done.load(Ordering::Relaxed) {
            assert!(call(&target, Method::POST, "!").await.unwrap().ends_with('!'));
        }
    };
    let updates = async {
        for version in 1..20 {
            // Stops the only task first, and adds the next one before it listens.
            fixture.apply(service(&[]));
            fixture.drained().await;
            current = task(&version.to_string(), version);
            fixture.apply(service(&[&current]));
            tokio::time::sleep(Duration::from_millis(2)).await;
            let connections = fixture.serve_name(&current).await;
            wait_until(|| connections.accepted() > 0).await;
        }
        done.store(true, Ordering::Relaxed);
    };
    tokio::join!(futures::future::join_all((0..8).map(|_| client())), updates);
    assert!(fixture.counts().iter().all(|(_, _, errors)| *errors == 0));
}

#[tokio::test]
async fn outdated_task_is_reached_on_its_previous_port() {
    let a = task("a", 1);
    let fixture = Fixture::with(&[&a]);
    fixture.serve_name(&a).await;
    let port_overrides = [(1, fixture.port.into())].into();
    fixture.apply(service(&[&HttpBackend { port_overrides, ..a }]));
    let target = fixture.upstreams.target(SERVICE, &HttpRoute { port: 1, ..HttpRoute::default() });
    assert_eq!(get(&target).await, "a");
}
