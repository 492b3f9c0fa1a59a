//! Management of routes from a manager, remote clients and the Docker CLI.

use support::docker::DockerCli;
use support::{Cluster, Outcome, eventually, fetch};
use tempfile::TempDir;

const HASH: &str = "W6ph5Mm5Pz8GgiULbPgzG37mj9g=";
const STACK: &str = r#"
services:
  web:
    image: busybox
    command: sh -c 'mkdir /w; echo $$NAME > /w/index.html; exec httpd -f -p 8080 -h /w'
    environment: {NAME: first}
    stop_signal: KILL
    deploy: {update_config: {monitor: 1ms}}
    x-http:
      - http://Shop.test.:8080
      - {host: "*.shop.test", port: 8080, basic_auth: {users: "ann:{SHA}HASH"}}
"#;

struct Fixture {
    cluster: Cluster,
    home: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let cluster = Cluster::with_flags(1, 0, "--docker-api-tcp 0.0.0.0:2376");
        let fixture = Self { cluster, home: TempDir::new().unwrap() };
        std::fs::write(fixture.home.path().join("shop.yaml"), STACK.replace("HASH", HASH)).unwrap();
        let operator_flags = "--stack shop --allow 'domain=*.test'";
        for (name, flags) in [("viewer", ""), ("operator", operator_flags)] {
            fixture.ctl(&format!("client create --role {name} {flags} {name}")).ok();
            fixture.ctl(&format!("context import {name} {name}.dockercontext")).ok();
            eventually("the client is served", || {
                match fixture.ctl(&format!("--context {name} route ls")) {
                    outcome if outcome.code == Some(0) => Ok(()),
                    outcome => Err(outcome.stderr),
                }
            });
        }
        fixture
    }

    fn ctl(&self, args: &str) -> Outcome {
        let mut command = self.cluster.shell_command("m1", &format!("swarmctl {args}"));
        command.current_dir(self.home.path()).env("SWARM_CONFIG", self.home.path().join("config"));
        Outcome::run(&mut command)
    }

    #[track_caller]
    fn assert_rejected(&self, args: &str, expected: &str) {
        let error = self.ctl(args).failure();
        assert!(error.contains(expected), "{args}: {error}");
    }

    /// Waits until the body of the response, or the head of an error response, contains `expected`.
    fn wait_response(&self, url: &str, expected: &str) {
        eventually(expected, || {
            let (Ok(text) | Err(text)) = fetch(&self.cluster.address("m1"), 80, url);
            if text.contains(expected) { Ok(()) } else { Err(text) }
        });
    }
}

#[test]
#[ignore = "needs root, docker"]
fn update_by_docker_keeps_routes() {
    let fixture = Fixture::new();
    fixture.ctl("stack deploy -q -c shop.yaml shop").ok();
    let list = "route ls --format '{{.Route}} {{.State}} {{.Middleware}}'";
    let routes = fixture.ctl(list).ok();

    let docker = DockerCli::for_node(&fixture.cluster, "m1");
    docker.shell("docker service update -d --env-add NAME=second shop_web").ok();

    fixture.wait_response("shop.test/", "second");
    assert_eq!(fixture.ctl(list).ok(), routes);
}

#[test]
#[ignore = "needs root"]
fn routes_are_managed_by_every_role() {
    let fixture = Fixture::new();
    fixture.ctl("--context operator stack deploy -q -c shop.yaml shop").ok();
    fixture.wait_response("shop.test/", "first");
    let list = "--context viewer route ls --format '{{.Route}} {{.State}} {{.Middleware}}'";
    let routes = fixture.ctl(list).ok();
    assert_eq!(routes, "*.shop.test:8080 ready basic-auth\nhttp://shop.test:8080 ready");

    let update = "service update -q shop_web";
    fixture.assert_rejected(&format!("--context operator {update} --route-add '*'"), "an admin");
    fixture.assert_rejected(&format!("--context viewer {update} --route-rm shop.test"), "viewer");
    fixture.assert_rejected("--context operator cluster update --http-port 81", "operator");
    fixture.assert_rejected(
        "service create -d --name blog --route a.SHOP.test busybox",
        "route a.shop.test of service blog conflicts with route *.shop.test of service shop_web",
    );

    let tasks = fixture.cluster.running_tasks("m1", "shop_web");
    // With HTTP/1.1, the node would request the wrong route, and the update would pause.
    let add = "--route-add http://new.test:8080 --route-add http://wrong.test:81,protocol=h2c";
    fixture.ctl(&format!("--context operator {update} -d {add}")).ok();
    fixture.wait_response("new.test/", "first");
    let report = fixture.ctl("doctor").stdout;
    assert!(report.contains("listen on port 81 ") && !report.contains("port 8080"), "{report}");
    let routes = fixture.ctl("route ls").ok();
    assert_eq!(routes.matches("port closed").count(), 1, "{routes}");
    fixture.ctl("--context operator service rollback -q shop_web").ok();
    fixture.wait_response("new.test/", " 404 ");
    assert_eq!(fixture.cluster.running_tasks("m1", "shop_web"), tasks);

    assert!(fixture.ctl("service inspect shop_web").ok().contains(HASH));
    for read in ["service inspect shop_web", "route inspect shop_web"] {
        let output = fixture.ctl(&format!("--context viewer {read}")).ok();
        assert!(output.contains("ann:") && !output.contains(HASH), "{read}: {output}");
    }
}
