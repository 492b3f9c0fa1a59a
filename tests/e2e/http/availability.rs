//! No request to a route fails while tasks, routes, daemons or proxies change.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::{
    Cluster, DEFAULT_TIMEOUT, HttpConnection, binary, cases, eventually, fetch, get,
    under_route_load,
};

const NODES: [&str; 2] = ["m1", "w1"];
const REQUESTS_PER_SECOND: u32 = 100;
/// Port 80 serves the hostname and the client's address. Port 81 starts a response and completes it
/// two seconds later. Port 82 accepts an upgrade and echoes its input.
const SERVER: &str = r#"mkdir -p /w/cgi-bin; hostname > /w/index.html
printf '#!/bin/sh\necho; echo $HTTP_X_REAL_IP' > /w/cgi-bin/client; chmod +x /w/cgi-bin/client
head='while read -r line && [ ${#line} -gt 1 ]; do :; done'
cat > /slow <<EOF
$head
printf 'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\nbe'; sleep 2; printf ep
EOF
cat > /echo <<EOF
$head
printf 'HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n'; cat
EOF
nc -ll -p 81 -e sh /slow & nc -ll -p 82 -e sh /echo &
exec httpd -f -p ${PORT:-80} -h /w"#;

fn create_web(cluster: &Cluster, flags: &str) {
    let options = format!(
        "service create -q --name web --stop-signal KILL --update-monitor 1ms {flags} \
         --route http://web.test --route http://slow.test:81 --route http://echo.test:82 \
         busybox sh -c"
    );
    let args: Vec<&str> = options.split_whitespace().chain([SERVER]).collect();
    cluster.ctl("m1", &args).ok();
    wait_served(cluster, 80, "web.test/");
}

fn wait_served(cluster: &Cluster, port: u16, url: &str) {
    for node in NODES {
        eventually("the route is served", || fetch(&cluster.address(node), port, url));
    }
}

fn connect(cluster: &Cluster, node: &str, port: u16) -> io::Result<HttpConnection> {
    HttpConnection::open(SocketAddr::new(cluster.address(node).parse().unwrap(), port))
}

/// Returns a connection to `w1` whose response has started.
fn start_slow_request(cluster: &Cluster) -> HttpConnection {
    let mut slow = connect(cluster, "w1", 80).unwrap();
    slow.send("slow.test/", &[]).unwrap();
    slow.stream.get_ref().peek(&mut [0]).unwrap();
    slow
}

fn assert_lossless(cluster: &Cluster, work: impl FnOnce()) {
    let addresses = NODES.map(|node| cluster.address(node));
    let (report, ()) = under_route_load(&addresses, "web.test", REQUESTS_PER_SECOND, work);
    println!("{report}");
    assert!(report.total() > 0 && report.failed.is_empty(), "{report}\n{:#?}", report.failed);
}

/// Returns the PIDs of the node's proxies, whose arguments contain its state directory.
fn proxy_pids(cluster: &Cluster, node: &str) -> Vec<i32> {
    let state_dir = cluster.state_dir(node).display().to_string();
    let is_proxy = |pid: &i32| {
        let args = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        args.split('\0').next().is_some_and(|program| program.ends_with("/swarmd-proxy"))
            && args.contains(&state_dir)
    };
    let entries = std::fs::read_dir("/proc").unwrap().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_proxy).collect()
}

fn wait_proxies(cluster: &Cluster, node: &str, is_expected: impl Fn(&[i32]) -> bool) {
    eventually("the expected proxies are running", || match proxy_pids(cluster, node) {
        pids if is_expected(&pids) => Ok(()),
        pids => Err(format!("{pids:?}")),
    });
}

fn wait_output(cluster: &Cluster, node: &str, line: &str, expected: &str) -> String {
    eventually(&format!("{line} prints {expected}"), || {
        let outcome = cluster.shell(node, line);
        let output = outcome.stdout + &outcome.stderr;
        if output.contains(expected) { Ok(output) } else { Err(output) }
    })
}

#[test]
#[ignore = "needs root"]
fn task_and_route_changes_lose_no_requests() {
    let cluster = Cluster::with_busybox(1, 1);
    create_web(&cluster, "--replicas 2");
    let run = |line: &str| drop(cluster.shell("m1", &format!("swarmctl {line}")).ok());
    assert_lossless(&cluster, || {
        run("service update -q --env-add PORT=90 --route-add http://web.test:90 web");
        run("service update -q --route-add http://new.test:90 web");
        wait_served(&cluster, 80, "new.test/");
        run("node update --availability drain --wait w1");
        run("service update -q --replicas 1 web");
        eventually("one task remains", || match cluster.service_containers("web") {
            containers if containers.len() == 1 => Ok(()),
            containers => Err(format!("{containers:?}")),
        });
        run("service update -q --force --update-order stop-first web");
    });
    // The task is killed when it is stopped, so only the drain protects a request through another
    // node.
    let mut slow = start_slow_request(&cluster);
    run("service update -d --replicas 0 web");
    assert_eq!(slow.receive().unwrap().body, "beep");
}

#[test]
#[ignore = "needs root"]
fn first_route_replaces_no_task() {
    let cluster = Cluster::with_busybox(1, 1);
    let options = "service create -q --name web --stop-signal KILL --update-monitor 1ms \
                   --constraint node.role==worker --mount type=volume,target=/w busybox sh -c";
    let args: Vec<&str> = options.split_whitespace().chain([SERVER]).collect();
    cluster.ctl("m1", &args).ok();
    let tasks = || cluster.shell("m1", "swarmctl service ps -q web").ok();
    let before = tasks();

    cluster.shell("m1", "swarmctl service update -q --route-add http://web.test web").ok();
    wait_served(&cluster, 80, "web.test/");

    cluster.lab().kill("w1").unwrap();
    start_daemon(&cluster, "w1");
    cluster.shell("m1", "swarmctl service update -q --route-add http://new.test web").ok();
    wait_served(&cluster, 80, "new.test/");
    assert_eq!(tasks(), before);
}

struct Fixture {
    cluster: Cluster,
    bin_dir: tempfile::TempDir,
}

/// Replaces the proxy's binary, as a package upgrade does.
fn install_proxy(dir: &Path) {
    std::fs::copy(binary("swarmd-proxy"), dir.join("new")).unwrap();
    std::fs::rename(dir.join("new"), dir.join("swarmd-proxy")).unwrap();
}

fn start_daemon(cluster: &Cluster, node: &str) {
    cluster.lab().start(node).unwrap();
    cluster.lab().wait_ready(node, DEFAULT_TIMEOUT).unwrap();
}

#[test]
#[ignore = "needs root"]
fn proxy_lifecycle() {
    let bin_dir = tempfile::Builder::new().prefix("swarm-e2e-").tempdir_in("/var/tmp").unwrap();
    install_proxy(bin_dir.path());
    let path = bin_dir.path().join("swarmd-proxy");
    let flags = format!("--proxy-path {} --metrics-addr 127.0.0.1:9323", path.display());
    let cluster = Cluster::on_lan_with_flags(1, 1, &flags);
    assert!(proxy_pids(&cluster, "m1").is_empty(), "no proxy runs without a route");
    create_web(&cluster, "--constraint node.hostname==m1");
    cases!(
        Fixture { cluster, bin_dir },
        [
            is_confined,
            isolates_routed_tasks,
            reports_the_client_address,
            logs_and_counts_requests,
            survives_loss_of_quorum_and_upgrade,
            is_restarted_with_the_same_sockets,
            reports_and_retries_a_port_in_use,
            runs_only_where_it_is_needed,
        ]
    );
}

fn is_confined(Fixture { cluster, .. }: &Fixture) {
    let pid = proxy_pids(cluster, "m1")[0];
    support::assert_confined(pid, 65528);
    let host = cluster.address("m1");
    let line = format!("nsenter -t {pid} -n bash -c ': < /dev/tcp/{host}/2377' 2>&1; true");
    assert!(cluster.shell("m1", &line).ok().contains("connect:"), "the proxy has no egress");
}

/// A task in the ingress network must not bypass the middleware of a route by connecting to its
/// tasks.
fn isolates_routed_tasks(Fixture { cluster, .. }: &Fixture) {
    cluster.create_web("other", "--mode global --route http://other.test");
    cluster.wait_running("m1", "other", NODES.len());
    wait_served(cluster, 80, "other.test/");
    let web = cluster.wait_container("web", "m1").address();
    for node in NODES {
        let other = cluster.wait_container("other", node);
        let error = other.in_netns(|| get(&web, 80)).unwrap_err();
        assert!(error.contains("refused"), "{node}: {error}");
        let routes = cluster.run_on_host(node, &format!("ip route show match {web}")).ok();
        assert!(routes.lines().all(|route| route.starts_with("default")), "{node}: {routes}");
        let proxy = cluster.address(node);
        eventually("the route is served", || other.in_netns(|| fetch(&proxy, 80, "web.test/")));
    }
    cluster.shell("m1", "swarmctl service rm other").ok();
}

fn reports_the_client_address(Fixture { cluster, .. }: &Fixture) {
    let (m1, w1) = (cluster.address("m1"), cluster.address("w1"));
    for (from, to, client) in [("m1", &*w1, &*m1), ("w1", &*m1, &*w1), ("w1", "::1", "::1")] {
        let body = eventually("the route is served", || {
            cluster.lab().run_in_netns(from, || fetch(to, 80, "web.test/cgi-bin/client")).unwrap()
        });
        assert_eq!(body.trim(), client);
    }
}

fn logs_and_counts_requests(Fixture { cluster, .. }: &Fixture) {
    assert!(cluster.shell("m1", "swarmctl route logs").failure().contains("disabled"));
    cluster.shell("m1", "swarmctl cluster update --http-access-log").ok();
    let on_worker = |address: &str, port, url: &str| {
        cluster.lab().run_in_netns("w1", || fetch(address, port, url)).unwrap()
    };
    let line = eventually("the request is logged", || {
        on_worker("::1", 80, "web.test/?token=hunter2")?;
        let line = cluster.shell("m1", "swarmctl route logs --tail 1 web | grep ^w1").stdout;
        if line.contains(r#""client":"::1""#) { Ok(line) } else { Err(line) }
    });
    assert!(!line.contains("hunter2"), "{line}");
    on_worker("127.0.0.1", 80, "unknown.test/").unwrap_err();
    wait_output(cluster, "m1", "swarmctl route logs --raw", r#""status":404"#);
    assert!(!cluster.shell("m1", "swarmctl route logs web").ok().contains("unknown.test"));
    let series = [
        "swarm_http_proxy_up 1",
        "swarm_http_rejected_connections_total 0",
        r#"swarm_http_requests_total{service="web",host="web.test""#,
    ];
    eventually("the metrics are exported", || {
        let metrics = on_worker("127.0.0.1", 9323, "localhost/metrics")?;
        if series.iter().all(|line| metrics.contains(*line)) { Ok(()) } else { Err(metrics) }
    });
}

fn survives_loss_of_quorum_and_upgrade(Fixture { cluster, bin_dir }: &Fixture) {
    let old = proxy_pids(cluster, "w1");
    let mut tunnel = connect(cluster, "w1", 80).unwrap();
    let response = tunnel.get("echo.test/", &["Connection: upgrade", "Upgrade: websocket"]);
    assert_eq!(response.unwrap().status, 101);
    assert_lossless(cluster, || {
        NODES.iter().for_each(|node| cluster.lab().kill(node).unwrap());
        wait_served(cluster, 80, "web.test/");
        install_proxy(bin_dir.path());
        start_daemon(cluster, "w1");
        wait_served(cluster, 80, "web.test/");
        assert_eq!(proxy_pids(cluster, "w1"), old, "the proxy is adopted without a manager");
        start_daemon(cluster, "m1");
        wait_proxies(cluster, "w1", |pids| pids.len() == 2);
        cluster.shell("m1", "swarmctl service update -q --route-add http://new.test web").ok();
        wait_served(cluster, 80, "new.test/");
        tunnel.stream.get_mut().write_all(b"ping\n").unwrap();
        assert_eq!(tunnel.read_line().unwrap(), "ping");
        drop(tunnel);
        wait_proxies(cluster, "w1", |pids| pids.len() == 1 && pids != old);
    });
}

fn is_restarted_with_the_same_sockets(Fixture { cluster, .. }: &Fixture) {
    assert_lossless(cluster, || {
        let old = proxy_pids(cluster, "w1");
        let mut slow = start_slow_request(cluster);
        kill(Pid::from_raw(old[0]), Signal::SIGTERM).unwrap();
        wait_proxies(cluster, "w1", |pids| pids.iter().any(|pid| !old.contains(pid)));
        assert_eq!(slow.receive().unwrap().body, "beep");
        wait_proxies(cluster, "w1", |pids| !pids.contains(&old[0]));
    });
    let old = proxy_pids(cluster, "w1");
    kill(Pid::from_raw(old[0]), Signal::SIGKILL).unwrap();
    wait_proxies(cluster, "w1", |pids| !pids.contains(&old[0]));
    assert_eq!(connect(cluster, "w1", 80).unwrap().get("web.test/", &[]).unwrap().status, 200);
}

fn reports_and_retries_a_port_in_use(Fixture { cluster, .. }: &Fixture) {
    let other = cluster.lab().run_in_netns("w1", || TcpListener::bind("0.0.0.0:8080")).unwrap();
    cluster.shell("m1", "swarmctl cluster update --http-port 8080").ok();
    for command in ["swarmctl node ls", "swarmctl doctor"] {
        wait_output(cluster, "m1", command, "failed to listen on port 8080");
    }
    drop(other.unwrap());
    wait_served(cluster, 8080, "web.test/");
    eventually("port 80 is closed", || connect(cluster, "w1", 80).err().ok_or("open".into()));
}

fn serves_a_domain_only_on_its_nodes(cluster: &Cluster) {
    let wait_status = |node: &str, expected: u16| {
        eventually("the proxy applies the constraint of the domain", || {
            let response = connect(cluster, node, 8080).and_then(|mut c| c.get("web.test/", &[]));
            let status = response.map_err(|error| error.to_string())?.status;
            if status == expected { Ok(()) } else { Err(format!("{node}: status {status}")) }
        });
    };

    let restrict = "swarmctl cluster update --http-domain-constraint web.test=node.labels.web==yes";
    cluster.shell("m1", "swarmctl node update --label-add web=yes m1").ok();
    cluster.shell("m1", restrict).ok();
    wait_status("w1", 503);
    wait_status("m1", 200);

    cluster.shell("m1", "swarmctl node update --label-add web=yes w1").ok();
    wait_status("w1", 200);
}

fn runs_only_where_it_is_needed(Fixture { cluster, .. }: &Fixture) {
    cluster.shell("m1", "swarmctl cluster update --http-constraint node.labels.edge==yes").ok();
    NODES.iter().for_each(|node| wait_proxies(cluster, node, <[i32]>::is_empty));
    for node in NODES {
        cluster.shell("m1", &format!("swarmctl node update --label-add edge=yes {node}")).ok();
    }
    wait_served(cluster, 8080, "web.test/");
    serves_a_domain_only_on_its_nodes(cluster);
    cluster.shell("w1", "swarmctl cluster leave").ok();
    wait_proxies(cluster, "w1", <[i32]>::is_empty);
    cluster.shell("m1", "swarmctl service rm web").ok();
    wait_proxies(cluster, "m1", <[i32]>::is_empty);
    assert!(connect(cluster, "m1", 8080).is_err());
}
