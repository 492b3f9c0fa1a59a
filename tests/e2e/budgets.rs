//! A client that floods a node is limited by its per-client request budget, and other clients are
//! not affected.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use futures::future::try_join_all;
use serde_json::{Map, Value, json};
use support::docker::Docker;
use support::{Cluster, Flood, eventually};
use swarm_client::call;
use swarm_rpc::{ListNodesRequest, WatchRequest};
use tonic::Code;

/// Maximum number of concurrent requests for a viewer or a client of the read-only socket.
const MAX_READ_ONLY_REQUESTS: usize = 256;

#[test]
#[ignore = "needs root"]
fn incomplete_anonymous_requests_use_bounded_memory() {
    let cluster = Cluster::unjoined(2);
    cluster.ctl("m1", &["init"]).ok();
    let token = cluster.ctl("m1", &["cluster", "join-token", "-q", "worker"]).ok();
    let (before, flood) = (cluster.daemon_memory("m1"), Flood::default());
    let responses = flood.start_anonymous(&cluster, "m1");
    eventually("1,000 requests are rejected", || {
        let growth = cluster.daemon_memory("m1").saturating_sub(before);
        assert!(growth < 20_000_000, "the manager grew by {growth} bytes");
        if responses.rejected() >= 1000 { Ok(()) } else { Err(format!("{responses:?}")) }
    });
    cluster.ctl("m2", &["join", "--token", &token, &cluster.address("m1")]).ok();
    assert_eq!(cluster.ctl("m1", &["node", "ls", "-q"]).ok().lines().count(), 2);
}

#[test]
#[ignore = "needs root, curl"]
fn viewer_budget_applies_to_streams_through_follower() {
    let flags = "--docker-api-tcp 0.0.0.0:2376 --metrics-addr 127.0.0.1:9323";
    let cluster = Cluster::with_flags(2, 0, flags);
    let follower = if cluster.leader("m1").unwrap() == "m1" { "m2" } else { "m1" };
    let flood = Flood::default();
    let [eve, ann] =
        ["eve", "ann"].map(|name| flood.create_client(&cluster, follower, name, "viewer"));
    let open = || async { eve.watch().watch(WatchRequest::default()).await };
    let watch = || flood.block_on(open());
    let streams =
        flood.block_on(try_join_all((0..MAX_READ_ONLY_REQUESTS).map(|_| open()))).unwrap();
    let status = watch().expect_err("stream above the limit should be rejected");
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert_eq!(status.message(), "client eve exceeded its budget: at most 256 concurrent requests");
    flood.block_on(async { call!(ann, list_nodes, ListNodesRequest::default()) }).unwrap();
    cluster.ctl(follower, &["node", "ls"]).ok();
    let metrics = cluster.run_on_host(follower, "curl -s http://127.0.0.1:9323/metrics").ok();
    let counter = r#"swarm_budget_exceeded_total{caller="read-only",resource="requests"} 1"#;
    assert!(metrics.contains(counter), "{metrics}");
    drop(streams);
    eventually("closed streams are released", || watch().map(drop).map_err(|e| e.to_string()));
}

#[test]
#[ignore = "needs root"]
fn read_only_socket_limits_filters_and_streams() {
    let cluster = Cluster::new(1, 0);
    let socket = cluster.read_only_socket("m1");
    let read_only = Docker::new(&socket);
    for list in ["networks", "containers/json", "volumes"] {
        for names in [json!(["((a{99}){99}){99}"]), json!(vec!["a."; 65])] {
            let response = read_only.get(&format!("/{list}?filters={}", json!({"name": names})));
            assert_eq!(response.unwrap().status, 400, "{list} {names}");
        }
    }
    let response = read_only.get(r#"/networks?filters={"name":["^ingr.ss$"]}"#).unwrap();
    assert_eq!(response.body.as_array().map(Vec::len), Some(1), "{response:?}");
    let open_event_stream = |_| {
        let mut stream = UnixStream::connect(&socket).unwrap();
        stream.write_all(b"GET /events HTTP/1.1\r\nHost: d\r\n\r\n").unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        stream
    };
    let streams: Vec<UnixStream> = (0..MAX_READ_ONLY_REQUESTS).map(open_event_stream).collect();
    let rejected = read_only.get("/info").unwrap();
    assert_eq!(rejected.status, 429);
    assert!(rejected.body["message"].as_str().unwrap().contains("256 concurrent requests"));
    assert_eq!(Docker::new(&cluster.docker_socket("m1")).get("/info").unwrap().status, 200);
    drop(streams);
}

/// Guards against quadratic complexity, which would take minutes and exceed the client's timeout.
#[test]
#[ignore = "needs root"]
fn inspects_and_lists_container_exposing_every_port() {
    let cluster = Cluster::with_busybox(1, 0);
    let docker = Docker::new(&cluster.docker_socket("m1"));
    let ports: Map<String, Value> = (1..=65_535).map(|n| (format!("{n}/udp"), json!({}))).collect();
    let spec = json!({"Image": "busybox", "Cmd": ["sleep", "1000"], "ExposedPorts": ports});
    assert_eq!(docker.post("/containers/create?name=rtp", &spec).unwrap().status, 201);
    assert_eq!(docker.post("/containers/rtp/start", &Value::Null).unwrap().status, 204);
    let inspected = docker.get("/containers/rtp/json").unwrap().body;
    assert_eq!(inspected["Config"]["ExposedPorts"].as_object().map(Map::len), Some(65_535));
    let listed = docker.get("/containers/json").unwrap().body;
    assert_eq!(listed[0]["Ports"].as_array().map(Vec::len), Some(65_535));
}
