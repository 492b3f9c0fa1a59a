//! A stack that is written for Traefik works unchanged.

use std::process::Command;

use support::{Cluster, Outcome, cases, eventually, fetch};
use tempfile::TempDir;

const STACK: &str = include_str!("traefik/stack.yaml");
/// The salt of the password hash in the stack.
const SALT: &str = "abcdefghijklmnopqrstuu";
const DEPLOY: &str = "stack deploy -c stack.yaml site";

struct Fixture {
    cluster: Cluster,
    home: TempDir,
}

impl Fixture {
    /// Runs `swarmctl`, which must succeed, and returns both output streams.
    #[track_caller]
    fn ctl(&self, args: &str) -> String {
        let outcome = self.try_ctl(args);
        outcome.stderr.clone() + &outcome.ok()
    }

    fn try_ctl(&self, args: &str) -> Outcome {
        let mut command = self.cluster.shell_command("m1", &format!("swarmctl {args}"));
        command.current_dir(self.home.path()).env("SWARM_CONFIG", self.home.path().join("config"));
        Outcome::run(&mut command)
    }

    /// Returns the lowercase response, including its head. `options` are arguments of curl.
    fn request(&self, url: &str, options: &[&str]) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-isSk", "--http1.1", "--path-as-is", "-m", "20", "--noproxy", "*"]);
        curl.args(["--connect-to", &format!("::{}:", self.cluster.address("m1"))]);
        let outcome = Outcome::run(curl.args(options).arg(url));
        (outcome.stdout + &outcome.stderr).to_lowercase()
    }

    /// Waits for an HTTPS response to `path` that contains `expected`.
    fn wait_response(&self, path: &str, options: &[&str], expected: &str) -> String {
        eventually(&format!("{path} returns {expected}"), || {
            let response = self.request(&format!("https://app.test{path}"), options);
            if response.contains(expected) { Ok(response) } else { Err(response) }
        })
    }

    fn wait_for_traefik(&self) {
        let body = eventually("Traefik responds", || fetch(&self.cluster.address("m1"), 80, "a/"));
        assert_eq!(body.trim(), "traefik");
    }
}

#[test]
#[ignore = "needs root, curl"]
fn traefik_stack_works_unchanged() {
    let cluster = Cluster::with_flags(1, 0, "--docker-api-tcp 0.0.0.0:2376");
    let fixture = Fixture { cluster, home: TempDir::new().unwrap() };
    std::fs::write(fixture.home.path().join("stack.yaml"), STACK).unwrap();
    fixture.ctl(DEPLOY);
    fixture.wait_for_traefik();
    assert_eq!(fixture.ctl("route ls --format '{{.Route}}'").trim(), "");

    let warnings = fixture.ctl("cluster update --traefik-labels --http-access-log");
    for expected in [
        "the HTTP ingress replaces Traefik on port 80 and port 443",
        "label traefik.http.services.app.loadbalancer.healthcheck.path is not supported",
        "router billing is disabled: label traefik.http.middlewares.digest.digestauth.users",
    ] {
        assert!(warnings.contains(expected), "{warnings}");
    }
    cases!(
        fixture,
        [
            applies_the_middleware_of_other_services,
            authenticates_requests,
            protected_paths_never_reach_the_open_route,
            deploys_the_same_file_and_hides_credentials,
            opting_out_returns_the_ports,
        ]
    );
}

fn applies_the_middleware_of_other_services(fixture: &Fixture) {
    let response = fixture.wait_response("/", &[], "get / http/1.1");
    assert!(response.contains("strict-transport-security: max-age=60"), "{response}");

    // Port 80 is published in host mode, so Traefik's task holds it until it has stopped.
    let response = eventually("the proxy serves port 80", || {
        let response = fixture.request("http://app.test/admin?a=b", &[]);
        if response.starts_with("http/1.1 301") { Ok(response) } else { Err(response) }
    });
    assert!(response.contains("location: https://app.test/admin?a=b"), "{response}");
}

fn authenticates_requests(fixture: &Fixture) {
    let forged = ["-H", "Remote-User: forged", "-H", "Remote_User: forged"];
    let with_forged = |option, value| [&forged[..], &[option, value]].concat();
    fixture.wait_response("/admin", &with_forged("-u", "ann:wrong"), "http/1.1 401");
    let options = with_forged("-u", "ann:password");
    let response = fixture.wait_response("/admin?token=hunter2", &options, "remote-user: ann");
    assert!(!response.contains("forged") && !response.contains("authorization"), "{response}");

    fixture.wait_response("/account", &forged, "location: https://login.test/");
    let options = with_forged("-b", "session=valid; token=hunter2");
    let response = fixture.wait_response("/account/a", &options, "remote-user: bob");
    assert!(response.contains("get /a http/1.1") && !response.contains("forged"), "{response}");
}

fn protected_paths_never_reach_the_open_route(fixture: &Fixture) {
    for (name, status) in [("admin", 401), ("account", 302), ("billing", 503)] {
        let escaped = format!("%{:02x}{}", name.as_bytes()[0], &name[1..]);
        for (path, expected) in [
            (format!("/{name}"), status),
            (format!("//{name}/"), status),
            (format!("/x/%2e%2e/{name}"), status),
            (format!("/{escaped}"), status),
            (format!("/x/..;/{name}"), 400),
            (format!("/;x/{name}"), 400),
            (format!("/%2f{name}"), 400),
        ] {
            let options = ["-H", "Host: APP.test.:443", "-H", "X-Forwarded-Uri: /"];
            let response = fixture.request(&format!("https://app.test{path}"), &options);
            assert!(response.starts_with(&format!("http/1.1 {expected}")), "{path}: {response}");
        }
    }
    assert!(fixture.try_ctl("doctor").stdout.contains("app.test/billing"));
    let error = fixture.try_ctl("service rm site_traefik").failure();
    assert!(error.contains("protect the routes of other services"), "{error}");
}

fn deploys_the_same_file_and_hides_credentials(fixture: &Fixture) {
    fixture.ctl("service update -q --label-add a=b site_app");
    let output = fixture.ctl(DEPLOY);
    assert!(!output.contains("router billing is disabled"), "the warning is repeated: {output}");
    fixture.wait_response("/", &[], "get / http/1.1");
    fixture.ctl("client create --role viewer viewer");
    fixture.ctl("context import viewer viewer.dockercontext");
    eventually("the client is served", || match fixture.try_ctl("--context viewer route ls") {
        outcome if outcome.code == Some(0) => Ok(()),
        outcome => Err(outcome.stderr),
    });
    assert!(fixture.ctl("service inspect site_traefik").contains(SALT));
    for command in [
        "--context viewer service inspect site_traefik site_app",
        "--context viewer inspect $(swarmctl stack ps -q site)",
        "route inspect app.test/admin",
        "route logs --raw",
        "audit",
    ] {
        let output = fixture.ctl(command);
        assert!(output.contains("site") || output.contains("busybox"), "{command}: {output}");
        // The last one is the Base64 form of the user and password.
        for secret in [SALT, "ann:realm", "hunter2", "YW5uOnBhc3N3b3Jk"] {
            assert!(!output.contains(secret), "{command}: {output}");
        }
    }
}

fn opting_out_returns_the_ports(fixture: &Fixture) {
    fixture.ctl("cluster update --traefik-labels=false");
    fixture.wait_for_traefik();
}
