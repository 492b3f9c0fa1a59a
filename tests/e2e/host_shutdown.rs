//! `swarmd shutdown` stops containers gracefully and in order, and they return after the next boot.

use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use support::{Cluster, Outcome, binary, eventually};

/// Returns a script that appends `+NAME` to the file `/e/events` when it starts, and `-NAME` when
/// it has handled `SIGQUIT`, which takes `delay` seconds.
fn recorder(name: &str, delay: &str) -> String {
    format!(
        "trap \"sleep {delay}; echo -{name} >> /e/events; exit 0\" QUIT; \
         echo +{name} >> /e/events; while :; do sleep 1000 & wait; done"
    )
}

/// Creates an empty `events` file and returns its directory.
fn events_dir(cluster: &Cluster, node: &str) -> String {
    let dir = cluster.state_dir(node).with_file_name("shared").display().to_string();
    cluster.run_on_host(node, &format!("umask 0; mkdir {dir}; touch {dir}/events")).ok();
    dir
}

/// Waits for `count` events, and returns and clears them.
fn take_events(cluster: &Cluster, node: &str, count: usize) -> Vec<String> {
    let file = cluster.state_dir(node).with_file_name("shared").join("events");
    let events = eventually(&format!("{count} events are recorded"), || {
        let text = std::fs::read_to_string(&file).map_err(|error| error.to_string())?;
        let events: Vec<String> = text.lines().map(str::to_owned).collect();
        if events.len() >= count { Ok(events) } else { Err(text) }
    });
    std::fs::write(file, "").unwrap();
    events
}

pub fn shutdown_command(cluster: &Cluster, node: &str) -> Command {
    let mut command = cluster.lab().command(node, binary("swarmd").to_str().unwrap()).unwrap();
    // Opening the engine prepares the parent cgroup, which must not be created outside the lab.
    let parent = cluster.lab().host_cgroup(node);
    command.args(["--cgroup-parent", &parent, "shutdown"]);
    command
}

/// Restarts the daemon without the runtime directories of its containers, as after a reboot.
fn boot(cluster: &Cluster, node: &str) {
    cluster.lab().stop(node).unwrap();
    cluster.run_on_host(node, "rm -r /run/swarmd/containers").ok();
    cluster.lab().start(node).unwrap();
    cluster.lab().wait_ready(node, Duration::from_secs(60)).unwrap();
}

fn wait_for_output(cluster: &Cluster, node: &str, line: &str, expected: &str) {
    eventually(&format!("{line} prints {expected}"), || {
        let outcome = cluster.shell(node, line);
        let output = outcome.stdout + &outcome.stderr;
        if output.contains(expected) { Ok(()) } else { Err(output) }
    });
}

#[test]
#[ignore = "needs root"]
fn tasks_stop_gracefully_and_return_without_using_restart_attempts() {
    let cluster = Cluster::with_busybox(2, 0);
    let node = &cluster.leader("m1").unwrap();
    let other = if node == "m1" { "m2" } else { "m1" };
    let dir = events_dir(&cluster, node);
    let service = |name: &str, delay: &str, depends_on: &[&str]| {
        json!({
            "image": "busybox",
            "command": ["sh", "-c", recorder(name, delay)],
            "stop_signal": "SIGQUIT",
            "volumes": [format!("{dir}:/e")],
            "depends_on": depends_on,
            "pre_stop": [{ "command": ["sh", "-c", format!("echo hook-{name} >> /e/events")] }],
            "deploy": {
                "placement": { "constraints": [format!("node.hostname=={node}")] },
                "restart_policy": { "condition": "on-failure", "max_attempts": 1, "delay": "1h" },
            },
        })
    };
    let services = json!({ "db": service("db", "0", &[]), "web": service("web", "0.3", &["db"]) });
    std::fs::write(format!("{dir}/stack.yaml"), json!({ "services": services }).to_string())
        .unwrap();
    cluster.shell(node, &format!("swarmctl stack deploy -d -c {dir}/stack.yaml app")).ok();
    take_events(&cluster, node, 2);
    for _ in 0..2 {
        cluster.wait_running(other, "app_web", 1);
        cluster.wait_running(other, "app_db", 1);
        Outcome::run(&mut shutdown_command(&cluster, node)).ok();
        assert_eq!(take_events(&cluster, node, 4), ["hook-web", "-web", "hook-db", "-db"]);
        assert_eq!(cluster.leader(other).unwrap(), other);
        cluster.wait_task_state(other, "app_db", "Pending");
        let tasks = cluster.tasks(other, "app_db");
        assert!(tasks.iter().all(|task| task.current_state != "Failed"), "{tasks:?}");
        boot(&cluster, node);
        take_events(&cluster, node, 2);
    }
}

#[test]
#[ignore = "needs root"]
fn standalone_containers_stop_and_start_in_order() {
    let cluster = Cluster::with_busybox(1, 0);
    let ctl = |line: &str| cluster.shell("m1", &format!("swarmctl {line}")).ok();
    let dir = events_dir(&cluster, "m1");
    let run = |flags: &str, name: &str, delay: &str| {
        let command = format!("busybox sh -c '{}'", recorder(name, delay));
        ctl(&format!("run -d --name {name} --stop-signal QUIT -v {dir}:/e {flags} {command}"))
    };
    let late = cluster.state_dir("m1").with_file_name("late");
    std::fs::create_dir(&late).unwrap();
    ctl("network create -d bridge --subnet 172.30.0.0/24 net");
    let mount = format!("--mount type=bind,src={},dst=/late", late.display());
    run(&format!("--restart always --network net --ip 172.30.0.2 {mount}"), "vpn", "0");
    run("--restart unless-stopped --network container:vpn", "app", "0.3");
    let idle = "--stop-signal KILL --network net busybox sleep 1000";
    ctl(&format!("run -d --name dynamic --restart on-failure:1 {idle}"));
    ctl(&format!("run -d --name once {idle}"));
    take_events(&cluster, "m1", 2);

    // A shell cannot trap a stop signal that it inherits as ignored.
    assert!(ctl("exec once cat /proc/1/status").contains("SigIgn:\t0000000000000000"));
    ctl("restart vpn");
    assert!(ctl("exec app ip addr").contains("172.30.0.2"));
    take_events(&cluster, "m1", 4);

    // This job exits with 0 when it is asked to stop, and has then not done its work.
    let job = "--mode replicated-job --restart-condition none --stop-signal QUIT";
    let script = "trap \"exit 0\" QUIT; echo job >> /e/events; sleep 1000 & wait";
    let mount = format!("--mount type=bind,src={dir},dst=/e");
    ctl(&format!("service create -d --name job {job} {mount} busybox sh -c '{script}'"));
    take_events(&cluster, "m1", 1);

    // So does this one, which the init system signals together with its shim.
    ctl(&format!("service create -d --name late {job} {mount} busybox sh -c '{script}'"));
    take_events(&cluster, "m1", 1);
    let pid = ctl("container inspect -f '{{.State.Pid}}' $(swarmctl ps -q --filter name=late)");

    // The daemon is down, and systemd's timeout is extended.
    cluster.lab().stop("m1").unwrap();
    let signals = format!("kill -TERM $(cut -d' ' -f4 /proc/{pid}/stat) && kill -QUIT {pid}");
    cluster.run_on_host("m1", &signals).ok();
    eventually("the job has exited", || {
        let outcome = cluster.run_on_host("m1", &format!("test ! -e /proc/{pid}"));
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });
    let socket = cluster.state_dir("m1").with_file_name("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    Outcome::run(shutdown_command(&cluster, "m1").env("NOTIFY_SOCKET", &socket)).ok();
    assert_eq!(take_events(&cluster, "m1", 2), ["-app", "-vpn"]);
    let mut message = [0; 64];
    systemd.set_nonblocking(true).unwrap();
    systemd.recv(&mut message).unwrap();
    assert!(message.starts_with(b"EXTEND_TIMEOUT_USEC="));

    // The bind source appears late. In the meantime, no other container takes the static address.
    std::fs::remove_dir(&late).unwrap();
    boot(&cluster, "m1");
    for name in ["job", "late"] {
        let tasks = format!("swarmctl service ps --no-trunc {name}");
        wait_for_output(&cluster, "m1", &tasks, "the node was restarted");
    }
    ctl("service rm job late");
    let state = "swarmctl container inspect -f '{{.State.Status}} {{.RestartCount}}'";
    wait_for_output(&cluster, "m1", &format!("{state} dynamic"), "running 0");
    wait_for_output(&cluster, "m1", "swarmctl doctor", "container vpn");
    std::fs::create_dir(&late).unwrap();
    take_events(&cluster, "m1", 2);
    wait_for_output(&cluster, "m1", "swarmctl exec app ip addr", "172.30.0.2");
    wait_for_output(&cluster, "m1", &format!("{state} once"), "exited 0");

    Outcome::run(&mut shutdown_command(&cluster, "m1")).ok();
    assert_eq!(take_events(&cluster, "m1", 2), ["-app", "-vpn"]);
    let error = cluster.shell("m1", "swarmctl start once").failure();
    assert!(error.contains("the host is shutting down"), "{error}");
    wait_for_output(&cluster, "m1", "swarmctl doctor", "'swarmd shutdown' was run");
}
