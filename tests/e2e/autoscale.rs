//! Autoscaling of services based on load.

use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

use support::{Cluster, HttpConnection, eventually, eventually_within, under_route_load};

#[test]
#[ignore = "needs root"]
fn busy_service_scales_up_and_records_reason() {
    let cluster = Cluster::with_busybox(1, 0);
    // Each task is limited to 0.1 CPU and saturates that limit.
    let line = "swarmctl service create -d --name busy --stop-signal KILL --limit-cpu 0.1 \
                --autoscale min=1,max=2,cpu=50%,cooldown=1s busybox sh -c 'while :; do :; done'";
    cluster.shell("m1", line).ok();
    eventually_within(Duration::from_secs(60), "a second task is running", || {
        let running = cluster.running_tasks("m1", "busy");
        if running.len() == 2 { Ok(()) } else { Err(format!("{running:?}")) }
    });
    let inspect = "swarmctl service inspect --pretty busy";
    let output = cluster.shell("m1", inspect).ok();
    assert!(output.contains("1 -> 2 at "), "{output}");
    assert!(output.contains("target 50%"), "{output}");
}

/// `web` ignores SIGTERM, so its previous task is still stopping when a request wakes it. `echo`
/// accepts an upgrade.
const STACK: &str = r#"
services:
  web:
    image: busybox
    command: sh -c 'mkdir /w; echo VERSION > /w/index.html; exec httpd -f -p 80 -h /w'
    stop_grace_period: 5s
    healthcheck: {test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1/"], interval: 1h}
    x-http: http://web.test
    deploy: {x-autoscale: {min: 0, max: 2, rps: 1, idle: 2s}}
  echo:
    image: busybox
    command: [nc, -ll, -p, "80", -e, sh, -c, 'while read -r line && [ $${#line} -gt 1 ]; do :; done;
      printf "HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"; cat']
    stop_signal: SIGKILL
    stop_grace_period: 1s
    x-http: http://echo.test
    deploy:
      x-autoscale: {min: 0, max: 1, idle: 2s}
      placement: {constraints: [node.hostname == m2]}
"#;

#[test]
#[ignore = "needs root"]
fn routed_service_sleeps_wakes_and_scales_by_requests() {
    let cluster = Cluster::with_busybox(3, 0);
    ["m2", "m3"].iter().for_each(|node| cluster.load_busybox(node));
    let unrouted = "swarmctl service create -d --name x --autoscale min=0,max=1 busybox";
    let error = cluster.shell("m1", unrouted).failure();
    assert!(error.contains("requires an HTTP route"), "{error}");
    deploy(&cluster, "one");
    // A WebSocket that opens during the scale-down ends with the grace period of its task.
    eventually("the first task is removed", || {
        let tasks = cluster.ctl("m1", &["service", "ps", "-q", "app_echo"]).ok();
        if tasks.is_empty() { Ok(()) } else { Err(tasks) }
    });
    let mut websocket = eventually("the WebSocket is open", || open_websocket(&cluster));
    wait_for_replicas(&cluster, "app_web", "0/0 (sleeping)");
    assert_eq!(get(&cluster, "m3"), "one");

    wait_for_replicas(&cluster, "app_web", "0/0 (sleeping)");
    let output = deploy(&cluster, "two");
    assert!(
        output.contains("app_web: 1 out of 1 tasks"),
        "the new version must be tested: {output}"
    );
    wait_for_replicas(&cluster, "app_web", "0/0 (sleeping)");
    cluster.lab().disconnect("m1").expect("failed to partition node");
    assert_eq!(get(&cluster, "m2"), "two", "the request must wait for the next leader");

    let addresses = [cluster.address("m2"), cluster.address("m3")];
    let scale_up = || wait_for_replicas(&cluster, "app_web", "2/2");
    let (report, ()) = under_route_load(&addresses, "web.test", 10, scale_up);
    assert!(report.failed.is_empty(), "{:#?}", report.failed);
    let output = cluster.shell("m2", "swarmctl service inspect --pretty app_web").ok();
    for reason in ["no requests for 2s", "woken by a request", "target 1 per task"] {
        assert!(output.contains(reason), "{output}");
    }

    websocket.stream.get_mut().write_all(b"ping\n").expect("failed to write");
    assert_eq!(websocket.read_line().expect("the WebSocket must keep its task running"), "ping");
    drop(websocket);
    wait_for_replicas(&cluster, "app_echo", "0/0 (sleeping)");
}

fn deploy(cluster: &Cluster, version: &str) -> String {
    let file = STACK.replace("VERSION", version);
    cluster.shell("m1", &format!("swarmctl stack deploy -c - app <<'YAML'{file}YAML\n")).ok()
}

fn replicas(cluster: &Cluster, service: &str) -> String {
    let filter = format!("name={service}");
    let list = cluster.ctl("m2", &["service", "ls", "-f", &filter, "--format", "{{.Replicas}}"]);
    list.stdout.trim().to_owned()
}

fn wait_for_replicas(cluster: &Cluster, service: &str, expected: &str) {
    eventually(&format!("{service} has {expected}"), || match replicas(cluster, service) {
        text if text == expected => Ok(()),
        text => Err(text),
    });
}

fn connect(cluster: &Cluster, node: &str) -> std::io::Result<HttpConnection> {
    let address = cluster.address(node).parse().expect("the address should be valid");
    HttpConnection::open(SocketAddr::new(address, 80))
}

/// Sends one request to `web`, which must succeed, and returns the body.
fn get(cluster: &Cluster, node: &str) -> String {
    let response = connect(cluster, node).and_then(|mut server| server.get("web.test/", &[]));
    let response = response.expect("failed to send request");
    assert_eq!(response.status, 200, "{response:?}");
    response.body.trim().to_owned()
}

fn open_websocket(cluster: &Cluster) -> Result<HttpConnection, String> {
    let mut connection = connect(cluster, "m3").map_err(|error| error.to_string())?;
    match connection.get("echo.test/", &["Connection: upgrade", "Upgrade: websocket"]) {
        Ok(response) if response.status == 101 => Ok(connection),
        other => Err(format!("{other:?}")),
    }
}
