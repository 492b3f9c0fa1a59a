//! Certificates of routes from the cluster's CA, from secrets, and from an ACME server with each
//! challenge type.

pub mod servers;

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use servers::{ADDRESS, SECRET, Servers};
use support::{Cluster, Outcome, cases, eventually, isolate_network};

const NODES: [&str; 3] = ["m1", "m2", "m3"];
const HOOK_PORT: u16 = 8080;

struct Fixture {
    servers: Servers,
    cluster: Cluster,
}

impl Fixture {
    fn start() -> Self {
        isolate_network();
        let cluster = Cluster::with_flags(3, 0, "--debug --metrics-addr 127.0.0.1:9323");
        cluster.load_busybox("m2");
        let servers = Servers::start(&cluster, &cluster.address("m3"));
        std::fs::write(servers.path("secret"), SECRET).unwrap();
        cluster.create_web("web", "--constraint node.hostname==m2 --route web.example.com");
        Self { servers, cluster }
    }

    /// Runs `swarmctl ARGS` in the directory of the servers.
    fn ctl(&self, args: &str) -> Outcome {
        self.cluster.shell("m2", &format!("cd {} && swarmctl {args}", self.servers.path("")))
    }

    fn add_route(&self, route: &str) -> Outcome {
        self.ctl(&format!("service update -d --route-add '{route}' web"))
    }

    fn enable(&self, flags: &str) -> Outcome {
        let server = format!("--directory https://{ADDRESS}:14000/dir --ca-file pebble.pem");
        self.ctl(&format!("acme enable --accept-terms --email a@example.com {server} {flags}"))
    }

    fn field(&self, host: &str, template: &str) -> String {
        self.ctl(&format!("certificate inspect -f '{template}' '{host}'")).stdout.trim().to_owned()
    }

    fn wait_state(&self, host: &str, expected: &str) {
        eventually(&format!("the certificate of {host} is {expected}"), || {
            match self.field(host, "{{.State}} {{.Issuer}}") == expected {
                true => Ok(()),
                false => Err(self.ctl("certificate ls").stdout),
            }
        });
    }

    /// Requests `https://HOST/` from a node, and trusts only the CA in the file `ca`. Returns the
    /// response and the certificates.
    fn get(&self, node: &str, host: &str, ca: &str) -> Result<String, String> {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "-m", "10", "--noproxy", "*", "--cacert", &self.servers.path(ca)]);
        curl.args(["-w", "%{certs}"]);
        curl.args(["--resolve", &format!("{host}:443:{}", self.cluster.address(node))]);
        let outcome = Outcome::run(curl.arg(format!("https://{host}/")));
        if outcome.code == Some(0) { Ok(outcome.stdout) } else { Err(outcome.stderr) }
    }

    fn wait_served(&self, host: &str, ca: &str) {
        for node in NODES {
            eventually(&format!("{node} serves {host} with {ca}"), || self.get(node, host, ca));
        }
    }
}

#[test]
#[ignore = "needs root, curl, knot, pebble, rclone, weed"]
fn certificates_are_issued_and_renewed() {
    cases!(
        Fixture::start(),
        [
            cluster_ca_is_the_default,
            secret_is_validated_and_followed,
            http_challenge,
            renewal_loses_no_request,
            doctor_explains_failure,
            tls_alpn_challenge,
            wildcard_with_dynamic_update,
            new_leader_resumes_order_and_backoff,
            keys_and_credentials_are_not_disclosed,
            keys_of_a_removed_node_are_replaced_or_reported,
        ]
    );
}

#[test]
#[ignore = "needs root, curl, knot, pebble"]
fn web_ui_gets_an_acme_certificate_without_any_route() {
    isolate_network();
    let cluster = Cluster::on_lan(2, 0);
    let servers = Servers::start(&cluster, &cluster.address("m1"));
    std::fs::write(servers.path("secret"), SECRET).unwrap();
    let f = Fixture { servers, cluster };

    f.enable("--eab-id customer --eab-key-file secret").ok();
    let link = f.ctl("ui enable ui.example.com").ok();
    assert!(link.starts_with("https://ui.example.com:8443/login/invitation#"), "{link}");
    f.wait_state("ui.example.com", "valid acme");

    eventually("the follower serves the page with that certificate", || {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "-m", "10", "--noproxy", "*", "--cacert", &f.servers.path("root.pem")]);
        curl.args(["--resolve", &format!("ui.example.com:8443:{}", f.cluster.address("m2"))]);
        let outcome = Outcome::run(curl.arg(link.trim()));
        if outcome.stdout.contains("New password") { Ok(()) } else { Err(outcome.stderr) }
    });
}

fn cluster_ca_is_the_default(f: &Fixture) {
    f.ctl("certificate ca --domain example.com > cluster.pem").ok();
    f.wait_served("web.example.com", "cluster.pem");
    let error = f.add_route("early.example.com,certificate=acme").failure();
    assert!(error.contains("ACME is not enabled"), "{error}");
}

fn secret_is_validated_and_followed(f: &Fixture) {
    for (file, host) in [("a.pem", "own.test"), ("b.pem", "own.test"), ("c.pem", "other.test")] {
        let own = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
        let pem = own.cert.pem() + &own.signing_key.serialize_pem();
        std::fs::write(f.servers.path(file), pem).unwrap();
    }
    f.ctl("secret create own a.pem").ok();
    let error = f.add_route("wrong.test,certificate-secret=own").failure();
    assert!(error.contains("is valid for own.test, but not for wrong.test"), "{error}");
    f.add_route("own.test,certificate-secret=own").ok();
    f.wait_served("own.test", "a.pem");
    assert!(f.ctl("secret update own c.pem").failure().contains("but not for own.test"));
    f.ctl("secret update own b.pem").ok();
    f.wait_served("own.test", "b.pem");
}

fn http_challenge(f: &Fixture) {
    assert!(f.enable("").failure().contains("externalAccountRequired"));
    f.enable("--eab-id customer --eab-key-file secret").ok();
    f.wait_state("web.example.com", "valid acme");
    f.wait_served("web.example.com", "root.pem");
    assert_eq!(f.servers.order_count(), 1);
}

fn renewal_loses_no_request(f: &Fixture) {
    const HOST: &str = "web.example.com";
    let (previous, is_renewed) = (f.get("m1", HOST, "root.pem").unwrap(), AtomicBool::new(false));
    let load = |node: &str| {
        while !is_renewed.load(Ordering::Relaxed) {
            f.get(node, HOST, "root.pem").unwrap();
        }
        eventually(&format!("{node} serves the new certificate"), || {
            let served = f.get(node, HOST, "root.pem").unwrap();
            if served == previous { Err(f.ctl("certificate ls").stdout) } else { Ok(()) }
        });
    };
    std::thread::scope(|scope| {
        for node in NODES {
            scope.spawn(move || load(node));
        }
        let renewal = f.ctl(&format!("certificate renew {HOST}"));
        is_renewed.store(true, Ordering::Relaxed);
        renewal.ok();
    });
    assert_eq!(f.servers.order_count(), 2);
}

fn tls_alpn_challenge(f: &Fixture) {
    let account = f.ctl("acme inspect -f '{{.Account}}'").ok();
    assert!(f.enable("--challenge tls-alpn-01").ok().contains(account.trim()));
    f.add_route("alpn.example.com").ok();
    f.wait_state("alpn.example.com", "valid acme");
    f.wait_served("alpn.example.com", "root.pem");
}

fn doctor_explains_failure(f: &Fixture) {
    f.add_route("down.example.com").ok();
    f.wait_state("down.example.com", "failed cluster");
    f.wait_served("down.example.com", "cluster.pem");
    let report = f.ctl("doctor");
    let report = report.stdout + &report.stderr;
    for part in ["certificate down.example.com", "(connection)", "port 80", "next attempt"] {
        assert!(report.contains(part), "{part}: {report}");
    }
    let leader = eventually("there is a leader", || f.cluster.leader("m2"));
    let metrics = f.cluster.run_on_host(&leader, "curl -sf --noproxy '*' 127.0.0.1:9323/metrics");
    let metrics = metrics.ok();
    for series in [
        r#"swarm_certificate_failures{host="web.example.com"} 0"#,
        r#"swarm_certificate_expiry_timestamp_seconds{host="web.example.com",issuer="acme"}"#,
    ] {
        assert!(metrics.contains(series), "{series}: {metrics}");
    }
    assert!(!metrics.contains(r#"swarm_certificate_failures{host="down.example.com"} 0"#));
    f.ctl("service update -d --route-rm down.example.com web").ok();
    f.wait_state("down.example.com", "unused cluster");
}

fn wildcard_with_dynamic_update(f: &Fixture) {
    let set = |flags: &str| {
        let flags = format!("--rfc2136 {ADDRESS} --secret-file secret {flags}");
        f.ctl(&format!("acme dns set {flags} apps.example.com")).ok()
    };
    let orders = f.servers.order_count();
    set("--tsig-name unknown");
    f.add_route("*.apps.example.com").ok();
    f.wait_state("*.apps.example.com", "failed cluster");
    assert!(f.field("*.apps.example.com", "{{.Failure.Message}}").contains("TSIG key name"));
    set("--tsig-name acme --alias delegated.example.com");
    f.wait_state("*.apps.example.com", "valid acme");
    f.wait_served("any.apps.example.com", "root.pem");
    f.servers.wait_records_deleted();
    assert_eq!(f.servers.order_count(), orders + 1, "the retry should resume the order");
}

fn new_leader_resumes_order_and_backoff(f: &Fixture) {
    let listener = TcpListener::bind((ADDRESS, HOOK_PORT)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{ADDRESS}:{HOOK_PORT}/$ACME_ACTION/$ACME_RECORD/$ACME_VALUE");
    let flags = "-d --name hook --replicas 0 --stop-signal KILL --constraint node.hostname==m2";
    f.ctl(&format!("service create {flags} busybox sh -c 'wget -O - {url}'")).ok();
    f.ctl("acme dns set --hook hook hook.example.com").ok();
    // The server rejects this host without creating an order.
    f.add_route("bad_name.example.com").ok();
    f.wait_state("bad_name.example.com", "failed cluster");
    let backoff = || f.field("bad_name.example.com", "{{.Failure.FailedAt}} {{.Failure.RetryAt}}");
    let (orders, earlier) = (f.servers.order_count(), backoff());
    f.add_route("hook.example.com").ok();
    // The order cannot proceed while the hook waits for its response.
    let (_interrupted, first) = accept_hook(&listener);
    assert!(first.starts_with("present/_acme-challenge.hook.example.com/"), "{first}");
    let leader = eventually("there is a leader", || f.cluster.leader("m2"));
    f.cluster.lab().kill(&leader).unwrap();
    let survivor = if leader == "m3" { "m1" } else { "m3" };
    eventually("another manager leads", || match f.cluster.leader(survivor)? {
        current if current == leader => Err(current),
        current => Ok(current),
    });
    f.cluster.lab().start(&leader).unwrap();
    let (name, value) = first.trim_start_matches("present/").split_once('/').unwrap();
    for (action, command) in [("present", "zone-set"), ("cleanup", "zone-unset")] {
        let (mut stream, call) = accept_hook(&listener);
        assert_eq!(call, format!("{action}/{name}/{value}"));
        f.servers.change_record(command, name, value);
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").unwrap();
    }
    f.wait_state("hook.example.com", "valid acme");
    f.wait_served("hook.example.com", "root.pem");
    assert_eq!(f.servers.order_count(), orders + 1);
    // The delay can end during a slow test.
    let (later, (_, retry_at)) = (backoff(), earlier.split_once(' ').unwrap());
    let second = &retry_at[.."2000-01-01T00:00:00".len()];
    assert!(later == earlier || later.as_str() >= second, "{earlier} was followed by {later}");
    eventually("the job is removed", || match f.ctl("service ls").ok() {
        services if services.contains("acme-dns") => Err(services),
        _ => Ok(()),
    });
}

fn keys_and_credentials_are_not_disclosed(f: &Fixture) {
    let pem = std::fs::read_to_string(f.servers.path("b.pem")).unwrap();
    let key = pem.lines().skip_while(|line| !line.contains("PRIVATE KEY")).nth(2).unwrap();
    for (command, expected) in [
        ("certificate inspect $(swarmctl certificate ls -q | grep -v '*')", "own.test"),
        ("route inspect own.test", "own.test"),
        ("acme inspect", "a@example.com"),
        ("acme dns ls --format json", "rfc2136"),
        ("audit", "set_dns_provider"),
        ("support-bundle -o bundle.tar.gz && tar -xzOf bundle.tar.gz", "placed an ACME order"),
    ] {
        let output = f.ctl(command).ok();
        assert!(output.contains(expected), "{command}: {expected} is missing");
        for secret in [key, SECRET, "BEGIN PRIVATE KEY"] {
            assert_eq!(output.lines().find(|line| line.contains(secret)), None, "{command}");
        }
    }
    // The directory of the lab contains the state and the log of each node.
    let files_with = |text: &str| {
        let mut grep = Command::new("grep");
        Outcome::run(grep.args(["-rlsF", "-e", text]).arg(f.cluster.lab().dir())).stdout
    };
    assert_ne!(files_with("placed an ACME order"), "");
    assert_eq!(files_with(key) + &files_with(SECRET), "");
}

fn keys_of_a_removed_node_are_replaced_or_reported(f: &Fixture) {
    const HOST: &str = "*.apps.example.com";
    // The ACME server validates HTTP challenges at m3, and the service runs on m2.
    let serial = f.field(HOST, "{{.Serial}}");
    f.ctl("node demote m1").ok();
    let warnings = eventually("the node is removed", || {
        let removal = f.ctl("node rm --force m1");
        if removal.code == Some(0) { Ok(removal.stderr) } else { Err(removal.stderr) }
    });
    assert!(warnings.contains("private key of certificate own.test"), "{warnings}");

    eventually("the old certificate is revoked", || match f.servers.certificate_status(&serial) {
        status if status.contains("Revoked") => Ok(()),
        status => Err(status),
    });
    let renewed = f.field(HOST, "{{.Serial}}");
    assert!(f.servers.certificate_status(&renewed).contains("Valid"), "{renewed}");

    let report = f.ctl("doctor");
    let report = report.stdout + &report.stderr;
    assert!(report.contains("new key in secret own"), "{report}");
}

/// Waits for a request of the hook, and returns its connection and its path without the leading
/// slash.
fn accept_hook(listener: &TcpListener) -> (TcpStream, String) {
    let (stream, _) = eventually("the hook runs", || listener.accept().map_err(|e| e.to_string()));
    let lines = BufReader::new(&stream).lines().map(Result::unwrap);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let path = head[0].split(' ').nth(1).unwrap()[1..].to_owned();
    (stream, path)
}
