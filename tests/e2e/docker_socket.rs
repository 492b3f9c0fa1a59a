//! The Docker API on a node's Unix sockets, for host clients and for tasks that mount a socket.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use support::{Cluster, Container, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Service flags that mount the Docker socket.
const MOUNT_FLAGS: &str =
    "--mount type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock";

/// Sends a request and returns the raw response, including headers.
fn send(mut client: UnixStream, line: &str) -> Result<String, String> {
    let request = format!("{line} HTTP/1.1\r\nHost: d\r\nConnection: close\r\n\r\n");
    client.set_read_timeout(Some(TIMEOUT)).expect("failed to set read timeout");
    client.write_all(request.as_bytes()).map_err(|error| error.to_string())?;
    let mut response = String::new();
    client.read_to_string(&mut response).map_err(|error| error.to_string())?;
    Ok(response)
}

/// Sends a request through the socket mounted in a task's container.
fn send_from(container: &Container, line: &str) -> Result<String, String> {
    let path = format!("/proc/{}/root/var/run/docker.sock", container.pid);
    send(UnixStream::connect(path).map_err(|error| error.to_string())?, line)
}

#[test]
#[ignore = "needs root"]
fn mounted_socket_survives_daemon_kill_and_restart() {
    let cluster = Cluster::with_busybox(1, 0);
    cluster.create_idle("proxy", MOUNT_FLAGS);
    cluster.wait_running("m1", "proxy", 1);
    let container = cluster.wait_container("proxy", "m1");
    let services = || send_from(&container, "GET /services");
    assert!(services().unwrap().contains("\"Name\":\"proxy\""));
    cluster.lab().kill("m1").expect("failed to kill daemon");
    // The connection is queued until the next daemon accepts it.
    let path = format!("/proc/{}/root/var/run/docker.sock", container.pid);
    let queued = UnixStream::connect(path)
        .expect("socket should accept connections while the daemon is down");
    cluster.lab().start("m1").expect("failed to start daemon");
    let response = send(queued, "GET /_ping").unwrap();
    assert!(response.starts_with("HTTP/1.1 200 ") && response.ends_with("OK"), "{response}");
    cluster.lab().wait_ready("m1", TIMEOUT).expect("daemon should become ready");
    cluster.lab().stop("m1").expect("failed to stop daemon");
    cluster.lab().start("m1").expect("failed to start daemon");
    eventually("the API lists the service", || match services()? {
        response if response.contains("\"Name\":\"proxy\"") => Ok(()),
        response => Err(response),
    });
    assert_eq!(
        cluster.wait_container("proxy", "m1").pid,
        container.pid,
        "the container should not have restarted"
    );
}

#[test]
#[ignore = "needs root"]
fn socket_access_follows_service_and_cluster_settings() {
    let cluster = Cluster::with_busybox(1, 0);
    cluster.create_idle("look", &format!("{MOUNT_FLAGS},readonly --network host"));
    cluster.wait_running("m1", "look", 1);
    let container = cluster.wait_container("look", "m1");
    // CHOWN is bit 0, and NET_RAW is bit 13.
    let status = std::fs::read_to_string(format!("/proc/{}/status", container.pid)).unwrap();
    let bounding = status.lines().find_map(|line| line.strip_prefix("CapBnd:")).unwrap();
    assert_eq!(u64::from_str_radix(bounding.trim(), 16).unwrap() & 0x2001, 1, "{bounding}");
    let standalone = "swarmctl create --name ro --network host \
                      -v /var/run/docker.sock:/var/run/docker.sock:ro busybox true";
    cluster.shell("m1", standalone).ok();
    let config = cluster.shell("m1", "swarmctl container inspect ro").ok();
    assert!(config.contains("docker-socket\": \"read-only\""), "{config}");
    assert!(send_from(&container, "GET /services").unwrap().starts_with("HTTP/1.1 200 "));
    // These names are also the last path segments of other routes.
    for name in ["ws", "get", "export", "archive", "create"] {
        let create = ["service", "create", "-d", "--replicas", "0", "--name", name, "busybox"];
        cluster.ctl("m1", &create).ok();
        let response = send_from(&container, &format!("GET /services/{name}")).unwrap();
        assert!(response.contains(&format!("\"Name\":\"{name}\"")), "{response}");
    }
    for line in ["DELETE /services/look", "GET /swarm", "POST /swarm/leave"] {
        let response = send_from(&container, line).unwrap();
        assert!(
            response.starts_with("HTTP/1.1 403 ") && response.contains("read-only"),
            "{response}"
        );
    }
    cluster.shell("m1", "swarmctl cluster update --default-docker-socket off").ok();
    cluster.create_idle("none", MOUNT_FLAGS);
    cluster.wait_task_error("m1", "none", "--docker-socket off");
    cluster.create_idle("all", &format!("{MOUNT_FLAGS},readonly --docker-socket full"));
    cluster.wait_running("m1", "all", 1);
    let container = cluster.wait_container("all", "m1");
    assert!(send_from(&container, "DELETE /services/none").unwrap().starts_with("HTTP/1.1 200 "));
}

/// Script that sends a request from inside a container's cgroup, using the host's socket path.
const REQUEST_AS_CONTAINER: &str = r#"
group=$(sed -n 's/^[0-9]*:pids://p; s/^0::\(..\)/\1/p' "/proc/$1/cgroup" | head -n 1)
for root in /sys/fs/cgroup/pids /sys/fs/cgroup; do
  [ -e "$root$group/cgroup.procs" ] && echo $$ > "$root$group/cgroup.procs" && break
done || exit 1
exec perl -MIO::Socket::UNIX -e '
  my $socket = IO::Socket::UNIX->new(Peer => $ARGV[0]) or die "connect: $!";
  print $socket "$ARGV[1] HTTP/1.0\r\n\r\n";
  print while <$socket>;' "$2" "$3""#;

#[test]
#[ignore = "needs root, ps"]
fn container_access_level_applies_to_any_socket_path() {
    let cluster = Cluster::with_busybox(1, 0);
    let socket = cluster.docker_socket("m1");
    let send_as = |service: &str, line: &str| {
        let (pid, socket) = (cluster.wait_container(service, "m1").pid, socket.display());
        let script = format!("set -- {pid} '{socket}' '{line}'\n{REQUEST_AS_CONTAINER}");
        cluster.shell("m1", &script).ok()
    };
    for (access, services_status, swarm_status) in
        [("off", 403, 403), ("read-only", 200, 403), ("full", 200, 200)]
    {
        cluster.create_idle(access, &format!("--docker-socket {access} --env WORD=hidden"));
        cluster.wait_running("m1", access, 1);
        for (line, status) in [("GET /services", services_status), ("GET /swarm", swarm_status)] {
            let response = send_as(access, line);
            let has_status =
                response.starts_with("HTTP/1.0 ") && response[9..].starts_with(&status.to_string());
            assert!(has_status, "{access}: {line}: {response}");
        }
    }
    // A process list omits the environment variables, which may contain secrets.
    let containers = send_as("full", "GET /containers/json");
    let id = containers
        .split("\"Id\":\"")
        .nth(1)
        .and_then(|rest| rest.get(..64))
        .expect("response should contain an ID");
    let processes = send_as("full", &format!("GET /containers/{id}/top?ps_args=auxe"));
    assert!(processes.contains("sleep") && !processes.contains("hidden"), "{processes}");
}

#[test]
#[ignore = "needs root"]
fn shutdown_closes_event_streams_and_removes_socket() {
    let cluster = Cluster::unjoined(1);
    let socket = cluster.docker_socket("m1");
    let connect = || UnixStream::connect(&socket).map_err(|error| error.to_string());
    let mut stream = eventually("the Docker API is available", connect);
    stream.write_all(b"GET /events HTTP/1.1\r\nHost: d\r\n\r\n").expect("failed to send request");
    let mut head = [0; 15];
    stream.read_exact(&mut head).expect("headers should arrive before the first event");
    assert_eq!(&head, b"HTTP/1.1 200 OK");
    cluster.lab().stop("m1").expect("failed to stop daemon");
    let mut rest = String::new();
    stream.read_to_string(&mut rest).expect("stream should terminate");
    assert!(rest.ends_with("0\r\n\r\n"), "{rest}");
    // Outside a cluster, no task can have mounted the socket, so it is removed.
    assert!(!socket.exists());
    assert!(cluster.find_pid("m1", "swarmd-sockets").is_err());
}

#[test]
#[ignore = "needs root"]
fn follower_reads_its_writes_and_emits_events() {
    let cluster = Cluster::with_busybox(3, 0);
    let leader = cluster.leader("m1").unwrap();
    let follower = if leader == "m3" { "m2" } else { "m3" };
    let socket = cluster.docker_socket(follower);
    let request =
        |line: &str| send(UnixStream::connect(&socket).expect("failed to connect"), line).unwrap();
    for n in 0..5 {
        let create = ["service", "create", "-d", "--name", &format!("s{n}"), "busybox"];
        cluster.ctl(follower, &create).ok();
        assert!(request("GET /services").contains(&format!("\"Name\":\"s{n}\"")));
    }
    eventually("the follower emits service events", || {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
        match request(&format!("GET /events?since=1&until={}", now.as_secs())) {
            response if response.contains("\"name\":\"s4\"") => Ok(()),
            response => Err(response),
        }
    });
}

#[test]
#[ignore = "needs root"]
fn rejects_invalid_requests_and_serves_half_closed_connections() {
    let cluster = Cluster::unjoined(1);
    let socket = cluster.docker_socket("m1");
    let connect = || {
        eventually("the Docker API is available", || {
            UnixStream::connect(&socket).map_err(|error| error.to_string())
        })
    };
    for (path, status, reason) in [
        ("/containers/json?filters=x", 400, "invalid filters"),
        ("/containers/json?filters=%7B%22nam%22:%5B%22x%22%5D%7D", 400, "supported filters"),
        ("/containers/json?filters=%7B%22status%22:%5B%22x%22%5D%7D", 400, "status=x"),
        ("/containers/json?filters=%7B%22publish%22:%5B%22x%22%5D%7D", 400, "publish=x"),
        ("/containers/json?limit=x", 400, "limit"),
        ("/images/json?filters=%7B%22until%22:%5B%22soon%22%5D%7D", 400, "until=soon"),
        ("/events?since=x", 400, "since"),
        ("/system/df?type=x", 400, "type"),
        ("/volumes/%FF", 400, "UTF-8"),
        ("/v1.99/info", 400, "too new"),
        ("/nonsense", 404, "page not found"),
        ("/images/search", 501, "GET /images/search"),
        ("/services", 503, "docker swarm init"),
    ] {
        let response = send(connect(), &format!("GET {path}")).unwrap();
        let has_status = response.starts_with(&format!("HTTP/1.1 {status} "));
        assert!(has_status && response.contains("{\"message\":"), "{path}: {response}");
        assert!(response.contains(reason), "{path}: {response}");
    }
    let mut client = connect();
    client.write_all(b"GET /info HTTP/1.0\r\n\r\n").expect("failed to send request");
    client.shutdown(Shutdown::Write).expect("failed to half-close connection");
    let mut response = String::new();
    client.read_to_string(&mut response).expect("failed to read response");
    assert!(response.contains("\"ServerVersion\""), "{response}");
}

#[test]
#[ignore = "needs root"]
fn host_root_bypasses_connection_limits() {
    let cluster = Cluster::unjoined(1);
    let socket = cluster.docker_socket("m1");
    let connect = || UnixStream::connect(&socket).map_err(|error| error.to_string());
    eventually("the Docker API is available", connect);
    // Open more connections than the per-client limit and the reserved connections allow together.
    let streams: Vec<UnixStream> = (0..1100)
        .map(|_| {
            let mut stream = connect().expect("failed to connect");
            stream.set_read_timeout(Some(TIMEOUT)).expect("failed to set read timeout");
            stream
                .write_all(b"GET /events HTTP/1.1\r\nHost: d\r\n\r\n")
                .expect("failed to send request");
            let mut head = [0; 15];
            stream.read_exact(&mut head).expect("headers should arrive before the first event");
            assert_eq!(&head, b"HTTP/1.1 200 OK");
            stream
        })
        .collect();
    for _ in 0..3 {
        assert!(send(connect().expect("failed to connect"), "GET /_ping").unwrap().ends_with("OK"));
    }
    drop(streams);
}
