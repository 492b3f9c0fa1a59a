//! Data that must be hidden from viewers, operators and the read-only socket: build secrets, volume
//! credentials, data from inside a container, and the logs of standalone containers.

mod routes;

use std::process::{Command, Stdio};

use support::docker::Docker;
use support::{Cluster, Outcome, binary, eventually};
use tempfile::TempDir;

const MARKER: &str = "hunter2marker";

/// A manager with a read-only socket and a TCP port for remote clients.
struct Fixture {
    cluster: Cluster,
    admin: Docker,
    read_only: Docker,
    home: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let home = TempDir::new().expect("failed to create temp directory");
        let socket = home.path().join("read-only.sock");
        let flags = format!(
            "--docker-api-tcp 0.0.0.0:2376 --docker-api-socket {},read-only",
            socket.display()
        );
        let cluster = Cluster::with_flags(1, 0, &flags);
        let admin = Docker::new(&cluster.docker_socket("m1"));
        Self { cluster, admin, read_only: Docker::new(&socket), home }
    }

    /// Runs a shell command as root on the manager.
    fn shell(&self, line: &str) -> Outcome {
        Outcome::run(self.cluster.shell_command("m1", line).current_dir(self.home.path()))
    }

    /// Runs `swarmctl` as a remote client.
    fn ctl(&self, context: &str, line: &str) -> Outcome {
        let mut command = Command::new(binary("swarmctl"));
        command.args(line.split(' ')).current_dir(self.home.path());
        command.env("SWARM_CONFIG", self.home.path().join("config")).env("SWARM_CONTEXT", context);
        Outcome::run(&mut command)
    }

    fn create_client(&self, name: &str, flags: &str) {
        self.shell(&format!("swarmctl client create {flags} {name}")).ok();
        self.ctl("default", &format!("context import {name} {name}.dockercontext")).ok();
        eventually("the client is served", || {
            let outcome = self.ctl(name, "volume ls");
            if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
        });
    }
}

/// Returns the request path that lists all past events.
fn past_events_path() -> String {
    let now = std::time::UNIX_EPOCH.elapsed().expect("system time should be after the Unix epoch");
    format!("/events?since=1&until={}.{:09}", now.as_secs(), now.subsec_nanos())
}

#[test]
#[ignore = "needs root"]
fn build_secret_leaks_into_no_response_or_file() {
    let fixture = Fixture::new();
    let dockerfile = "FROM busybox\nRUN --mount=type=secret,id=k,env=TOKEN \
        test ${#TOKEN} = 13 && touch /ready && until [ -e /done ]; do sleep 0.1; done\n";
    std::fs::create_dir(fixture.home.path().join("app")).unwrap();
    std::fs::write(fixture.home.path().join("app/Dockerfile"), dockerfile).unwrap();
    std::fs::write(fixture.home.path().join("key"), MARKER).unwrap();
    let mut build = fixture.cluster.shell_command("m1", "swarmctl build --secret id=k,src=key app");
    let mut build = build.current_dir(fixture.home.path()).stdout(Stdio::null()).spawn().unwrap();
    let id = eventually("the build step has received its variable", || {
        let containers = fixture.admin.get("/containers/json")?.body;
        let id = containers[0]["Id"].as_str().ok_or("no container yet")?.to_owned();
        let outcome = fixture.shell(&format!("swarmctl exec {id} test -e /ready"));
        if outcome.code == Some(0) { Ok(id) } else { Err(format!("{outcome:?}")) }
    });

    let inspect = format!("/containers/{id}/json");
    assert!(!fixture.admin.get_raw(&inspect).unwrap().contains(MARKER));
    let directories =
        [fixture.cluster.state_dir("m1"), fixture.cluster.docker_socket("m1").with_file_name("")];
    let matches =
        Outcome::run(Command::new("grep").args(["-rls", "-Dskip", MARKER]).args(directories));
    assert_eq!(matches.stdout.trim(), "");
    assert_eq!(fixture.read_only.get(&inspect).unwrap().status, 404);
    for path in ["/containers/json?all=1", "/system/df", "/networks/bridge", &past_events_path()] {
        assert!(fixture.admin.get_raw(path).unwrap().contains(&id), "{path}");
        assert!(!fixture.read_only.get_raw(path).unwrap().contains(&id), "{path}");
    }
    // The container may be removed before the command has reported its exit code.
    fixture.shell(&format!("swarmctl exec {id} touch /done"));
    assert!(build.wait().unwrap().success());
}

#[test]
#[ignore = "needs root, ps"]
fn standalone_container_details_are_hidden_from_restricted_clients() {
    let fixture = Fixture::new();
    fixture.create_client("ops", "--role operator --stack shop");
    let mount = format!(
        "type=volume,src=v,dst=/v,volume-opt=type=tmpfs,volume-opt=device=u:{MARKER}@server"
    );
    let run = format!(
        "swarmctl run -d --name db --label tier=data -e A={MARKER} --mount {mount} \
         --health-cmd 'echo {MARKER}' busybox sh -c 'echo {MARKER}; sleep 1000; true'"
    );
    fixture.shell(&run).ok();
    fixture.shell(&format!("swarmctl exec db echo {MARKER} && swarmctl commit db saved")).ok();
    for (path, status) in [
        ("/containers/json", 200),
        ("/containers/db/json", 200),
        ("/containers/db/logs?stdout=1", 403),
        ("/containers/db/top", 403),
        ("/images/saved/json", 200),
        ("/system/df", 200),
        ("/volumes/v", 200),
        (&past_events_path(), 200),
    ] {
        assert!(fixture.admin.get_raw(path).unwrap().contains(MARKER), "{path}");
        let response = fixture.read_only.get_raw(path).unwrap();
        assert!(!response.contains(MARKER), "{path}: {response}");
        assert!(response.starts_with(&format!("HTTP/1.0 {status}")), "{path}: {response}");
    }
    let inspect = fixture.read_only.get("/containers/db/json").unwrap().body;
    assert_eq!(inspect["Config"]["Labels"]["tier"], "data");
    assert_eq!(inspect["State"]["Running"], true);
    assert!(inspect["NetworkSettings"]["Networks"]["bridge"]["IPAddress"].is_string());
    assert_eq!(fixture.read_only.get("/containers/db/stats?stream=0").unwrap().status, 200);
    assert!(!fixture.ctl("ops", "container inspect db").ok().contains(MARKER));
    assert!(fixture.ctl("ops", "logs db").failure().contains("only admins"));
}

/// Starts the service `bank_db`, and returns the ID of its container. [`MARKER`] is in a secret, in
/// the arguments of a process, in a file name, in the output of the health check, in the variables
/// and the command of the image, and in the variables and the hook of the service.
fn start_service_with_secrets(fixture: &Fixture) -> String {
    let dockerfile = format!(
        "FROM busybox\nENV LICENSE={MARKER}\nHEALTHCHECK --interval=1s CMD cat /run/secrets/bank_key\n\
         CMD true {MARKER}; key=$(cat /run/secrets/bank_key); touch /$key; \
         exec httpd -f -p 8080 -r $key\n"
    );
    let context = fixture.home.path().join("bank");
    std::fs::create_dir(&context).expect("failed to create the build context");
    std::fs::write(context.join("Dockerfile"), dockerfile).expect("failed to write the Dockerfile");

    let label = "--label com.docker.stack.namespace=bank";
    let create = format!(
        "swarmctl build -t bank/db bank && echo {MARKER} | swarmctl secret create {label} bank_key - \
         && swarmctl service create -d --name bank_db {label} --secret bank_key -e TIER=data \
         -e PASSWORD={MARKER} --post-start 'true {MARKER}' --stop-signal KILL bank/db"
    );
    fixture.shell(&create).ok();
    fixture.cluster.wait_running("m1", "bank_db", 1);
    fixture.shell("swarmctl ps -q --no-trunc").ok()
}

/// Creates the service `bank_sick`, whose health check prints [`MARKER`] and fails. Returns the ID of
/// its container.
fn fail_health_check(fixture: &Fixture) -> String {
    let create = format!(
        "swarmctl service create -q --name bank_sick --secret bank_key \
         --label com.docker.stack.namespace=bank --restart-condition none --stop-signal KILL \
         --health-cmd 'echo {MARKER}; exit 7' --health-interval 100ms \
         bank/db sh -c 'true {MARKER}; exec sleep 1000'"
    );
    let outcome = fixture.shell(&create);
    assert!(outcome.stderr.contains("unhealthy container: exit code 7"), "{outcome:#?}");
    assert!(outcome.stderr.contains(&format!("| health check: {MARKER}")), "{outcome:#?}");

    fixture.shell("swarmctl ps -aq --no-trunc --filter name=bank_sick").ok()
}

#[test]
#[ignore = "needs root, curl, ps"]
fn data_from_inside_a_container_needs_the_right_to_exec() {
    let fixture = Fixture::new();
    fixture.create_client("viewer", "--role viewer");
    fixture.create_client("shop", "--role operator --stack shop");
    fixture.create_client("bank", "--role operator --stack bank");
    let id = start_service_with_secrets(&fixture);
    let failed_id = fail_health_check(&fixture);

    for command in ["top", "diff", "inspect"] {
        let output = fixture.ctl("bank", &format!("container {command} {id}")).ok();
        assert!(output.contains(MARKER), "{command}: {output}");
    }
    let options = "-e -ww --sort pid -o lstart,uid,c,c,c,pid,args";
    let error = fixture.ctl("bank", &format!("container top {id} {options}")).failure();
    assert!(error.contains("only admins can pass options"), "{error}");

    let services = [("bank_db", id.as_str()), ("bank_sick", failed_id.as_str())];
    routes::assert_all_hide_marker(&fixture, &services);
    for client in ["viewer", "shop"] {
        for (service, container) in services {
            assert_commands_hide_marker(&fixture, client, service, container);
        }
    }

    let inspect = fixture.read_only.get(&format!("/containers/{id}/json")).unwrap().body;
    assert!(inspect["Config"]["Env"].to_string().contains("TIER=<redacted>"), "{inspect}");
    assert_eq!(inspect["State"]["Health"]["Status"], "healthy");

    for line in ["service inspect bank_db", "config inspect --pretty bank_conf"] {
        assert!(fixture.ctl("bank", line).ok().contains(MARKER), "{line}");
    }
    for line in ["service logs bank_db", &format!("logs {id}")] {
        fixture.ctl("bank", line).ok();
        assert!(!fixture.ctl("viewer", line).ok().contains(MARKER), "{line}");
        assert!(fixture.ctl("shop", line).failure().contains("client shop"), "{line}");
    }
}

/// Runs the commands that show a service or its container, as a client without rights in `bank`.
fn assert_commands_hide_marker(fixture: &Fixture, client: &str, service: &str, id: &str) {
    for line in [
        format!("container inspect {id}").as_str(),
        "ps -a --no-trunc",
        "image inspect bank/db",
        "secret inspect bank_key",
        format!("service inspect {service}").as_str(),
        format!("service ps --no-trunc {service}").as_str(),
        format!("service history {service}").as_str(),
        "config inspect --pretty bank_conf",
        "system df -v",
    ] {
        let output = fixture.ctl(client, line).ok();
        assert!(!output.contains(MARKER), "{client}: {line}: {output}");
    }

    // This command fails if the service has a problem.
    let outcome = fixture.ctl(client, &format!("doctor {service}"));
    assert!(!format!("{outcome:?}").contains(MARKER), "{client}: {outcome:#?}");

    for command in ["top", "diff"] {
        let error = fixture.ctl(client, &format!("container {command} {id}")).failure();
        assert!(error.contains("not allowed") || error.contains("not permitted"), "{error}");
        assert!(error.contains("needs the right to exec into the container"), "{error}");
    }
}

#[test]
#[ignore = "needs root"]
fn volume_credentials_are_redacted_and_survive_operator_update() {
    let fixture = Fixture::new();
    fixture.create_client("viewer", "--role viewer");
    fixture.create_client("ops", "--role operator --stack shop --allow host-access");
    fixture.create_client("admin", "--role admin");
    let options = ["type=tmpfs", "device=tmpfs", &format!("o=password={MARKER}")];
    let create = format!(
        "swarmctl volume create --opt {} shop_v && swarmctl service create -d --name shop_web \
         --label com.docker.stack.namespace=shop \
         --mount type=volume,src=shop_v,dst=/v,volume-opt={} -e KEY=sesame busybox sleep 1000",
        options.join(" --opt "),
        options.join(",volume-opt=")
    );
    fixture.shell(&create).ok();
    fixture.ctl("ops", "service scale -d shop_web=2").ok();
    // The kernel rejects the option, so the tasks have an error message.
    fixture.cluster.wait_task_error("m1", "shop_web", "tmpfs");
    let task = fixture.admin.get("/tasks").unwrap().body[0]["ID"].as_str().unwrap().to_owned();

    let task_path = format!("/tasks/{task}");
    for path in ["/services", "/services/shop_web", "/tasks", &task_path, "/volumes", "/system/df"]
    {
        // Request twice, because service lists are cached.
        for _ in 0..2 {
            let response = fixture.read_only.get_raw(path).unwrap();
            assert!(response.contains("redacted") && !response.contains(MARKER), "{response}");
            assert!(fixture.admin.get_raw(path).unwrap().contains(MARKER), "{path}");
        }
    }
    for line in ["service inspect shop_web", "volume inspect shop_v", &format!("inspect {task}")] {
        for client in ["viewer", "ops", "admin"] {
            let output = fixture.ctl(client, line).ok();
            assert_eq!(output.contains(MARKER), client == "admin", "{client}: {output}");
        }
    }
    let stored = fixture.admin.get("/services/shop_web").unwrap().body;
    assert!(stored["Spec"].to_string().contains(MARKER), "{stored}");
    assert!(stored["Spec"].to_string().contains("KEY=sesame"), "{stored}");
}

#[test]
#[ignore = "needs root"]
fn read_only_restriction_applies_to_forwarded_requests() {
    let cluster = Cluster::with_busybox(1, 1);
    let mount = "--mount type=bind,source=/var/run/docker.sock,target=/docker.sock";
    cluster.create_idle(
        "proxy",
        &format!("--constraint node.role==manager --docker-socket read-only {mount}"),
    );
    cluster.create_idle("web", "--constraint node.role==worker");
    cluster.wait_running("m1", "proxy", 1);
    cluster.wait_running("m1", "web", 1);
    let socket = format!("/proc/{}/root/docker.sock", cluster.wait_container("proxy", "m1").pid);
    let read_only = Docker::new(socket.as_ref());
    let task = read_only.get(r#"/tasks?filters={"service":["web"]}"#).unwrap().body;
    let id = task[0]["Status"]["ContainerStatus"]["ContainerID"].as_str().unwrap();
    let inspect = read_only.get(&format!("/containers/{id}/json")).unwrap().body;
    assert_eq!(inspect["State"]["Running"], true);
    assert_eq!(inspect["Path"], "");
}
