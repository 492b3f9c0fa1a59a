//! Autoscaling of services based on load.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use support::{Cluster, eventually, eventually_within, fetch};

#[test]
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

const STACK: &str = r#"
x-web: &web
  image: busybox
  command: sh -c 'mkdir -p /w; echo ok > /w/index.html; exec httpd -f -p 80 -h /w'
  stop_signal: SIGKILL
  deploy: {x-autoscale: {min: 0, max: 3, rps: 100, idle: 2s}}
services:
  web:
    <<: *web
    x-http: http://web.test
    healthcheck: {test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1/"], interval: 1h}
  stream:
    <<: *web
    x-http: http://stream.test
    command: [nc, -lk, -p, "80", -e, sh, -c, 'printf "HTTP/1.0 200 OK\r\n\r\n."; sleep 1000']
"#;

#[test]
fn idle_service_sleeps_and_wakes_on_request() {
    let cluster = Cluster::with_busybox(1, 1);
    let unrouted = "swarmctl service create -d --name x --autoscale min=0,max=1 busybox";
    let error = cluster.shell("m1", unrouted).failure();
    assert!(error.contains("requires an HTTP route"), "{error}");
    let deploy = format!("swarmctl stack deploy -c - app <<'YAML'{STACK}YAML\n");
    cluster.shell("m1", &deploy).ok();
    let replicas = |name: &str| {
        let list = format!("swarmctl service ls -f name={name} --format '{{{{.Replicas}}}}'");
        cluster.shell("m1", &list).ok().trim().to_owned()
    };
    let wait_sleeping = || {
        eventually("the service sleeps", || match replicas("app_web") {
            text if text == "0/0 (sleeping)" => Ok(()),
            text => Err(text),
        });
    };
    let _stream = eventually("the stream is open", || {
        open_stream(&cluster.address("w1")).map_err(|error| error.to_string())
    });
    wait_sleeping();
    cluster.shell("m1", &deploy).ok();
    assert_eq!(replicas("app_web"), "0/0 (sleeping)", "a deployment must not wake the service");

    assert_eq!(fetch(&cluster.address("w1"), 80, "web.test/").as_deref(), Ok("ok\n"));
    wait_sleeping();
    assert_eq!(fetch(&cluster.address("m1"), 80, "web.test/").as_deref(), Ok("ok\n"));
    assert_eq!(replicas("app_stream"), "1/1", "an open stream must keep the service awake");
    let output = cluster.shell("m1", "swarmctl service inspect --pretty app_web").ok();
    assert!(output.contains("no requests for 2s") && output.contains("woken by"), "{output}");
}

/// Returns a connection whose response has started and never ends.
fn open_stream(address: &str) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect((address, 80))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: stream.test\r\n\r\n")?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    if status.ends_with(b"200") {
        return Ok(stream);
    }
    Err(std::io::Error::other(String::from_utf8_lossy(&status).into_owned()))
}
