//! Stack deployment from Compose files: create, update, validation and removal.

use std::path::PathBuf;

use support::docker::DockerCli;
use support::{Cluster, Outcome, eventually};
use tempfile::TempDir;

/// A two-service stack that uses every kind of Compose object.
const SHOP_STACK: &str = r#"
services:
  web:
    image: busybox
    command: ["sh", "-c", "mkdir -p /w; hostname >/w/index.html; exec httpd -f -p 80 -h /w"]
    stop_signal: SIGKILL
    environment:
      GREETING: ${GREETING:-hello}
    ports: ["8090:80"]
    networks: [front]
    configs:
      - source: settings
        target: /etc/settings
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1/"]
      interval: 200ms
    deploy:
      replicas: 2
      update_config: {order: start-first, monitor: 10ms}
      resources:
        limits: {memory: 32M}
  store:
    image: busybox
    command: ["sleep", "1000"]
    stop_signal: SIGKILL
    networks:
      front:
        aliases: [db]
    secrets: [token]
    volumes: ["data:/data"]
    deploy:
      update_config: {monitor: 10ms}
      placement:
        constraints: ["node.role == manager"]
networks:
  front: {}
volumes:
  data: {}
configs:
  settings: {file: ./settings}
secrets:
  token: {file: ./token}
"#;

/// Temporary directory with the stack's files.
struct StackDir(TempDir);

impl StackDir {
    fn new() -> Self {
        let files = Self(TempDir::new().expect("failed to create temp directory"));
        files.write("settings", "colour=blue\n");
        files.write("token", "open-sesame");
        files.write("compose.yaml", SHOP_STACK);
        files
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::write(&path, text).expect("failed to write file");
        path
    }

    /// Runs `stack deploy -c compose.yaml FLAGS shop` in this directory.
    fn deploy(&self, cluster: &Cluster, flags: &str) -> Outcome {
        let line = format!("swarmctl stack deploy -c compose.yaml {flags} shop");
        Outcome::run(cluster.shell_command("m1", &line).current_dir(self.0.path()))
    }
}

/// Returns the names of the service's tasks that have a container.
fn task_names(cluster: &Cluster, service: &str) -> Vec<String> {
    cluster.service_containers(service).into_iter().map(|container| container.task).collect()
}

#[test]
#[ignore = "needs root"]
fn deploy_matches_file_and_rm_keeps_the_data_until_a_purge() {
    let cluster = Cluster::with_busybox(1, 1);
    let output = StackDir::new().deploy(&cluster, "").ok();
    for object in ["network shop_front", "secret shop_token", "service shop_web"] {
        assert!(output.contains(&format!("Creating {object}")), "{output}");
    }
    assert_eq!(
        cluster.running_tasks("m1", "shop_web").len(),
        2,
        "deploy should wait for convergence"
    );
    let store = cluster.wait_container("shop_store", "m1");
    assert_eq!(store.run("cat /run/secrets/token; ls -d /data").ok(), "open-sesame/data");
    let web = &cluster.service_containers("shop_web")[0];
    assert_eq!(web.run("cat /etc/settings").ok(), "colour=blue");
    assert!(web.run("tr '\\0' '\\n' </proc/1/environ").ok().contains("GREETING=hello"));
    for (from, name) in [(&store, "web"), (web, "store"), (web, "db"), (web, "shop_store")] {
        assert_eq!(from.resolve(name).map(|addresses| addresses.len()), Ok(1), "{name}");
    }
    eventually("the published port responds", || support::get(&cluster.address("w1"), 8090));
    let output = cluster.shell("m1", "swarmctl stack ls --format '{{.Name}} {{.Services}}'").ok();
    assert_eq!(output, "shop 2");
    let services = "swarmctl stack services --format '{{.Name}} {{.Replicas}} {{.Ports}}' shop";
    let services = cluster.shell("m1", services).ok();
    assert_eq!(services, "shop_store 1/1 \nshop_web 2/2 *:8090->80/tcp");
    let output = cluster.shell("m1", "swarmctl stack ps --format '{{.Name}}' shop").ok();
    assert_eq!(output, "shop_store.1\nshop_web.1\nshop_web.2");
    let removal = cluster.shell("m1", "swarmctl stack rm shop");
    for kept in ["Keeping volume shop_data", "Keeping secret shop_token"] {
        assert!(removal.stderr.contains(kept), "{removal:?}");
    }
    removal.ok();
    for list in ["stack ls", "service ls"] {
        let line = format!("swarmctl {list} --format x");
        assert_eq!(cluster.shell("m1", &line).ok(), "", "{list}");
    }
    assert_eq!(
        cluster.shell("m1", "swarmctl network ls -f scope=swarm --format '{{.Name}}'").ok(),
        "ingress"
    );
    assert_eq!(cluster.shim_pids(), [0; 0], "rm should wait for containers to stop");
    assert_eq!(cluster.shell("m1", "swarmctl volume ls -q").ok(), "shop_data");
    let removed = "swarmctl stack ls --all --format '{{.Name}} {{.Result}}'";
    assert_eq!(cluster.shell("m1", removed).ok(), "shop removed");

    StackDir::new().deploy(&cluster, "").ok();
    let purge = cluster.shell("m1", "swarmctl stack rm --purge shop").ok();
    assert!(purge.contains("Removing volume shop_data"), "{purge}");
    for list in ["stack ls --all", "secret ls", "config ls"] {
        let line = format!("swarmctl {list} --format x");
        assert_eq!(cluster.shell("m1", &line).ok(), "", "{list}");
    }
    let outcome = cluster.shell("m1", "swarmctl stack rm shop");
    assert!(outcome.stderr.contains("Nothing found in stack: shop"), "{outcome:?}");
}

#[test]
#[ignore = "needs root"]
fn redeploy_updates_only_changed_services() {
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    files.deploy(&cluster, "-q").ok();
    let (web, store) = (task_names(&cluster, "shop_web"), task_names(&cluster, "shop_store"));
    let output = files.deploy(&cluster, "-q").ok();
    assert!(output.contains("Service shop_web is unchanged"), "{output}");
    assert_eq!(
        (task_names(&cluster, "shop_web"), task_names(&cluster, "shop_store")),
        (web, store.clone())
    );
    let mut command = cluster.shell_command("m1", "swarmctl stack deploy -q -c compose.yaml shop");
    Outcome::run(command.current_dir(files.0.path()).env("GREETING", "good day")).ok();
    eventually("all tasks have the new environment", || {
        cluster.service_containers("shop_web").iter().try_for_each(|container| {
            let environment = container.run("tr '\\0' '\\n' </proc/1/environ").stdout;
            let is_updated = environment.contains("GREETING=good day");
            if is_updated { Ok(()) } else { Err(format!("{container:?}: {environment}")) }
        })
    });
    assert_eq!(
        task_names(&cluster, "shop_store"),
        store,
        "an unchanged service should keep its tasks"
    );
}

#[test]
#[ignore = "needs root, docker"]
fn history_and_rollback_work_together_with_docker_cli() {
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    let ctl = |line: &str| cluster.shell("m1", &format!("swarmctl stack {line} shop"));
    let docker = |line: &str| {
        let mut command = DockerCli::for_node(&cluster, "m1").shell_command(line);
        Outcome::run(command.current_dir(files.0.path())).ok()
    };
    let write = |mode: &str, network: &str| {
        let service = format!(
            "{{image: busybox, command: sleep 1000, stop_signal: KILL, secrets: [token], \
             environment: [MODE={mode}], deploy: {{update_config: {{monitor: 10ms}}}}}}"
        );
        let rest =
            format!("secrets: {{token: {{file: ./token}}}}\nnetworks: {{default: {network}}}");
        files.write(
            "compose.yaml",
            &format!("version: '3.9'\nservices: {{web: {service}}}\n{rest}"),
        );
    };
    write("old", "{}");
    docker("docker stack deploy -c compose.yaml shop");
    assert_eq!(cluster.shell("m1", "swarmctl stack ls -q").ok(), "shop");

    write("new", "{internal: true}");
    let error = files.deploy(&cluster, "").failure();
    assert!(error.contains("networks.default") && error.contains("change internal"), "{error}");
    write("new", "{}");
    files.write("token", "rotated");
    let plan = files.deploy(&cluster, "--dry-run").ok();
    assert!(plan.contains("+ secret shop_token-2\n~ service shop_web\n"), "{plan}");
    assert!(plan.contains("env.MODE: old -> new") && !plan.contains("rotated"), "{plan}");
    files.deploy(&cluster, "-q").ok();
    assert!(ctl("diff").ok().contains("env.MODE: old -> new"));
    ctl("rollback -q").ok();
    let web = cluster.wait_container("shop_web", "m1");
    assert_eq!(web.run("cat /run/secrets/token").ok(), "open-sesame");
    let history = ctl("history --format '{{.Revision}} {{.Action}}/{{.Author}}'").ok();
    assert_eq!(history, "3 rollback to 1/root@m1\n2 deploy/root@m1\n1 adopt/");

    write("docker", "{}");
    files.write("token", "open-sesame");
    docker("docker stack deploy -c compose.yaml shop");
    assert_eq!(ctl("inspect --format '{{.Revision}} {{.Modified}}'").ok(), "3 true");
    docker("docker stack rm shop");
    assert!(ctl("history").failure().contains("stack shop not found"));
    assert_eq!(cluster.shell("m1", "swarmctl stack ls -q").ok(), "");
}

#[test]
#[ignore = "needs root"]
fn removes_obsolete_services_only_with_prune() {
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    let service_a = "services:\n  a: {image: busybox, command: sleep 1000, stop_signal: KILL}\n";
    let service_b = "  b: {image: busybox, command: sleep 1000, stop_signal: KILL}\n";
    files.write("compose.yaml", &format!("{service_a}{service_b}"));
    files.deploy(&cluster, "-d").ok();
    cluster.wait_running("m1", "shop_b", 1);
    files.write("compose.yaml", service_a);
    files.deploy(&cluster, "-d").ok();
    let names = "swarmctl service ls --format '{{.Name}}'";
    assert_eq!(cluster.shell("m1", names).ok(), "shop_a\nshop_b");
    let output = files.deploy(&cluster, "-d --prune").ok();
    assert!(output.contains("Removing service shop_b"), "{output}");
    assert_eq!(cluster.shell("m1", names).ok(), "shop_a");
    eventually("the container is removed", || {
        let remaining = task_names(&cluster, "shop_b");
        if remaining.is_empty() { Ok(()) } else { Err(format!("{remaining:?}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn invalid_file_is_rejected_atomically_with_location() {
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    let cases = [
        ("    colour: blue\n", "compose.yaml:5:5: services.web.colour"),
        ("    storage_opt: {size: 1g}\n", "compose.yaml:5:5: services.web.storage_opt"),
        ("    ports: [\"80:x\"]\n", "compose.yaml:5:"),
        ("    networks: [nowhere]\n", "nowhere"),
        ("    secrets: [nothing]\n", "nothing"),
        ("    environment: {A: \"${MUST:?say what it must be}\"}\n", "say what it must be"),
        ("    environment: {A: \"${MUST\"}\n", "compose.yaml:5:"),
        ("    deploy: {placement: {constraints: [\"node.role\"]}}\n", "node.role"),
        // These errors are detected by the managers.
        ("    deploy: {mode: replicated-job, x-schedule: \"61 * * * *\"}\n", "61 * * * *"),
        ("    deploy: {resources: {limits: {memory: 1m}}}\n", "at least 4MiB"),
    ];
    let head = "services:\n  ok: {image: busybox}\n  web:\n    image: busybox\n";
    for (line, expected) in cases {
        files.write("compose.yaml", &format!("{head}{line}networks: {{net: {{}}}}\n"));
        let error = files.deploy(&cluster, "").failure();
        assert!(error.contains(expected), "{line}: {error}");
    }
    let external = "networks: {net: {external: true}}\nsecrets: {key: {external: true}}\n";
    files.write(
        "compose.yaml",
        &format!("{head}    networks: [net]\n    secrets: [key]\n{external}"),
    );
    let outcome = files.deploy(&cluster, "");
    assert_eq!(outcome.code, Some(1), "{outcome:?}");
    assert!(outcome.stderr.contains("network \"net\" is declared as external"), "{outcome:?}");
    assert!(outcome.stderr.contains("secret \"key\" is declared as external"), "{outcome:?}");
    for list in ["service ls", "secret ls", "config ls"] {
        let line = format!("swarmctl {list} --format x");
        assert_eq!(cluster.shell("m1", &line).ok(), "", "no objects should be created: {list}");
    }
    assert_eq!(
        cluster.shell("m1", "swarmctl network ls -f scope=swarm --format '{{.Name}}'").ok(),
        "ingress"
    );
}

#[test]
#[ignore = "needs root"]
fn single_deploy_swaps_ports_and_updates_configs() {
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    let deploy = |blue: &str, green: &str, page: &str| {
        let serve = "command: [httpd, -f, -h, /w], stop_signal: KILL, configs: [{source: page, \
                     target: /w/index.html}]";
        let service = |name: &str, ports: &str| {
            format!("  {name}: {{image: busybox, {serve}, ports: [{ports}]}}\n")
        };
        files.write("page", page);
        files.write(
            "compose.yaml",
            &format!(
                "services:\n{}{}configs: {{page: {{file: ./page}}}}\n",
                service("blue", blue),
                service("green", green)
            ),
        );
        files.deploy(&cluster, "-q").ok()
    };
    deploy("'8311:80'", "'8312:80'", "one");
    deploy("'8312:80'", "'8311:80'", "one");
    let ports = "swarmctl stack services --format '{{.Name}} {{.Ports}}' shop";
    let swapped = "shop_blue *:8312->80/tcp\nshop_green *:8311->80/tcp";
    assert_eq!(cluster.shell("m1", ports).ok(), swapped);
    deploy("", "'8312:80'", "two");
    assert_eq!(cluster.shell("m1", ports).ok(), "shop_blue \nshop_green *:8312->80/tcp");
    eventually("the new content is served", || match support::get(&cluster.address("m1"), 8312)? {
        page if page.contains("two") => Ok(()),
        page => Err(page),
    });
}

#[test]
#[ignore = "needs root"]
fn prunes_config_versions_beyond_rollback_history() {
    /// Number of previous versions retained per service.
    const HISTORY_LIMIT: usize = 10;
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    let service = "{image: busybox, command: sleep 1000, stop_signal: KILL, configs: [page]}";
    let page = "configs: {page: {file: ./page}}";
    files.write("compose.yaml", &format!("services:\n  web: {service}\n{page}\n"));
    for version in 1..=HISTORY_LIMIT + 3 {
        files.write("page", &format!("{version}"));
        files.deploy(&cluster, "-d").ok();
    }
    eventually("the oldest versions are removed after their tasks", || {
        files.deploy(&cluster, "-d").ok();
        let names = cluster.shell("m1", "swarmctl config ls --format '{{.Name}}'").ok();
        // The target of a rollback stays too, even if it has left the history.
        if names.lines().count() <= HISTORY_LIMIT + 2 { Ok(()) } else { Err(names) }
    });
    cluster.shell("m1", "swarmctl service rollback --detach --to 3 shop_web").ok();
    eventually("the oldest retained version is restored", || {
        let containers = cluster.service_containers("shop_web");
        let contents = containers.iter().map(|c| c.run("cat /page").stdout);
        let contents: Vec<String> = contents.collect();
        if contents == ["3"] { Ok(()) } else { Err(format!("{contents:?}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn paused_deployment_suggests_a_rollback_of_the_whole_stack() {
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    let write_file = |command: &str| {
        let service = format!("{{image: busybox, command: '{command}', stop_signal: KILL}}");
        files.write("compose.yaml", &format!("services:\n  web: {service}\n"));
    };

    write_file("sleep 1000");
    files.deploy(&cluster, "--quiet").ok();

    write_file("false");
    let failed = files.deploy(&cluster, "--quiet");
    assert!(failed.stderr.contains("run 'swarmctl stack rollback shop'"), "{failed:?}");

    cluster.shell("m1", "swarmctl stack rollback --quiet shop").ok();
}

#[test]
#[ignore = "needs root"]
fn unset_variable_warns_and_expands_to_empty() {
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    let file = "services:\n  a:\n    image: busybox\n    command: sleep 1000\n    \
                stop_signal: KILL\n    environment: {A: \"<$NO_SUCH_VARIABLE>\"}\n";
    files.write("compose.yaml", file);
    let deployed = files.deploy(&cluster, "-d");
    assert_eq!(deployed.code, Some(0), "{deployed:?}");
    assert!(deployed.stderr.contains("NO_SUCH_VARIABLE"), "{deployed:?}");
    cluster.wait_running("m1", "shop_a", 1);
    let container = cluster.wait_container("shop_a", "m1");
    let environment = container.run("tr '\\0' '\\n' </proc/1/environ").ok();
    assert!(environment.lines().any(|line| line == "A=<>"), "{environment}");
}

#[test]
#[ignore = "needs root"]
fn deploy_reports_why_stack_did_not_converge() {
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    let file = "services:\n  a:\n    image: busybox\n    command: sleep 1000\n    deploy: \
                {placement: {constraints: [\"node.labels.x == y\"]}}\n";
    files.write("compose.yaml", file);
    let failed = files.deploy(&cluster, "--timeout 2s");
    assert_eq!(failed.code, Some(1), "{failed:?}");
    let expected = "shop_a: 0 out of 1 tasks running: no suitable node (scheduling constraints \
               not satisfied on 1 node)";
    assert!(failed.stderr.contains(expected), "{failed:?}");
    let crash = "services:\n  a:\n    image: busybox\n    command: sh -c 'exit 9'\n    deploy: \
                 {restart_policy: {delay: 500ms}}\n";
    files.write("compose.yaml", crash);
    let failed = files.deploy(&cluster, "");
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.stderr.contains("non-zero exit (9)"), "{failed:?}");
}

#[test]
#[ignore = "needs root"]
fn deploys_compose_extensions() {
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    files.write(
        "compose.yaml",
        r#"
services:
  nightly:
    image: busybox
    command: ["true"]
    deploy: {x-schedule: {cron: "30 2 * * *", timezone: Europe/Berlin}}
  busy:
    image: busybox
    command: [sleep, "1000"]
    stop_signal: SIGKILL
    deploy: {x-autoscale: {min: 2, max: 4, cpu: 70%}}
  single:
    image: busybox
    command: [sleep, "1000"]
    stop_signal: SIGKILL
    deploy: {x-singleton: true, x-priority: 3}
"#,
    );
    files.deploy(&cluster, "-q").ok();
    cluster.wait_running("m1", "shop_busy", 2);
    let inspect = |service| {
        cluster.shell("m1", &format!("swarmctl service inspect --pretty shop_{service}")).ok()
    };
    let nightly = inspect("nightly");
    assert!(nightly.contains("30 2 * * * Europe/Berlin"), "{nightly}");
    assert!(
        cluster.service_containers("shop_nightly").is_empty(),
        "the job should not run before its scheduled time"
    );
    // A redeploy must not reset the replica count of an autoscaled service.
    cluster.shell("m1", "swarmctl service scale -d shop_busy=3").ok();
    cluster.wait_running("m1", "shop_busy", 3);
    files.deploy(&cluster, "-q").ok();
    assert_eq!(cluster.running_tasks("m1", "shop_busy").len(), 3);
    cluster.wait_running("m1", "shop_single", 1);
    files.write("compose.yaml", "services: {a: {image: busybox, deploy: {x-schedule: never}}}");
    let error = files.deploy(&cluster, "-q").failure();
    assert!(error.contains("invalid schedule \"never\""), "{error}");
}

#[test]
#[ignore = "needs root"]
fn deploys_configs_larger_than_one_request() {
    let cluster = Cluster::with_busybox(1, 0);
    let files = StackDir::new();
    let names: Vec<String> = (0..10).map(|index| format!("c{index}")).collect();
    let mut compose = format!(
        "services:\n  web: {{image: busybox, command: sleep 1000, stop_signal: SIGKILL, \
         configs: [{}]}}\nconfigs:\n",
        names.join(", ")
    );
    for name in &names {
        files.write(name, &name.repeat(450_000));
        compose += &format!("  {name}: {{file: ./{name}}}\n");
    }
    files.write("compose.yaml", &compose);
    assert!(files.deploy(&cluster, "--dry-run").ok().contains("shop_c9"));
    assert_eq!(cluster.shell("m1", "swarmctl config ls -q").ok(), "");
    files.deploy(&cluster, "--detach").ok();
    let web = cluster.wait_container("shop_web", "m1");
    assert_eq!(web.run("head -c 4 /c9; cat /c? | wc -c").ok(), "c9c99000000");
}
