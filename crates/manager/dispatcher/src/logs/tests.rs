use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_raft_store::{Store, StoreError};
use swarm_rpc::prelude::*;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::Broker;

fn task(id: &str, node: &str) -> Task {
    let annotations = Annotations { name: "web".into(), ..Annotations::default() };
    Task {
        id: id.into(),
        slot: 1,
        service_id: "s1".into(),
        node_id: node.into(),
        service_annotations: Some(annotations),
        status: Some(TaskStatus { state: TaskState::Running.into(), ..TaskStatus::default() }),
        ..Task::default()
    }
}

async fn add_task(store: &Store, task: Task) {
    store
        .transact(UnixTime::EPOCH, |tx| tx.create(task.clone()))
        .await
        .map_err(|e: StoreError| e)
        .unwrap();
}

/// Creates a store with service `web` and nodes `n1` and `n2`, and a broker.
async fn setup() -> (Store, Broker) {
    let store = Store::standalone();
    let annotations = Some(Annotations { name: "web".into(), ..Annotations::default() });
    let spec = Some(ServiceSpec { annotations, ..ServiceSpec::default() });
    let service = Service { id: "s1".into(), spec, ..Service::default() };
    store
        .transact(UnixTime::EPOCH, |tx| {
            for id in ["n1", "n2"] {
                tx.create(Node { id: id.into(), ..Node::default() })?;
            }
            tx.create(service.clone())?;
            Ok::<_, StoreError>(())
        })
        .await
        .unwrap();
    let broker = Broker::new(store.clone(), CancellationToken::new());
    (store, broker)
}

fn subscribe(broker: &Broker, follow: bool) -> mpsc::Receiver<SubscribeLogsMessage> {
    let selector = LogSelector { service_ids: vec!["web".into()], task_ids: Vec::new() };
    let options = LogOptions { follow, tail: -1, ..LogOptions::default() };
    let request = SubscribeLogsRequest { selector: Some(selector), options: Some(options) };
    broker.subscribe(request).unwrap()
}

fn log_line(subscription: &str, task: &str, text: &str, done: bool) -> PublishLogsMessage {
    let context = LogContext { task_id: task.into(), ..LogContext::default() };
    let message = LogMessage { context: Some(context), data: text.into(), ..LogMessage::default() };
    PublishLogsMessage {
        subscription_id: subscription.into(),
        messages: vec![message],
        done,
        ..PublishLogsMessage::default()
    }
}

/// Collects all lines and read errors until the stream closes.
async fn collect_logs(
    mut messages: mpsc::Receiver<SubscribeLogsMessage>,
) -> (Vec<String>, Vec<String>) {
    let (mut lines, mut read_errors) = (Vec::new(), Vec::new());
    while let Some(batch) = messages.recv().await {
        read_errors.extend(batch.read_errors);
        lines.extend(batch.messages.iter().map(|m| String::from_utf8_lossy(&m.data).into_owned()));
    }
    (lines, read_errors)
}

#[tokio::test(start_paused = true)]
async fn reads_all_nodes_then_closes_stream() {
    let (store, broker) = setup().await;
    add_task(&store, task("t1", "n1")).await;
    add_task(&store, task("t2", "n2")).await;
    let (mut n1_requests, mut n2_requests) =
        (broker.listen(Id::new("n1")), broker.listen(Id::new("n2")));
    let messages = subscribe(&broker, false);
    for (node, task, requests) in [("n1", "t1", &mut n1_requests), ("n2", "t2", &mut n2_requests)] {
        let request = requests.recv().await.unwrap();
        assert_eq!(request.task_ids, [task]);
        assert!(broker.publish(Id::new(node), log_line(&request.id, task, node, true)).await);
    }
    let (mut lines, read_errors) = collect_logs(messages).await;
    lines.sort();
    assert_eq!((lines, read_errors), (vec!["n1".to_owned(), "n2".to_owned()], Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn reports_unavailable_node_and_unscheduled_task() {
    let (store, broker) = setup().await;
    add_task(&store, task("t1", "n1")).await;
    add_task(&store, task("t2", "")).await;
    let (lines, mut read_errors) = collect_logs(subscribe(&broker, false)).await;
    read_errors.sort();
    assert!(lines.is_empty());
    assert_eq!(read_errors, ["node n1 is not available", "task web.1.t2 has not been scheduled"]);
}

#[tokio::test(start_paused = true)]
async fn reports_unresponsive_node() {
    let (store, broker) = setup().await;
    add_task(&store, task("t1", "n1")).await;
    let _requests = broker.listen(Id::new("n1"));
    let (_, read_errors) = collect_logs(subscribe(&broker, false)).await;
    assert_eq!(read_errors, ["node n1 did not respond within 10 s"]);
}

#[tokio::test(start_paused = true)]
async fn follow_adds_new_tasks_until_subscriber_disconnects() {
    let (store, broker) = setup().await;
    add_task(&store, task("t1", "n1")).await;
    let (mut n1_requests, mut n2_requests) =
        (broker.listen(Id::new("n1")), broker.listen(Id::new("n2")));
    let mut messages = subscribe(&broker, true);
    let request = n1_requests.recv().await.unwrap();
    add_task(&store, task("t2", "n2")).await;
    assert_eq!(n2_requests.recv().await.unwrap().task_ids, ["t2"]);
    assert!(broker.publish(Id::new("n2"), log_line(&request.id, "t2", "hello", false)).await);
    let batch = messages.recv().await.unwrap();
    let context = batch.messages[0].context.as_ref().unwrap();
    assert_eq!((context.node_id.as_str(), context.service_id.as_str()), ("n2", "s1"));
    drop(messages);
    assert!(n1_requests.recv().await.unwrap().close);
    assert!(n2_requests.recv().await.unwrap().close);
    assert!(!broker.publish(Id::new("n1"), log_line(&request.id, "t1", "late", false)).await);
}

#[tokio::test(start_paused = true)]
async fn follow_reports_the_gap_after_a_reconnection() {
    let (store, broker) = setup().await;
    add_task(&store, task("t1", "n1")).await;
    let mut requests = broker.listen(Id::new("n1"));
    let mut messages = subscribe(&broker, true);
    requests.recv().await.unwrap();

    drop(requests);
    let mut requests = broker.listen(Id::new("n1"));
    assert_eq!(requests.recv().await.unwrap().task_ids, ["t1"]);
    let read_errors = messages.recv().await.unwrap().read_errors;
    assert!(read_errors[0].starts_with("node n1 has reconnected"), "{read_errors:?}");
}

#[tokio::test(start_paused = true)]
async fn node_cannot_publish_for_foreign_tasks() {
    let (store, broker) = setup().await;
    add_task(&store, task("t1", "n1")).await;
    let mut requests = broker.listen(Id::new("n1"));
    let messages = subscribe(&broker, false);
    let id = requests.recv().await.unwrap().id;
    assert!(!broker.publish(Id::new("n2"), log_line(&id, "t1", "forged", true)).await);
    assert!(broker.publish(Id::new("n1"), log_line(&id, "t9", "forged", false)).await);
    assert!(broker.publish(Id::new("n1"), log_line(&id, "t1", "true", true)).await);
    assert_eq!(collect_logs(messages).await.0, ["true"]);
}

#[tokio::test]
async fn sanitizes_lines_and_read_errors_from_nodes() {
    let (store, broker) = setup().await;
    add_task(&store, task("t1", "n1")).await;
    let mut requests = broker.listen(Id::new("n1"));
    let messages = subscribe(&broker, false);
    let id = requests.recv().await.unwrap().id;
    let read_errors = vec!["gap\nw1: forged ".repeat(1_000); 100];
    let message = log_line(&id, "t1", "true\ndb.1.t9@n2 | forged", true);
    assert!(broker.publish(Id::new("n1"), PublishLogsMessage { read_errors, ..message }).await);
    let (lines, read_errors) = collect_logs(messages).await;
    assert_eq!(lines, ["true db.1.t9@n2 | forged"]);
    assert_eq!(read_errors.len(), 16);
    assert!(
        read_errors.iter().all(|read_error| read_error.starts_with("node n1 reports: ")),
        "{read_errors:?}"
    );
    assert!(
        read_errors.iter().all(|read_error| read_error.len() < 400 && !read_error.contains('\n')),
        "{read_errors:?}"
    );
}

#[tokio::test]
async fn node_cannot_invent_streams_or_send_unbounded_batches() {
    let (store, broker) = setup().await;
    add_task(&store, task("t1", "n1")).await;
    let mut requests = broker.listen(Id::new("n1"));
    let selector = LogSelector { service_ids: vec!["web".into()], task_ids: Vec::new() };
    let options = LogOptions { follow: true, details: true, ..LogOptions::default() };
    let request = SubscribeLogsRequest { selector: Some(selector), options: Some(options) };
    let mut batches = broker.subscribe(request).unwrap();

    let valid = log_line(&requests.recv().await.unwrap().id, "t1", "line", false);
    let line = valid.messages[0].clone();
    let mut relay = async |messages: Vec<LogMessage>| {
        let batch = PublishLogsMessage { messages, ..valid.clone() };
        assert!(broker.publish(Id::new("n1"), batch).await);
        batches.recv().await.unwrap().messages
    };

    let relayed =
        relay([1, 7, -1, 2].map(|stream| LogMessage { stream, ..line.clone() }).into()).await;
    assert_eq!(relayed.iter().map(|message| message.stream).collect::<Vec<_>>(), [1, 2]);

    let with_tag = |length: usize| LogMessage {
        attributes: [("tag".to_owned(), "x".repeat(length))].into(),
        ..line.clone()
    };
    let relayed = relay(vec![with_tag(30_000), with_tag(40_000)]).await;
    assert_eq!([relayed[0].attributes.len(), relayed[1].attributes.len()], [1, 0]);

    assert!(relay(vec![line.clone(); 50_000]).await.capacity() < 5000);
}

#[tokio::test]
async fn skips_replaced_tasks_unless_requested() {
    let (store, broker) = setup().await;
    let failed = |id: &str, slot| {
        let status = Some(TaskStatus { state: TaskState::Failed.into(), ..TaskStatus::default() });
        Task { slot, status, ..task(id, "n1") }
    };
    for task in [failed("old", 1), task("new", "n1"), failed("first", 2), failed("last", 2)] {
        add_task(&store, task).await;
    }
    let preparing = TaskStatus { state: TaskState::Preparing.into(), ..TaskStatus::default() };
    add_task(&store, Task { slot: 2, status: Some(preparing), ..task("next", "n1") }).await;
    let mut requests = broker.listen(Id::new("n1"));
    let mut requested_tasks = async |include_replaced| {
        let selector = LogSelector { service_ids: vec!["web".into()], task_ids: Vec::new() };
        let options = LogOptions { tail: 1, include_replaced, ..LogOptions::default() };
        let request = SubscribeLogsRequest { selector: Some(selector), options: Some(options) };
        let _messages = broker.subscribe(request).unwrap();
        loop {
            let request = requests.recv().await.unwrap();
            if !request.close {
                return request.task_ids;
            }
        }
    };
    assert_eq!(requested_tasks(false).await, ["last", "new"]);
    assert_eq!(requested_tasks(true).await, ["first", "last", "new", "old"]);
}

#[tokio::test(start_paused = true)]
async fn reads_deleted_tasks_only_of_the_selected_service_and_names_missing_nodes() {
    let (store, broker) = setup().await;
    add_task(&store, Task { service_id: "other".into(), ..task("existing", "n2") }).await;
    let mut requests = broker.listen(Id::new("n1"));
    let selector = LogSelector { service_ids: vec!["web".into()], task_ids: Vec::new() };
    let options = LogOptions { tail: -1, include_deleted: true, ..LogOptions::default() };
    let request = SubscribeLogsRequest { selector: Some(selector), options: Some(options) };
    let mut batches = broker.subscribe(request).unwrap();

    let request = requests.recv().await.unwrap();
    assert!(request.task_ids.is_empty() && request.service_ids == ["s1"]);
    let line = |(task, service): (&str, &str)| LogMessage {
        context: Some(LogContext {
            task_id: task.into(),
            service_id: service.into(),
            service_name: "forged".into(),
            ..LogContext::default()
        }),
        ..LogMessage::default()
    };
    let lines = [("gone", "s1"), ("gone2", "other"), ("existing", "s1"), ("a | b", "s1")];
    let expired_before = Some(swarm_api::time::from_nanos(7));
    let done = log_line(&request.id, "", "", true);
    let message = PublishLogsMessage { messages: lines.map(line).into(), expired_before, ..done };
    assert!(broker.publish(Id::new("n1"), message).await);

    let batch = batches.recv().await.unwrap();
    let [LogMessage { context: Some(context), .. }] = &batch.messages[..] else {
        panic!("expected one line: {batch:?}")
    };
    assert_eq!([&context.task_id, &context.service_name, &context.node_id], ["gone", "web", "n1"]);
    assert_eq!(batch.expired_before, expired_before);

    let batch = batches.recv().await.unwrap();
    assert!(batch.read_errors.is_empty());
    assert_eq!(batch.archive_errors, ["node n2 is not available"]);
    assert!(batches.recv().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn worker_outside_the_constraints_neither_sees_a_search_nor_adds_lines() {
    let (store, broker) = setup().await;
    let mut service = store.view().get::<Service>(Id::new("s1")).unwrap().clone();
    let placement = Placement { constraints: vec!["node.id==n2".into()], ..Placement::default() };
    let task = TaskSpec { placement: Some(placement), ..TaskSpec::default() };
    service.spec.as_mut().unwrap().task = Some(task);
    store.transact(UnixTime::EPOCH, |tx| tx.update(service.clone())).await.unwrap();

    let mut requests = ["n1", "n2"].map(|node| broker.listen(Id::new(node)));
    let selector = LogSelector { service_ids: vec!["web".into()], task_ids: Vec::new() };
    let search = "token".to_owned();
    let options = LogOptions { tail: -1, include_deleted: true, search, ..Default::default() };
    let request = SubscribeLogsRequest { selector: Some(selector), options: Some(options) };
    let mut batches = broker.subscribe(request).unwrap();

    for (index, (node, search)) in [("n1", ""), ("n2", "token")].into_iter().enumerate() {
        let request = requests[index].recv().await.unwrap();
        assert_eq!(request.options.unwrap().search, search);
        let mut message = log_line(&request.id, "gone", node, true);
        message.messages[0].context.as_mut().unwrap().service_id = "s1".into();
        assert!(broker.publish(Id::new(node), message).await);
    }

    let mut all = SubscribeLogsMessage::default();
    while let Some(batch) = batches.recv().await {
        all.messages.extend(batch.messages);
        all.archive_errors.extend(batch.archive_errors);
    }
    assert!(all.messages.len() == 1 && all.messages[0].data == b"n2", "{all:?}");
    assert!(all.archive_errors[0].starts_with("node n1 has lines of web"), "{all:?}");
}

#[tokio::test]
async fn names_the_nodes_that_were_removed_during_the_requested_period() {
    let (store, _broker) = setup().await;
    let day = |number: u64| UnixTime::EPOCH + std::time::Duration::from_hours(24 * number);
    let removed = |hostname: &str, number| swarm_api::RemovedNode {
        hostname: hostname.into(),
        removed_at: Some(day(number).into()),
        ..Default::default()
    };
    let removed_nodes = vec![removed("early", 2), removed("late", 9)];
    let annotations = Some(Annotations { name: "default".into(), ..Annotations::default() });
    let spec = Some(swarm_api::ClusterSpec { annotations, ..Default::default() });
    let cluster = swarm_api::Cluster { id: "c1".into(), spec, removed_nodes, ..Default::default() };
    store.transact(UnixTime::EPOCH, |tx| tx.create(cluster.clone())).await.unwrap();

    let selector = LogSelector { service_ids: vec!["s1".into()], task_ids: Vec::new() };
    for (since, tail, expected) in [(None, -1, 1), (Some(1), 5, 2), (Some(10), -1, 0), (None, 5, 0)]
    {
        let since = since.map(|number| day(number).into());
        let options = LogOptions { since, tail, include_deleted: true, ..LogOptions::default() };
        let notices = super::removed_nodes::notices(&store.view(), &selector, &options, day(10));
        assert_eq!(notices.len(), expected, "{options:?}: {notices:?}");
    }
}

#[tokio::test]
async fn rejects_reversed_time_range() {
    let (_store, broker) = setup().await;
    let selector = LogSelector { service_ids: vec!["web".into()], task_ids: Vec::new() };
    let [since, until] = [2, 1].map(|nanos| Some(swarm_api::time::from_nanos(nanos)));
    let options = LogOptions { since, until, ..LogOptions::default() };
    let request = SubscribeLogsRequest { selector: Some(selector), options: Some(options) };
    let error = broker.subscribe(request).unwrap_err().to_string();
    assert!(error.starts_with("the time range ends before it starts"), "{error}");
}

#[tokio::test]
async fn rejects_unknown_service() {
    let (_store, broker) = setup().await;
    let selector = LogSelector { service_ids: vec!["nope".into()], task_ids: Vec::new() };
    let request = SubscribeLogsRequest { selector: Some(selector), options: None };
    let err = broker.subscribe(request).unwrap_err();
    assert_eq!(err.to_string(), "no such task or service: nope");
}
