//! Every mutating call is audited exactly once, with its object and node, regardless of the API
//! used.

use serde_json::{Value, json};
use support::docker::Docker;
use support::eventually;

use super::RemoteUser;

/// Returns one line for each audited call: user, action, object, node and outcome.
fn events(remote: &RemoteUser) -> Vec<String> {
    let output = remote.cluster.ctl("m1", &["audit", "--format", "json"]).ok();
    let expand = |line: &str| {
        let event: Value = serde_json::from_str(line).expect("each line should be a JSON event");
        let fields = ["User", "Action", "Object", "Node", "Outcome"];
        let line = fields.map(|field| event[field].as_str().expect("expected a string")).join("|");
        (0..event["Count"].as_u64().expect("expected a count")).map(move |_| line.clone())
    };
    output.lines().flat_map(expand).collect()
}

#[test]
#[ignore = "needs root"]
fn audits_every_mutating_call_once() {
    let remote = RemoteUser::new(1, 1);
    let cluster = &remote.cluster;
    remote.add_client("admin", "--role admin");
    remote.add_client("ops", "--role operator --stack shop");
    remote.wait_authorized("admin");
    remote.wait_authorized("ops");
    cluster.create_idle("web", "--constraint node.hostname==w1");
    cluster.wait_running("m1", "web", 1);
    let task = cluster.shell("w1", "swarmctl container ls --format {{.Names}}").ok();

    // Remote: node-local gRPC services, the Docker API, the control API, and a forwarded call.
    for line in [
        "volume create v1",
        "volume rm v1",
        "volume create --node w1 v4",
        "volume prune --node w1 --all --force",
        "network create --node w1 --driver bridge bridge2",
        "manifest create list:1 busybox",
        "image tag busybox copy:1",
        "network create overlay1",
        "exec web true",
    ] {
        remote.ctl("admin", line).ok();
    }
    remote.ctl("ops", "volume create v2").failure();
    cluster.load_busybox("w1");
    // Local, on a worker and a manager. Some of these routes call a gRPC service.
    let docker = |node: &str, path: &str, body: Value| {
        Docker::new(&cluster.docker_socket(node)).post(path, &body).expect("daemon should respond");
    };
    docker("w1", "/volumes/create", json!({"Name": "v3"}));
    docker("w1", "/networks/create", json!({"Name": "bridge1"}));
    docker("m1", "/networks/create", json!({"Name": "overlay2", "Driver": "overlay"}));
    docker("w1", "/containers/create?name=c1", json!({"Image": "busybox", "Cmd": ["true"]}));
    docker("w1", "/containers/missing/stop", json!({}));
    cluster.shell("w1", "swarmctl container rm c1").ok();
    std::fs::write(remote.home.path().join("Dockerfile"), "FROM busybox\nRUN false\n").unwrap();
    assert_ne!(remote.ctl("admin", "build -t broken:1 .").code, Some(0));
    cluster.ctl("w1", &["cluster", "leave"]).ok();

    let expected = [
        "root@m1|init|node m1|m1|done",
        "anonymous|issue_certificate|node w1|m1|done",
        "root@w1|join|node w1|w1|done",
        "admin|create_volume|volume v1|m1|done",
        "admin|remove_volume|volume v1|m1|done",
        "admin|create_volume|volume v4|w1|done",
        "admin|prune_volumes|volume v4|w1|done",
        "admin|create_network|network bridge2|w1|done",
        "admin|create_manifest_list|image list:1|m1|done",
        "admin|tag_image|image copy:1 from busybox|m1|done",
        "admin|create_network|network overlay1|m1|done",
        &format!("admin|exec|container {task}|w1|done"),
        "ops|create_volume|volume|m1|403",
        "root@w1|create_volume|volume v3|w1|done",
        "root@w1|create_network|network bridge1|w1|done",
        "root@m1|create_network|network overlay2|m1|done",
        "root@w1|create_container|container c1|w1|done",
        "root@w1|stop|container missing|w1|404",
        "root@w1|remove_container|container c1|w1|done",
        "admin|build_image|image broken:1|m1|500",
        "root@w1|leave|node w1|w1|unknown",
    ];
    assert_recorded_once(&remote, &expected);
}

/// Waits for the `expected` events, and checks that there are no additional events with the same
/// actions.
fn assert_recorded_once(remote: &RemoteUser, expected: &[&str]) {
    let events = eventually("all events are recorded", || {
        let events = events(remote);
        let missing = expected.iter().find(|line| !events.iter().any(|event| event == *line));
        missing.map_or(Ok(events.clone()), |line| Err(format!("{line} is not in {events:#?}")))
    });
    // Check that each call was recorded only once, rather than again by another API layer under a
    // different user or object.
    let action = |line: &str| line.split('|').nth(1).map(str::to_owned);
    for line in expected {
        let recorded = events.iter().filter(|event| action(event) == action(line)).count();
        let expected_count = expected.iter().filter(|other| action(other) == action(line)).count();
        assert_eq!(recorded, expected_count, "{line} in {events:#?}");
    }
}
