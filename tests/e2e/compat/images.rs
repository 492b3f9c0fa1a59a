//! Images, events, attach and HTTP conventions.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use support::docker::Docker;
use support::{Cluster, DEFAULT_TIMEOUT, Outcome, eventually};
use tempfile::TempDir;

use super::start_host;

/// Runs `docker LINE`.
type Cli<'a> = &'a dyn Fn(&str) -> Outcome;

#[test]
#[ignore = "needs root, docker, ps"]
fn images_events_and_attach_behave_as_in_docker() {
    let (cluster, docker) = start_host();
    docker("run -di --name cat busybox cat").ok();
    check_http_conventions(&cluster);
    check_attach(&cluster, &docker);
    check_lookup_and_archives(&docker);
    check_removal(&docker);
    check_events(&docker);
}

/// Sends a request. `head` is the request line without the protocol, followed by any headers.
fn send(cluster: &Cluster, head: &[&str], body: &str) -> UnixStream {
    let mut stream = UnixStream::connect(cluster.docker_socket("m1")).expect("failed to connect");
    stream.set_read_timeout(Some(DEFAULT_TIMEOUT)).expect("failed to set timeout");
    let mut lines = vec![format!("{} HTTP/1.1\r\nHost: d", head[0])];
    lines.extend(head[1..].iter().map(|header| (*header).to_owned()));
    lines.push(format!("Content-Length: {}\r\n\r\n{body}", body.len()));
    stream.write_all(lines.join("\r\n").as_bytes()).expect("failed to send request");
    stream
}

/// Reads until `suffix`, and returns everything that was read.
fn read_until(stream: &mut UnixStream, suffix: &str) -> String {
    let (mut bytes, mut byte) = (Vec::new(), [0]);
    while !bytes.ends_with(suffix.as_bytes()) {
        let result = stream.read_exact(&mut byte);
        assert!(result.is_ok(), "no {suffix:?} in {:?}", String::from_utf8_lossy(&bytes));
        bytes.extend(byte);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn check_http_conventions(cluster: &Cluster) {
    let (json, text) = ("Content-Type: application/json", "Content-Type: text/plain");
    let form = "Content-Type: application/x-www-form-urlencoded";
    for (request, header, body, status, expected) in [
        ("POST /volumes/create", text, "{}", 400, "unsupported Content-Type header (text/plain)"),
        ("POST /exec/none/start", json, "{} x", 400, "unexpected content after JSON"),
        ("OPTIONS /any", json, "", 200, "\r\n\r\n"),
        ("GET /containers//cat/json", json, "", 301, "Location: /containers/cat/json"),
        ("GET /plugins", json, "", 200, "\r\n\r\n[]\n"),
        ("GET /version", json, "", 200, "}\n"),
        ("GET /exec/none/json", json, "", 404, "}\n"),
        ("POST /build/prune", form, "filters=x", 400, "invalid filter"),
        ("GET /v1.23/version", json, "", 400, "\r\n\r\nclient version 1.23 is too old"),
        ("GET /v1.49/info", json, "", 200, r#""BridgeNfIptables":false"#),
        ("POST /containers/none/attach", json, "", 404, "\r\n\r\nNo such container: none\r\n"),
        ("POST /images/none/push", "X-Registry-Auth: ?", "", 200, "does not exist locally"),
    ] {
        let response = read_until(&mut send(cluster, &[request, header], body), expected);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {response}");
    }
}

fn check_attach(cluster: &Cluster, docker: Cli<'_>) {
    let handshake = [
        "GET /containers/cat/attach/ws?stream=1&stdin=1&stdout=1",
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
    ];
    let mut socket = send(cluster, &handshake, "");
    assert!(read_until(&mut socket, "\r\n\r\n").starts_with("HTTP/1.1 101"));
    // A text message with a mask of zeros.
    socket.write_all(b"\x81\x83\0\0\0\0hi\n").expect("failed to send message");
    read_until(&mut socket, "\x03hi\n");
    drop(socket);

    // Sessions must end when their clients disconnect, although the containers produce no output.
    docker("create --name idle busybox true").ok();
    let api = Docker::new(&cluster.docker_socket("m1"));
    let open_files = || api.get("/info").expect("request failed").body["NFd"].as_u64();
    let before = open_files().expect("missing NFd");
    for name in ["cat", "idle"].repeat(20) {
        let request = format!("POST /containers/{name}/attach?stream=1&stdout=1");
        let mut stream = send(cluster, &[&request, "Connection: Upgrade", "Upgrade: tcp"], "");
        assert!(read_until(&mut stream, "\r\n\r\n").starts_with("HTTP/1.1 101"));
    }
    eventually("the attach sessions have ended", || match open_files() {
        Some(count) if count < before + 10 => Ok(()),
        count => Err(format!("{count:?} open files, {before} before")),
    });
}

fn check_lookup_and_archives(docker: Cli<'_>) {
    docker("volume create DB_DATA").ok();
    assert_eq!(docker("inspect -f {{.Name}} DB_DATA").ok(), "DB_DATA");
    docker("commit -c 'LABEL tier=web' idle app:1 && docker commit idle app:2").ok();
    assert_eq!(docker("images --format {{.Tag}} app").ok(), "2\n1");
    assert_eq!(docker("images --format {{.Tag}} -f since=app:1").ok(), "2");
    let dir = TempDir::new().expect("failed to create temp directory");
    let archive = dir.path().join("app.tar").display().to_string();
    docker(&format!("save -o {archive} app && docker tag busybox app:2")).ok();
    let loaded = docker(&format!("load -i {archive}")).ok();
    for expected in ["Loaded image: app:1", "The image app:2 already exists"] {
        assert!(loaded.contains(expected), "{loaded}");
    }
}

fn check_removal(docker: Cli<'_>) {
    let error = docker("rmi -f $(docker images -q busybox)").failure();
    assert!(error.contains("(cannot be forced) - image is being used by running"), "{error}");
    docker("tag busybox spare && docker image prune -af").ok();
    assert_eq!(docker("images --format {{.Repository}}").ok(), "busybox");
}

fn check_events(docker: Cli<'_>) {
    docker("top cat && docker rm -f cat").ok();
    let actions = |filter: &str| {
        docker(&format!("events --until $(date +%s.%N) -f {filter} --format {{{{.Action}}}}")).ok()
    };
    eventually("the events have been recorded", || match actions("container=cat") {
        events if events.ends_with("top\nkill\ndie\ndestroy") => Ok(()),
        events => Err(events),
    });
    assert_eq!(actions("label=tier=web"), "create\ntag\nsave\nload\nuntag\ndelete");
}
