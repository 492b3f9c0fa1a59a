//! An ACME server (Pebble) and the name server of example.com (Knot), in a network namespace
//! without internet access.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use support::{BackgroundProcess, Cluster, Outcome, eventually, eventually_within, find_tool};
use tempfile::TempDir;

/// Address of both servers.
pub const ADDRESS: &str = "192.0.2.1";
/// TSIG secret and key for external account binding. It is valid in base64 and in base64url.
pub const SECRET: &str = "c2VjcmV0LW9mLXRoZS10ZXN0LXdpdGgtZW5vdWdoLWJ5dGVz";
/// Pebble generates RSA keys before it listens. That takes up to a second of CPU time, for which it
/// has waited half a minute next to six other clusters.
const PEBBLE_START_TIMEOUT: Duration = Duration::from_secs(180);

/// The running servers, which are stopped on drop.
pub struct Servers {
    _processes: [BackgroundProcess; 2],
    dir: TempDir,
}

impl Servers {
    /// Starts the servers in the caller's network namespace, and makes them reachable from all
    /// hosts. Every name in the zone resolves to `target`, except for down.example.com. The
    /// challenges of apps.example.com are delegated.
    pub fn start(cluster: &Cluster, target: &str) -> Self {
        Outcome::run(Command::new("ip").args(["address", "add", ADDRESS, "dev", "lo"])).ok();
        let gateway = cluster.lab().machine_address();
        let connect = format!(
            "ip route add {ADDRESS} via {gateway} && grep -q 'lab hosts' /etc/resolv.conf && \
             echo nameserver {ADDRESS} > /etc/resolv.conf"
        );
        for host in cluster.lab().hosts() {
            cluster.run_on_host(&host.name, &connect).ok();
        }
        let dir = TempDir::new_in("/var/tmp").unwrap();
        let servers = Self { _processes: [start_knot(&dir, target), start_pebble(&dir)], dir };
        eventually_within(PEBBLE_START_TIMEOUT, "Pebble provides its root CA", || {
            let mut curl = Command::new("curl");
            curl.args(["-sSf", "--noproxy", "*", "--cacert", "pebble.pem", "-o", "root.pem"]);
            curl.arg(format!("https://{ADDRESS}:15000/roots/0")).current_dir(servers.dir.path());
            let result = succeeded(Outcome::run(&mut curl));
            let log = fs::read_to_string(servers.path("pebble.log")).unwrap_or_default();
            result.map_err(|error| format!("{error}Pebble's log:\n{log}"))
        });
        eventually("Knot has loaded the zone", || {
            succeeded(servers.knotc("zone-read example.com"))
        });
        servers
    }

    /// Returns the path of a file. `pebble.pem` authenticates the server, and `root.pem` the
    /// certificates that it issues.
    pub fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Returns the number of orders that Pebble has accepted.
    pub fn order_count(&self) -> usize {
        fs::read_to_string(self.path("pebble.log")).unwrap().matches("Added order").count()
    }

    /// Returns Pebble's JSON description of a certificate, which says whether it is revoked.
    pub fn certificate_status(&self, serial: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-m", "10", "--noproxy", "*", "--cacert", &self.path("pebble.pem")]);
        let url = format!("https://{ADDRESS}:15000/cert-status-by-serial/{serial}");
        Outcome::run(curl.arg(url)).stdout
    }

    /// Applies `zone-set` or `zone-unset` to a TXT record.
    pub fn change_record(&self, command: &str, name: &str, value: &str) {
        let ttl = if command == "zone-set" { "60" } else { "" };
        self.knotc("zone-begin example.com").ok();
        self.knotc(&format!("{command} example.com {name}. {ttl} TXT {value}")).ok();
        self.knotc("zone-commit example.com").ok();
    }

    /// Waits until the zone has no TXT record.
    pub fn wait_records_deleted(&self) {
        eventually("the challenge records are deleted", || {
            let zone = self.knotc("zone-read example.com").ok();
            if zone.contains(" TXT ") { Err(zone) } else { Ok(()) }
        });
    }

    fn knotc(&self, args: &str) -> Outcome {
        let mut knotc = knot_command("knotc");
        Outcome::run(knotc.args(["-s", &self.path("knot.sock")]).args(args.split_whitespace()))
    }
}

fn succeeded(outcome: Outcome) -> Result<(), String> {
    if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stdout + &outcome.stderr) }
}

fn knot_command(name: &str) -> Command {
    let program = find_tool(&format!("knot/usr/sbin/{name}"));
    let root = program.ancestors().nth(3).unwrap();
    let architecture = format!("{}-linux-gnu", std::env::consts::ARCH);
    let libraries: [PathBuf; 2] = ["lib", "usr/lib"].map(|dir| root.join(dir).join(&architecture));
    let mut command = Command::new(&program);
    command.env("LD_LIBRARY_PATH", std::env::join_paths(libraries).unwrap());
    command
}

fn start_knot(dir: &TempDir, target: &str) -> BackgroundProcess {
    let path = dir.path().display();
    let zone = format!(
        "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A {ADDRESS}\n\
         down A {ADDRESS}\n* A {target}\n_acme-challenge.apps CNAME delegated\n"
    );
    let config = format!(
        "server:\n  rundir: {path}\n  listen: {ADDRESS}@53\n\
         database:\n  storage: {path}\n\
         key:\n  - id: acme\n    algorithm: hmac-sha256\n    secret: {SECRET}\n\
         acl:\n  - id: update\n    key: acme\n    action: update\n\
         zone:\n  - domain: example.com\n    storage: {path}\n    acl: update\n"
    );
    fs::write(dir.path().join("example.com.zone"), zone).unwrap();
    fs::write(dir.path().join("knot.conf"), config).unwrap();
    BackgroundProcess::start(knot_command("knotd").arg("-c").arg(dir.path().join("knot.conf")))
}

fn start_pebble(dir: &TempDir) -> BackgroundProcess {
    let identity = rcgen::generate_simple_self_signed([ADDRESS.to_owned()]).unwrap();
    let config = serde_json::json!({"pebble": {
        "listenAddress": format!("{ADDRESS}:14000"),
        "managementListenAddress": format!("{ADDRESS}:15000"),
        "certificate": "pebble.pem",
        "privateKey": "pebble.key",
        "httpPort": 80,
        "tlsPort": 443,
        "externalAccountBindingRequired": true,
        "externalAccountMACKeys": {"customer": SECRET},
    }});
    fs::write(dir.path().join("pebble.pem"), identity.cert.pem()).unwrap();
    fs::write(dir.path().join("pebble.key"), identity.signing_key.serialize_pem()).unwrap();
    fs::write(dir.path().join("pebble.json"), config.to_string()).unwrap();
    let script =
        format!(r#"exec "$0" -config pebble.json -dnsserver {ADDRESS}:53 > pebble.log 2>&1"#);
    let mut pebble = Command::new("/bin/sh");
    pebble.args(["-c", &script]).arg(find_tool("pebble/usr/bin/pebble")).current_dir(dir.path());
    // By default, Pebble delays validations, rejects nonces and reuses authorizations at random.
    pebble.env_clear().env("PEBBLE_VA_NOSLEEP", "1");
    BackgroundProcess::start(
        pebble.env("PEBBLE_WFE_NONCEREJECT", "0").env("PEBBLE_AUTHZREUSE", "100"),
    )
}
