//! Requests that wait for a task.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use http::Method;
use swarm_api::{HttpBackend, HttpServiceAssignment};
use tokio::time::Instant;

use super::fixture::*;
use crate::upstream::Error;
use crate::upstream::service::{HOLD_TIMEOUT, MAX_HELD_PER_SERVICE, WAKE_INTERVAL};

fn wakeable(tasks: &[&HttpBackend]) -> HttpServiceAssignment {
    HttpServiceAssignment { wakeable: true, ..service(tasks) }
}

#[tokio::test]
async fn request_wakes_the_service_and_waits_until_the_task_listens() {
    let (fixture, a) = (Fixture::new(), task("a", 1));
    fixture.apply(wakeable(&[]));
    let target = fixture.target();
    let mut response = pin!(call(&target, Method::POST, "!"));
    assert!(futures::poll!(&mut response).is_pending());
    assert_eq!(fixture.upstreams.wake_request().await, SERVICE);
    let traffic = fixture.upstreams.take_traffic();
    assert_eq!((traffic[0].spec_version, traffic[0].active), (0, 1));
    fixture.apply(wakeable(&[&a]));
    assert!(tokio::time::timeout(Duration::from_millis(30), &mut response).await.is_err());
    fixture.serve_name(&a).await;
    assert_eq!(response.await.unwrap(), "a!");
    assert_eq!(fixture.counts(), [(1, 1, 0)], "a task that is starting has no errors");
}

#[tokio::test]
async fn first_request_after_an_empty_report_keeps_the_service_awake() {
    let (fixture, a) = (Fixture::new(), task("a", 1));
    fixture.serve_name(&a).await;
    fixture.apply(wakeable(&[&a]));
    let target = fixture.target();
    let is_announced = async || {
        assert_eq!(get(&target).await, "a");
        tokio::task::coop::unconstrained(fixture.upstreams.wake_request()).now_or_never().is_some()
    };
    assert!(is_announced().await);
    assert!(!is_announced().await);
    assert!(!fixture.upstreams.take_traffic().is_empty());
    assert!(!is_announced().await);
    while !fixture.upstreams.take_traffic().is_empty() {
        tokio::task::yield_now().await;
    }
    assert!(is_announced().await);
}

#[tokio::test(start_paused = true)]
async fn waiting_is_bounded_and_wake_requests_are_deduplicated() {
    let fixture = Fixture::new();
    fixture.apply(wakeable(&[]));
    let (target, start) = (fixture.target(), Instant::now());
    let mut calls: Vec<_> =
        (0..MAX_HELD_PER_SERVICE).map(|_| Box::pin(call(&target, Method::GET, ""))).collect();
    assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
    assert!(matches!(call(&target, Method::GET, "").await, Err(Error::Overloaded)));
    calls.truncate(3);
    let results = futures::future::join_all(calls).await;
    assert_eq!(start.elapsed().as_secs(), HOLD_TIMEOUT.as_secs());
    assert!(results.iter().all(|result| matches!(result, Err(Error::Unavailable))));
    let next = || tokio::task::coop::unconstrained(fixture.upstreams.wake_request()).now_or_never();
    let wakes = std::iter::from_fn(next).count() as u128;
    assert_eq!(wakes, HOLD_TIMEOUT.as_millis() / WAKE_INTERVAL.as_millis());
    assert_eq!(fixture.counts(), [(0, 4, 0)]);
}

#[tokio::test(start_paused = true)]
async fn other_services_are_awaited_only_after_losing_their_last_task() {
    let fixture = Fixture::with(&[]);
    let target = fixture.target();
    let seconds_to_fail = async || {
        let start = Instant::now();
        assert!(matches!(call(&target, Method::GET, "").await, Err(Error::Unavailable)));
        start.elapsed().as_secs()
    };
    assert_eq!(seconds_to_fail().await, 0);
    fixture.apply(service(&[&task("a", 1)]));
    fixture.apply(service(&[]));
    assert_eq!(seconds_to_fail().await, 15);
    fixture.apply(service(&[]));
    assert_eq!(seconds_to_fail().await, 0);
    assert!(fixture.upstreams.wake_request().now_or_never().is_none());
}

#[tokio::test]
async fn target_follows_a_service_that_is_removed_and_returns() {
    let (fixture, a) = (Fixture::new(), task("a", 1));
    fixture.apply(wakeable(&[]));
    let target = fixture.target();
    let mut response = pin!(call(&target, Method::GET, ""));
    assert!(futures::poll!(&mut response).is_pending());
    fixture.upstreams.retain(&[]);
    assert!(matches!(response.await, Err(Error::Unavailable)));
    fixture.serve_name(&a).await;
    let invalid = HttpBackend { address: "10.0.0.1/24".into(), ..task("b", 1) };
    assert_eq!(fixture.upstreams.update(&[service(&[&invalid, &a])]).len(), 1);
    assert_eq!(get(&target).await, "a");
}
