use std::convert::Infallible;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tonic::Status;

use super::*;

fn account(budgets: &Budgets, tier: Tier, name: &str) -> Account {
    budgets.account(Caller::new(tier, name))
}

fn budgets() -> Budgets {
    Budgets::with_runtime(Handle::current())
}

/// The prefix of a gRPC message of `length` bytes.
fn prefix(length: u32) -> Vec<u8> {
    [&[0], &length.to_be_bytes()[..]].concat()
}

/// Sends `chunks` to a handler that reads the whole body. The body then stalls unless `complete` is
/// true.
fn send(
    account: &Account,
    protocol: Protocol,
    chunks: Vec<Vec<u8>>,
    complete: bool,
) -> JoinHandle<Result<(), Resource>> {
    let frames = stream::iter(chunks).map(|chunk| Ok::<_, Infallible>(Frame::data(chunk.into())));
    let body = StreamBody::new(frames.chain(stream::pending().take(usize::from(!complete))));
    let served = account.clone().serve(protocol, Request::new(body), |request| async move {
        let mut body = request.into_body();
        while body.frame().await.is_some_and(|frame| frame.is_ok()) {}
        Response::new(())
    });
    tokio::spawn(served.map(|result| result.map(drop).map_err(|exceeded| exceeded.resource)))
}

/// Returns a response of `size` bytes that has not been read.
async fn respond(account: &Account, size: usize) -> Result<ResponseBody<Full<Bytes>>, Exceeded> {
    let handler = |_| async move { Response::new(Full::new(Bytes::from(vec![7; size]))) };
    Ok(account.clone().serve(Protocol::Grpc, Request::new(()), handler).await?.into_body())
}

#[tokio::test]
async fn request_counts_per_caller_until_response_is_dropped() {
    let budgets = budgets();
    let (viewer, mut open) = (account(&budgets, Tier::ReadOnly, "client eve"), Vec::new());
    for _ in 0..viewer.limits().requests {
        open.push(respond(&viewer, 1).await.unwrap());
    }
    let reconnected = account(&budgets, Tier::ReadOnly, "client eve");
    let status = Status::from(respond(&reconnected, 1).await.err().unwrap());
    assert_eq!(status.message(), "client eve exceeded its budget: at most 256 concurrent requests");
    assert!(is_exceeded(&status) && !is_exceeded(&Status::resource_exhausted("disk full")));
    assert!(respond(&account(&budgets, Tier::ReadOnly, "client ann"), 1).await.is_ok());
    open.pop();
    assert!(respond(&viewer, 1).await.is_ok());
    assert_eq!(budgets.rejections().snapshot(), [("read-only", Resource::Requests, 1)]);
}

#[tokio::test(start_paused = true)]
async fn anonymous_bodies_are_limited_in_size_total_and_time() {
    let peer = account(&budgets(), Tier::Anonymous, "a");
    let split = prefix(4_000_000).into_iter().map(|byte| vec![byte]).collect();
    assert_eq!(
        send(&peer, Protocol::Grpc, split, false).await.unwrap(),
        Err(Resource::MessageSize)
    );
    let second = vec![[prefix(1), vec![0], prefix(4_000_000)].concat()];
    let result = send(&peer, Protocol::Grpc, second, false).await.unwrap();
    assert_eq!(result, Err(Resource::MessageSize));
    let stalled = (0..17).map(|_| send(&peer, Protocol::Grpc, vec![prefix(64 << 10)], false));
    let results = futures::future::try_join_all(stalled).await.unwrap();
    assert_eq!(results[..16], [Err(Resource::BodyTimeout); 16]);
    assert_eq!(results[16], Err(Resource::RequestBytes));
    assert!(
        peer.reserve_request_bytes(peer.limits().request_bytes).is_ok(),
        "all reservations should be released"
    );
}

#[tokio::test]
async fn long_streams_and_uploads_fit_budget() {
    let budgets = budgets();
    let viewer = account(&budgets, Tier::ReadOnly, "v");
    let message = [prefix(200_000), vec![1; 200_000]].concat();
    assert_eq!(send(&viewer, Protocol::Grpc, vec![message; 100], true).await.unwrap(), Ok(()));
    let upload = || vec![vec![0; 1 << 20]; 100];
    let operator = account(&budgets, Tier::Operator, "o");
    assert_eq!(send(&operator, Protocol::Http, upload(), true).await.unwrap(), Ok(()));
    let result = send(&viewer, Protocol::Http, upload(), true).await.unwrap();
    assert_eq!(result, Err(Resource::MessageSize));
}

#[tokio::test]
async fn shared_anonymous_cap_still_admits_join() {
    let budgets = budgets();
    let peers: Vec<_> =
        (0..100).map(|n| account(&budgets, Tier::Anonymous, &n.to_string())).collect();
    let attempts = || peers.iter().flat_map(|peer| std::iter::repeat_n(peer, 128));
    let requests: Vec<_> = attempts().filter_map(|peer| peer.admit().ok()).collect();
    let bytes: Vec<_> =
        attempts().filter_map(|peer| peer.reserve_request_bytes(64 << 10).ok()).collect();
    assert_eq!((requests.len(), bytes.len()), (512 + 96 * 2, 64));
    let joiner = account(&budgets, Tier::Anonymous, "joiner");
    let join = vec![[prefix(2000), vec![0; 2000]].concat()];
    assert_eq!(send(&joiner, Protocol::Grpc, join, true).await.unwrap(), Ok(()));
}

#[tokio::test]
async fn unread_responses_count_until_they_are_read() {
    let viewer = account(&budgets(), Tier::ReadOnly, "v");
    let size = viewer.limits().response_bytes + 1;
    let mut first = respond(&viewer, size).await.unwrap();
    let mut second = respond(&viewer, size).await.unwrap();
    let chunk = first.frame().await.unwrap().unwrap().into_data().unwrap();
    let trailers = second.frame().await.unwrap().unwrap().into_trailers().unwrap();
    assert!(is_exceeded(&Status::from_header_map(&trailers).unwrap()));
    assert_eq!(respond(&viewer, 1).await.err().unwrap().resource, Resource::ResponseBytes);
    assert_eq!(chunk.len() + first.collect().await.unwrap().to_bytes().len(), size);
    assert!(respond(&viewer, 1).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn cpu_charge_hits_innermost_caller_and_survives_reconnect() {
    let budgets = budgets();
    let [outer, inner] = ["outer", "inner"].map(|name| account(&budgets, Tier::ReadOnly, name));
    inner.charge_cpu(inner.limits().cpu_burst);
    outer.charge_cpu(outer.limits().cpu_burst - Duration::from_millis(100));
    outer.enter(|| {
        while inner.throttle_delay().is_none() {
            inner.enter(|| (0..1_000_000_u64).map(std::hint::black_box).sum::<u64>());
        }
        assert_eq!(current().unwrap().caller().name, "outer");
    });
    assert!(current().is_none() && outer.admit().is_ok());
    drop(inner);
    (0..10_000).for_each(|n| drop(account(&budgets, Tier::Anonymous, &n.to_string())));
    assert!(budgets.account_count() <= 256);
    let inner = account(&budgets, Tier::ReadOnly, "inner");
    assert_eq!(inner.admit().unwrap_err().resource, Resource::Cpu);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(inner.admit().is_ok());
}

#[tokio::test(start_paused = true)]
async fn worker_over_cpu_budget_is_throttled_not_rejected() {
    let worker = account(&budgets(), Tier::Worker, "w");
    worker.charge_cpu(worker.limits().cpu_burst * 2);
    let start = tokio::time::Instant::now();
    assert!(worker.run(async { current().unwrap().admit().is_ok() }).await.unwrap());
    assert!(start.elapsed() >= Duration::from_secs(1), "simulated time");
}

#[tokio::test]
async fn slots_are_limited_for_each_caller() {
    let budgets = budgets();
    let acquire =
        |tier, name| account(&budgets, tier, name).enter(|| acquire_slot().now_or_never());
    let slots = (0..crate::account::MAX_WORK_SLOTS).map(|_| acquire(Tier::Operator, "a").unwrap());
    let mut slots: Vec<_> = slots.collect();
    assert!(acquire(Tier::Operator, "a").is_none());
    assert!(acquire(Tier::Operator, "b").is_some());
    slots.pop();
    assert!(acquire(Tier::Operator, "a").is_some());
}

#[tokio::test]
async fn task_flood_does_not_delay_other_callers() {
    let (budgets, order) = (budgets(), Arc::new(Mutex::new(Vec::new())));
    let names = std::iter::repeat_n("flood", 500).chain(["other"]);
    let tasks = names.map(|name| {
        let order = order.clone();
        account(&budgets, Tier::ReadOnly, name).spawn(async move { order.lock().push(name) })
    });
    futures::future::try_join_all(tasks).await.unwrap();
    let position = order.lock().iter().position(|name| *name == "other").unwrap();
    assert!(position < 10, "{position}");
}

#[test]
fn blocked_api_threads_do_not_block_nodes() {
    let cluster = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let runtimes = Runtimes::start(Duration::from_secs(1)).unwrap();
    let budgets = Budgets::new(&runtimes, cluster.handle().clone());
    let deadline = Duration::from_secs(60);
    let mut releases = Vec::new();
    // Each tier is still served after the less trusted tiers have blocked every thread in their
    // pools.
    for tier in [Tier::Anonymous, Tier::ReadOnly, Tier::Admin, Tier::Transfer, Tier::Worker] {
        let served = account(&budgets, tier, "probe").run(async {});
        let served = cluster.block_on(async { tokio::time::timeout(deadline, served).await });
        assert_eq!(served, Ok(Some(())), "{tier:?}");
        for n in (0..8).filter(|_| tier != Tier::Worker) {
            let (release, blocked) = mpsc::channel::<()>();
            account(&budgets, tier, &n.to_string()).spawn(async move { blocked.recv().is_ok() });
            releases.push(release);
        }
    }
    drop(releases);
}
