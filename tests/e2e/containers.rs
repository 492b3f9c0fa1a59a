//! Standalone containers, driven by the Docker CLI on a host that is not part of a cluster.

use std::net::UdpSocket;
use std::process::Stdio;
use std::time::Duration;

use support::docker::DockerCli;
use support::{Cluster, Container, Outcome, Terminal, eventually, get};

/// A host with the busybox image and a Docker CLI connected to it.
struct Host {
    cluster: Cluster,
    docker: DockerCli,
}

impl Host {
    fn new() -> Self {
        let cluster = Cluster::unjoined(1);
        cluster.load_busybox("m1");
        let docker = DockerCli::for_node(&cluster, "m1");
        Self { cluster, docker }
    }

    /// Runs `docker LINE`.
    fn docker(&self, line: &str) -> Outcome {
        self.docker.shell(&format!("docker {line}"))
    }

    /// Waits until the output of `docker LINE` contains `text`.
    fn wait_output(&self, line: &str, text: &str) {
        eventually(&format!("{line} prints {text:?}"), || {
            let outcome = self.docker(line);
            if outcome.stdout.contains(text) {
                Ok(())
            } else {
                Err(outcome.stdout + &outcome.stderr)
            }
        });
    }

    /// Returns the number of container state directories.
    fn container_dir_count(&self) -> usize {
        let dirs = std::fs::read_dir(self.cluster.state_dir("m1").join("containers"));
        dirs.map_or(0, Iterator::count)
    }

    /// Summarizes existing containers, volumes, directories, shims and links, for leak detection.
    fn resource_summary(&self) -> String {
        let ids = self.docker("ps -aq").ok() + &self.docker("volume ls -q").ok();
        let (dirs, shims) = (self.container_dir_count(), self.cluster.shim_pids());
        let links =
            self.cluster.run_on_host("m1", "ip -o link | wc -l; ls /run/swarmd/net/net/sandbox");
        format!("{ids} {dirs} directories, shims {shims:?}, links {}", links.ok())
    }
}

#[test]
#[ignore = "needs root, docker"]
fn run_forwards_streams_and_exit_code_without_leaks() {
    let host = Host::new();
    let run = |line: &str| host.docker(&format!("run --rm {line}"));
    // The first run creates the default network, which later runs share.
    run("busybox true").ok();
    let before = host.resource_summary();
    let outcome = run("-v /kept busybox sh -c 'echo out; echo err >&2; exit 7'");
    assert_eq!((outcome.code, &*outcome.stdout, &*outcome.stderr), (Some(7), "out\n", "err\n"));
    for (line, code) in [
        ("busybox nothere", 127),
        ("busybox /etc/passwd", 126),
        ("--name a/b busybox true", 125),
        ("--pull never --platform linux/s390x busybox true", 125),
    ] {
        let outcome = run(line);
        assert_eq!(outcome.code, Some(code), "{outcome:#?}");
    }
    let sums = "seq 300000 | md5sum; seq 300000 | docker run --rm -i busybox md5sum";
    let sums = host.docker.shell(sums).ok();
    let (expected, actual) = sums.split_once('\n').expect("output should have two lines");
    assert_eq!(expected, actual);
    let kill_script = "docker run --rm --name victim busybox sleep 1000 & \
                  until docker kill victim 2>/dev/null; do :; done; wait $!";
    assert_eq!(host.docker.shell(kill_script).code, Some(137));
    eventually("all container resources are released", || match host.resource_summary() {
        after if after == before => Ok(()),
        after => Err(format!("{after}, not {before}")),
    });
}

#[test]
#[ignore = "needs root, docker"]
fn short_lived_container_output_is_never_lost() {
    let host = Host::new();
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let host = &host;
            scope.spawn(move || {
                for n in 0..25 {
                    let marker = format!("{thread}.{n}");
                    let line = format!("run --rm busybox sh -c 'echo {marker}; echo {marker} >&2'");
                    let (outcome, marker) = (host.docker(&line), format!("{marker}\n"));
                    assert_eq!(
                        (outcome.code, &outcome.stdout, &outcome.stderr),
                        (Some(0), &marker, &marker)
                    );
                }
            });
        }
    });
}

#[test]
#[ignore = "needs root, docker"]
fn detaches_and_reattaches_terminal() {
    let host = Host::new();
    let on_terminal = |line: &str| Terminal::run(&host.docker.shell_command(line));
    let mut shell = on_terminal("exec docker run -it --name shell -e 'PS1=> ' busybox sh");
    shell.wait_for("> ");
    let wait_for_size = |shell: &mut Terminal, size: &str| {
        eventually("the container's terminal size matches the client's", || {
            shell.type_keys("stty size\n");
            let output = shell.wait_for("\n> ");
            if output.contains(size) { Ok(()) } else { Err(output) }
        });
    };
    wait_for_size(&mut shell, "24 80");
    shell.resize(50, 132);
    wait_for_size(&mut shell, "50 132");
    // Ctrl-C interrupts the command, not the shell.
    shell.type_keys("echo begun; sleep 1000\n");
    shell.wait_for("\nbegun");
    shell.type_keys("\x03");
    shell.wait_for("> ");
    shell.type_keys("here=kept\n\x10\x11");
    assert_eq!(shell.wait(), Some(0));

    let mut other = on_terminal("exec docker exec -it shell sh -c 'tty; exit 4'");
    other.wait_for("/dev/pts/1");
    assert_eq!(other.wait(), Some(4));
    let mut shell = on_terminal("exec docker attach --detach-keys ctrl-x,x shell");
    shell.type_keys("echo it is $here\n");
    shell.wait_for("it is kept");
    shell.type_keys("\x18x");
    shell.wait_for("read escape sequence");
    shell.wait();
    let mut shell = on_terminal("exec docker attach shell");
    shell.type_keys("exit 5\n");
    assert_eq!(shell.wait(), Some(5));
    let mut shell = on_terminal("exec docker start -ai shell");
    shell.type_keys("echo it is ${here-new}; exit 6\n");
    shell.wait_for("it is new");
    assert_eq!(shell.wait(), Some(6));
}

#[test]
#[ignore = "needs root, docker, ps"]
fn inspects_updates_and_restarts_running_container() {
    let host = Host::new();
    let docker = |line: &str| host.docker(line).ok();
    let dir = tempfile::tempdir().expect("failed to create temp directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    std::fs::write(dir.path().join("page"), "hello").expect("failed to write page");
    let serve = "sh -c 'echo serves; exec httpd -f -p 80 -h /tmp'";
    docker(&format!("create --name web --label tier=front -p 8080:80 busybox {serve}"));
    docker(&format!("cp {} web:/tmp/index.html", path("page")));
    docker("start web");
    let address = host.cluster.address("m1");
    assert_eq!(eventually("the page is served", || get(&address, 8080)), "hello");

    let list = "ps --filter label=tier=front --filter status=running --filter publish=8080 \
                  --format '{{.Names}} {{.Image}} {{.Ports}} {{.Label \"tier\"}}'";
    assert_eq!(docker(list), "web busybox 0.0.0.0:8080->80/tcp front");
    assert_eq!(docker("ps -q --filter name=other"), "");
    assert_eq!(docker("port web 80"), "0.0.0.0:8080");
    assert!(docker("top web").contains("httpd -f -p 80"));
    assert_eq!(docker("top web -o pid,comm").lines().count(), 2);
    let usage = docker("stats --no-stream --format '{{.Name}} {{.PIDs}} {{.MemUsage}}' web");
    assert!(usage.starts_with("web 1 ") && usage.contains("iB / "), "{usage}");
    docker("exec web sh -c 'echo better > /tmp/index.html; mkdir /new; rm /etc/group'");
    let changes = docker("diff web");
    for change in ["A /tmp/index.html", "A /new", "D /etc/group"] {
        assert!(changes.lines().any(|line| line == change), "{change} is not in\n{changes}");
    }
    docker(&format!("cp web:/tmp {}", path("copy")));
    let copy = std::fs::read_to_string(dir.path().join("copy/index.html"));
    assert_eq!(copy.expect("failed to read copied file"), "better\n");

    docker("rename web shop");
    docker("update --memory 64m --memory-swap 64m --restart unless-stopped shop");
    let inspect_settings =
        "inspect -f '{{.Name}} {{.HostConfig.Memory}} {{.HostConfig.RestartPolicy.Name}}'";
    assert_eq!(docker(&format!("{inspect_settings} shop")), "/shop 67108864 unless-stopped");
    docker("pause shop");
    assert_eq!(docker("ps -q --filter status=paused").len(), 12);
    docker("unpause shop");
    let wait_line = "docker wait shop & docker stop -s KILL shop >&2; wait $!";
    assert_eq!(host.docker.shell(wait_line).ok(), "137");
    assert!(get(&address, 8080).is_err());
    assert_eq!(docker("cp shop:/tmp/index.html - | tar xO"), "better");
    assert_eq!(docker("ps -a --format '{{.Names}} {{.State}}'"), "shop exited");
    docker("start shop");
    assert_eq!(
        eventually("the page is served after the restart", || get(&address, 8080)),
        "better\n"
    );
    assert!(host.docker("rm shop").failure().contains("stop the container before"));
    docker("rm -f shop");
}

#[test]
#[ignore = "needs root, docker"]
fn log_options_and_restart_policies_work() {
    let host = Host::new();
    let docker = |line: &str| host.docker(line).ok();
    let count_command = "sh -c 'seq 3; while [ ! -e /go ]; do usleep 20000; done; echo 4'";
    docker(&format!("run -d --name count busybox {count_command}"));
    host.wait_output("logs count", "3\n");
    assert_eq!(docker("logs --tail 2 count"), "2\n3");
    let follow_line = "docker logs -f --tail 1 count > output & \
                    until grep -q 3 output; do sleep 0.02; done; \
                    docker exec count touch /go; wait $!; cat output";
    let dir = tempfile::tempdir().expect("failed to create temp directory");
    let mut follow = host.docker.shell_command(follow_line);
    assert_eq!(Outcome::run(follow.current_dir(dir.path())).ok(), "3\n4");
    let timestamped_logs = docker("logs -t count");
    let last_timestamp = timestamped_logs
        .lines()
        .last()
        .expect("log should not be empty")
        .split(' ')
        .next()
        .expect("line should have a timestamp");
    assert_eq!(docker(&format!("logs --since {last_timestamp} count")), "4");
    assert_eq!(docker(&format!("logs --until {last_timestamp} count | head -n 3")), "1\n2\n3");

    docker("run -d --name tries --restart on-failure:2 busybox sh -c 'echo try; exit 3'");
    let inspect_state = "inspect -f '{{.State.Status}} {{.State.ExitCode}} {{.RestartCount}}'";
    host.wait_output(&format!("{inspect_state} tries"), "exited 3 2");
    assert_eq!(docker("logs tries"), "try\ntry\ntry");
    // A container in a restart loop can be stopped between runs.
    docker("run -d --name busy --restart always busybox false");
    eventually("the container has been restarted", || {
        let state = docker(&format!("{inspect_state} busy"));
        let is_restarted = state.starts_with("restarting 1 ") && !state.ends_with(" 0");
        if is_restarted { Ok(()) } else { Err(state) }
    });
    docker("stop busy");
    assert!(docker(&format!("{inspect_state} busy")).starts_with("exited 1"));
    docker("run -d --name back --restart always busybox sleep 1000");
    docker("kill back");
    assert!(docker(&format!("{inspect_state} back")).starts_with("exited 137"));
    host.cluster.lab().kill("m1").expect("failed to kill daemon");
    host.cluster.lab().start("m1").expect("failed to start daemon");
    host.wait_output(&format!("{inspect_state} back"), "running 0 ");
    docker("rm -f count tries busy back");
    // The addresses of the removed containers were released, so the next container gets the first
    // address again.
    assert!(docker("run --rm busybox ip addr").contains(" 172.17.0.2/16 "));
}

#[test]
#[ignore = "needs root, docker"]
fn local_networks_provide_dns_and_published_ports() {
    let host = Host::new();
    let docker = |line: &str| host.docker(line).ok();
    docker("network create shop");
    let serve = "sh -c 'mkdir /w; hostname > /w/index.html; exec httpd -f -p 80 -h /w'";
    let web = "--name web -h front --network shop --network-alias www -p 8080:80 -p 8053:5353/udp";
    docker(&format!("run -d {web} busybox {serve}"));
    let fetch = |network: &str, name: &str| {
        host.docker(&format!("run --rm --network {network} busybox wget -qO- {name}"))
    };
    for name in ["web", "www"] {
        let responds = || match fetch("shop", name) {
            page if page.stdout == "front\n" => Ok(()),
            other => Err(other.stderr),
        };
        eventually(&format!("{name} responds"), responds);
    }
    assert_ne!(
        fetch("bridge", "web").code,
        Some(0),
        "web should be unreachable from another network"
    );
    assert_eq!(fetch("container:web", "127.0.0.1").ok(), "front");
    docker("network create other");
    docker("network connect --alias second other web");
    assert_eq!(fetch("other", "second").ok(), "front");
    docker("network disconnect other web");
    docker("network rm other");
    assert!(host.docker("network rm shop").stderr.contains("has active endpoints"));

    let address = host.cluster.address("m1");
    assert_eq!(eventually("the published port responds", || get(&address, 8080)), "front\n");
    let pid = docker("inspect -f '{{.State.Pid}}' web").parse().expect("PID should be a number");
    let web = Container { node: "m1".into(), task: "web".into(), pid };
    let server =
        web.in_netns(|| UdpSocket::bind("0.0.0.0:5353")).expect("failed to bind server socket");
    let client = UdpSocket::bind("0.0.0.0:0").expect("failed to bind client socket");
    let timeout = Some(Duration::from_millis(200));
    for socket in [&server, &client] {
        socket.set_read_timeout(timeout).expect("failed to set read timeout");
    }
    eventually("a UDP round trip succeeds", || {
        let mut buffer = [0; 16];
        let mut exchange = || -> std::io::Result<usize> {
            client.send_to(b"ping", (&*address, 8053))?;
            let (_, from) = server.recv_from(&mut buffer)?;
            server.send_to(b"pong!", from)?;
            client.recv(&mut buffer)
        };
        exchange().map_err(|error| error.to_string())
    });
    docker("rm -f web");
    docker("network rm shop");
    assert!(host.docker(&format!("run --rm -p 8080:80 busybox {}", "true")).code == Some(0));
}

#[test]
#[ignore = "needs root, docker"]
fn killed_daemon_neither_loses_nor_leaks_containers() {
    let host = Host::new();
    host.docker("run -d --name stays -p 8080:80 busybox httpd -f -p 80 -h /etc").ok();
    let id_and_pid = || host.docker("inspect -f '{{.Id}} {{.State.Pid}}' stays").ok();
    let (before, expected) = (host.resource_summary(), id_and_pid());
    for round in 0..6 {
        // The round that waits for a second shim needs it to outlive the polling interval. With
        // `true`, it exists for a few percent of each iteration on a busy host.
        let command = if round % 3 == 1 { "sleep 0.5" } else { "true" };
        // The loop ends with the test, also if the test panics.
        let work = format!(
            "while kill -0 $PPID; do \
             docker exec stays true; docker run --rm -v /kept busybox {command}; done"
        );
        let mut workload = host.docker.shell_command(&work);
        let mut workload = workload.stderr(Stdio::null()).spawn().expect("failed to start shell");
        eventually("a container is being created, running or being removed", || {
            match (round % 3, host.container_dir_count(), host.cluster.shim_pids().len()) {
                (0, 2, _) | (1, _, 2) | (2, 1, 1) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        host.cluster.lab().kill("m1").expect("failed to kill daemon");
        host.cluster.lab().start("m1").expect("failed to start daemon");
        workload.kill().and_then(|()| workload.wait()).expect("failed to stop shell");
        assert_eq!(id_and_pid(), expected);
        let prune = "docker ps -aq -f status=created -f status=exited | xargs -r docker rm -v";
        eventually("the short-lived containers are cleaned up", || {
            host.docker.shell(prune);
            let after = host.resource_summary();
            if after == before { Ok(()) } else { Err(format!("{after}, not {before}")) }
        });
    }
    let address = host.cluster.address("m1");
    eventually("the published port still responds", || {
        get(&address, 8080).or_else(
            |head| {
                if head.contains(" 404 ") { Ok(head) } else { Err(head) }
            },
        )
    });
}
