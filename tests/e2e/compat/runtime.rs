//! Cgroups, devices, namespaces, exec, health checks and signals.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use serde_json::json;
use support::docker::Docker;
use support::{Outcome, eventually};

use super::start_host;

/// Waits until `docker inspect` prints `expected` for the container.
fn wait_for(docker: &impl Fn(&str) -> Outcome, container: &str, format: &str, expected: &str) {
    eventually(&format!("{format} of {container} is {expected}"), || {
        let actual = docker(&format!("inspect -f '{format}' {container}")).stdout;
        if actual.trim() == expected { Ok(()) } else { Err(actual) }
    });
}

#[test]
#[ignore = "needs root, docker"]
fn containers_get_cgroups_devices_and_shared_memory() {
    let (_cluster, docker) = start_host();
    let run = |line: &str| docker(&format!("run --rm --network none {line}"));
    let cgroups = |flags: &str| run(&format!("--cgroupns host {flags} busybox cat /proc/1/cgroup"));
    assert!(cgroups("").stdout.contains("/m1/docker/"));
    assert!(cgroups("--cgroup-parent /../../limited").stdout.contains("/m1/limited/"));
    let mkdir = "busybox sh -c 'cd /sys/fs/cgroup; cd pids 2>/dev/null; mkdir child'";
    run(&format!("--security-opt writable-cgroups=true --security-opt label=type:x_t {mkdir}"))
        .ok();

    let null = "-v /dev/null:/dev/kmsg:ro --device /dev/missing";
    run(&format!("--privileged {null} busybox cat /dev/kmsg")).ok();
    run("-t --cap-add ALL -v /dev:/dev busybox cat /dev/null").ok();
    run("--device /dev:/dev/host:r busybox cat /dev/host/null").ok();
    assert!(run("--device /etc/passwd:/dev/x busybox true").stderr.contains("not a device node"));
    run("busybox grep -q '^shm /dev/shm tmpfs' /proc/mounts").ok();
    run("-e HOME= busybox sh -c 'env | grep -q ^HOME=/'").ok();
    assert_eq!(run("--ipc none busybox grep -c /dev/shm /proc/mounts").stdout, "0\n");

    let serve = "--network none busybox sh -c 'echo shared > /dev/shm/f; exec sleep 999'";
    let donor = docker(&format!("run -d --name donor --ipc shareable {serve}")).ok().to_owned();
    let read = "busybox sh -c 'until [ -s /dev/shm/f ]; do usleep 1000; done; cat /dev/shm/f'";
    assert_eq!(docker(&format!("run --name joiner --ipc container:donor {read}")).ok(), "shared");
    let modes =
        docker("inspect -f '{{.HostConfig.IpcMode}} [{{.HostConfig.CgroupParent}}]' joiner");
    assert_eq!(modes.ok(), format!("container:{donor} []"));
    docker("kill donor").ok();
    assert!(docker("start joiner").stderr.contains("cannot share its IPC namespace"));
    docker(&format!("run -d --name private {serve}")).ok();
    assert!(run("--ipc container:private busybox true").stderr.contains("non-shareable IPC"));
    docker("rm -f donor joiner private").ok();
}

#[test]
#[ignore = "needs root, docker"]
fn exec_reports_failures_and_state_as_docker_does() {
    let (cluster, docker) = start_host();
    let api = Docker::new(&cluster.docker_socket("m1"));
    docker("run -dt --name app --network none busybox sleep 999").ok();
    let create = |command: &[&str], tty: bool| {
        let body = json!({"Cmd": command, "Tty": tty, "AttachStdout": true, "AttachStdin": true});
        api.post("/containers/app/exec", &body).unwrap().body["Id"].as_str().unwrap().to_owned()
    };
    let inspect = |id: &str| api.get(&format!("/exec/{id}/json")).unwrap();
    let start = |id: &str, headers: &str| {
        let mut socket = UnixStream::connect(cluster.docker_socket("m1")).unwrap();
        let head = format!("Host: d\r\nContent-Type: application/json\r\n{headers}");
        write!(socket, "POST /exec/{id}/start HTTP/1.1\r\n{head}Content-Length: 2\r\n\r\n{{}}")
            .unwrap();
        socket
    };
    let read_all = |mut socket: UnixStream| {
        let mut response = Vec::new();
        socket.read_to_end(&mut response).unwrap();
        String::from_utf8_lossy(&response).into_owned()
    };

    let missing = create(&["/bin/missing"], false);
    let response = read_all(start(&missing, "Connection: close\r\n"));
    assert!(
        response.starts_with("HTTP/1.1 200") && response.contains("no such file"),
        "{response}"
    );
    assert_eq!(inspect(&missing).body["ExitCode"], 127);
    assert!(docker("exec -u nouser app true").stderr.contains("unable to find user nouser"));
    assert_eq!(docker("exec -u root app sh -c 'echo [$TERM]'").ok(), "[]");

    // The command exits without reading most of its input.
    let mut socket =
        start(&create(&["head", "-c3"], false), "Connection: Upgrade\r\nUpgrade: tcp\r\n");
    assert!(socket.read(&mut [0; 4096]).unwrap() > 0);
    socket.write_all(&vec![b'x'; 4 << 20]).unwrap();
    assert!(read_all(socket).ends_with("xxx"));

    let detached = create(&["sleep", "999"], true);
    api.post(&format!("/exec/{detached}/start"), &json!({"Detach": true})).unwrap();
    assert!(inspect(&detached).body["Pid"].as_i64() > Some(1));
    assert_eq!(docker("inspect -f {{.ExecIDs}} app").ok(), format!("[{detached}]"));
    let resize = api.post(&format!("/exec/{detached}/resize?h=30&w=90"), &json!(null));
    assert_eq!(resize.unwrap().status, 200);
    assert_eq!(docker("exec app stty -F /dev/pts/1 size").ok(), "30 90");
    let unstarted = create(&["true"], false);
    docker("restart -t 0 app").ok();
    assert_eq!(inspect(&unstarted).status, 404);
    docker("rm -f app").ok();
}

#[test]
#[ignore = "needs root, docker"]
fn health_oom_and_signals_are_reported() {
    let (_cluster, docker) = start_host();
    let health = "--health-cmd 'sleep 9' --health-interval 50ms --health-timeout 50ms";
    let limits = "--network none -m 16m --memory-swap 16m";
    docker(&format!("run -d --init --name app {limits} {health} busybox sleep 999")).ok();
    let output = "{{(index .State.Health.Log 0).Output}}";
    wait_for(&docker, "app", output, "Health check exceeded timeout (50ms)");
    assert_eq!(docker("exec app dd if=/dev/zero of=/dev/null bs=64M count=1").code, Some(137));
    eventually("the OOM kill of a child process is an event", || {
        let events = docker("events --since 1 --until \"$(date +%s)\" -f event=oom").stdout;
        if events.contains("name=app") { Ok(()) } else { Err(events) }
    });
    assert!(docker("kill -s SIG42 app").stderr.contains("invalid signal: SIG42"));
    docker("kill -s SIGRTMIN+3 app").ok();
    wait_for(&docker, "app", "{{.State.ExitCode}} {{.State.Health.Status}}", "165 unhealthy");
    wait_for(&docker, "app", output, "Health check exceeded timeout (50ms)");

    docker("run -d --name crashes --network none --restart always busybox false").ok();
    wait_for(&docker, "crashes", "{{.State.Status}}", "restarting");
    docker("kill crashes").ok();
    assert_eq!(docker("inspect -f {{.State.Status}} crashes").ok(), "exited");
    docker("rm app crashes").ok();
}

#[test]
#[ignore = "needs root, docker"]
fn container_is_running_or_restarting_throughout_a_restart() {
    let (cluster, docker) = start_host();
    let api = Docker::new(&cluster.docker_socket("m1"));
    docker("run -d --name crashes --network none --restart always busybox false").ok();
    eventually("the container restarts five times", || {
        // The state between the setup and the start lasts for milliseconds, so poll without a
        // delay.
        let has_restarted = (0..500).any(|_| {
            let container = api.get("/containers/crashes/json").unwrap().body;
            assert_eq!(container["State"]["Running"], true, "{}", container["State"]);
            container["RestartCount"].as_u64() >= Some(5)
        });
        has_restarted.then_some(()).ok_or_else(|| "too few restarts".to_owned())
    });
    docker("rm -f crashes").ok();
}
