//! The daemon's container image, and `swarmctl lab up --driver docker`.

mod machine;

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::process::Command;

use support::{Outcome, binary, eventually};

use self::machine::Machine;

const UP: &str = "swarmctl lab up --driver docker --managers 3 --publish 18080:8080";
const PUBLISHED_PORT: u16 = 18080;

/// Each task answers with the name of its node.
const STACK: &str = r#"
services:
  web:
    image: busybox
    init: true
    hostname: "{{.Node.Hostname}}"
    command: sh -c "hostname > /tmp/index.html; exec httpd -f -h /tmp"
    ports: ["8080:80"]
    deploy:
      mode: global
      resources: {limits: {memory: 64M}}
"#;

#[test]
fn reports_missing_docker_and_flags_of_the_other_driver() {
    let home = tempfile::tempdir().unwrap();
    for (args, expected) in [
        ("up --driver docker", "command \"docker\" not found"),
        ("up --driver docker --topology cloud", "--topology requires --driver namespace"),
        ("up --driver docker -p 80 -p 80:81", "cannot publish both 80:80/tcp and 80:81/tcp"),
        ("up --publish 80", "--publish requires --driver docker"),
        ("down", "not found"),
    ] {
        let mut command = Command::new(binary("swarmctl"));
        command.arg("lab").args(args.split(' ')).env_clear();
        command.envs(["HOME", "PATH", "SWARM_LAB_ROOT"].map(|name| (name, home.path())));

        let error = Outcome::run(&mut command).failure();
        assert!(error.contains(expected), "{args}: {error}");
    }
    assert_eq!(std::fs::read_dir(home.path()).unwrap().count(), 0);
}

#[test]
#[ignore = "needs root, docker, docker-engine, iptables"]
fn user_without_root_runs_a_cluster_in_docker() {
    let machine = Machine::start();
    let empty = machine.inventory();

    assert_contains(&machine.run(UP).failure(), "is not available: load a release's");
    machine.run("release/install.sh --format image").ok();
    rejects_unusable_engine_and_image(&machine);
    rejects_names_and_ports_in_use(&machine);
    assert_eq!(machine.inventory(), empty);

    machine.run(UP).ok();
    publishes_only_on_loopback(&machine);
    serves_a_stack(&machine);
    tasks_outlive_their_daemon(&machine);
    cluster_survives_a_restart_of_its_hosts(&machine);
    rejects_conflicting_commands(&machine);

    // The lab stays on its engine when the user selects another.
    machine.run("DOCKER_HOST=unix:///nonexistent swarmctl lab down").ok();
    assert_eq!(machine.inventory(), empty);
    assert_contains(&machine.run("swarmctl lab down").failure(), "not found");

    removes_a_lab_without_its_record(&machine);
    image_runs_without_a_lab(&machine);
    assert_eq!(machine.inventory(), empty);
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected {expected:?}: {text}");
}

/// Runs a script in which `swarmctl` connects to `node`.
fn on(machine: &Machine, node: &str, script: &str) -> Outcome {
    machine.run(&format!("eval \"$(swarmctl lab env {node})\"\n{script}"))
}

fn wait_for_answers_of_all_nodes() {
    let mut nodes = BTreeSet::new();
    eventually("the tasks of all nodes answer", || {
        nodes.insert(support::get("127.0.0.1", PUBLISHED_PORT)?.trim().to_owned());
        if nodes.iter().eq(["m1", "m2", "m3"]) { Ok(()) } else { Err(format!("{nodes:?}")) }
    });
}

fn rejects_unusable_engine_and_image(machine: &Machine) {
    assert_contains(&machine.run_without_group(UP).failure(), "permission denied");

    let stopped = format!("DOCKER_HOST=unix:///nonexistent {UP}");
    assert_contains(&machine.run(&stopped).failure(), "failed to connect to Docker");

    let other_image = format!("docker load --input busybox.tar; {UP} --image busybox");
    assert_contains(&machine.run(&other_image).failure(), "expected an image of swarmd");
}

fn rejects_names_and_ports_in_use(machine: &Machine) {
    machine.run("docker create --name swarm-lab-lab-m2 busybox").ok();
    assert_contains(&machine.run(UP).failure(), "already has the container swarm-lab-lab-m2");
    machine.run("docker rm swarm-lab-lab-m2").ok();

    let _listener = TcpListener::bind(("127.0.0.1", PUBLISHED_PORT)).expect("port should be free");
    assert_contains(&machine.run(UP).failure(), "port 18080 of 127.0.0.1 is in use");

    // The user cannot probe a privileged port, so this fails after everything has been created.
    let _listener = TcpListener::bind("127.0.0.1:81").expect("port should be free");
    let outcome = machine.run("swarmctl lab up --driver docker --workers 1 --publish 81");
    assert_eq!(outcome.code, Some(1), "{outcome:#?}");
    assert_contains(&outcome.stderr, "removed lab lab");
    assert_contains(&outcome.stderr, "address already in use");
}

fn publishes_only_on_loopback(machine: &Machine) {
    let ports = machine.run("for host in m1 m2 m3; do docker port swarm-lab-lab-$host; done").ok();
    assert_eq!(ports.lines().count(), 4, "{ports}");
    assert!(ports.lines().all(|line| line.contains("-> 127.0.0.1:")), "{ports}");
}

fn serves_a_stack(machine: &Machine) {
    let deploy = format!(
        "cat > compose.yaml <<'END'{STACK}END
        swarmctl image load --input busybox.tar
        timeout 120 swarmctl stack deploy --compose-file compose.yaml shop"
    );
    on(machine, "m1", &deploy).ok();
    wait_for_answers_of_all_nodes();

    // Only Docker's resolver knows the name of a host, so the task's query has left the cluster.
    let request = "swarmctl run --rm busybox wget -q -O - http://m3:8080/";
    assert!(on(machine, "m2", request).ok().starts_with('m'));

    let docker = "DOCKER_HOST=$SWARM_HOST DOCKER_CERT_PATH=$SWARM_CERT_PATH DOCKER_TLS_VERIFY=1 \
        docker service ls --format '{{.Name}} {{.Replicas}}'";
    assert_eq!(on(machine, "m3", docker).ok(), "shop_web 3/3");

    let exec = machine.run("echo input | swarmctl lab exec m2 -- sh -c 'uname -n; cat; exit 7'");
    assert_eq!((exec.code, exec.stdout.as_str()), (Some(7), "m2\ninput\n"), "{exec:#?}");
}

fn tasks_outlive_their_daemon(machine: &Machine) {
    let containers = "swarmctl lab exec m1 -- swarmctl ps --quiet";
    let before = machine.run(containers).ok();
    let log = machine.run("swarmctl lab logs m1").ok();
    assert!(!before.is_empty() && !log.is_empty());

    machine.run("swarmctl lab kill m1").ok();
    let states = machine.run("swarmctl lab ls --format '{{.Node}} {{.State}}'").ok();
    assert!(states.starts_with("m1 stopped\nm2 running"), "{states}");
    eventually("the port of m1 answers", || support::get("127.0.0.1", PUBLISHED_PORT));

    machine.run("swarmctl lab start m1; swarmctl lab stop m2; swarmctl lab start m2").ok();
    assert_eq!(machine.run(containers).ok(), before);
    assert!(machine.run("swarmctl lab logs m1").ok().len() > log.len());
    wait_for_answers_of_all_nodes();
}

fn cluster_survives_a_restart_of_its_hosts(machine: &Machine) {
    machine.run("docker kill $(docker ps --quiet --filter label=swarm.lab=lab)").ok();
    assert_contains(&machine.run("swarmctl lab env m1").failure(), "is down");

    // This host starts first and without a quorum, but must keep its address.
    machine.run("swarmctl lab start m3").ok();
    machine.run(UP).ok();

    let nodes = on(machine, "m3", "swarmctl node ls --format '{{.Hostname}} {{.Status}}'").ok();
    assert_eq!(nodes, "m1 Ready\nm2 Ready\nm3 Ready");
    wait_for_answers_of_all_nodes();
}

fn rejects_conflicting_commands(machine: &Machine) {
    for (script, expected) in [
        ("swarmctl lab cut m1", "--driver namespace"),
        ("swarmctl lab fault delay m1 40", "--driver namespace"),
        ("swarmctl lab kill w1", "available hosts: m1, m2, m3"),
        ("swarmctl lab up --workers 1", "already exists with other options"),
        ("swarmctl lab up --driver namespace", "already exists with the docker driver"),
        ("HOME=$PWD/other swarmctl lab up --driver docker", "already has the network"),
    ] {
        assert_contains(&machine.run(script).failure(), expected);
    }
    assert_eq!(on(machine, "m1", "swarmctl node ls --quiet").ok().lines().count(), 3);
}

fn removes_a_lab_without_its_record(machine: &Machine) {
    machine.run("swarmctl lab up --driver docker --name lost --workers 1").ok();
    machine.run("export SWARM_LAB=lost; eval \"$(swarmctl lab env w1)\"; swarmctl ps").ok();

    // Docker keeps the volume of this container.
    machine.run("docker rm --force swarm-lab-lost-w1; rm -r .local/state/swarm-lab").ok();
    machine.run("swarmctl lab down --driver docker --name lost").ok();
}

fn image_runs_without_a_lab(machine: &Machine) {
    let image = machine.run("docker images swarmd --format '{{.Repository}}:{{.Tag}}'").ok();
    for (options, expected) in [("", "requires --privileged"), ("--privileged", "--tmpfs /run")] {
        let outcome = machine.run(&format!("docker run --rm {options} {image}"));
        assert_contains(&outcome.failure(), expected);
    }

    let options = "--detach --name node --privileged --cgroupns private --tmpfs /run:exec";
    machine.run(&format!("docker run {options} {image}")).ok();
    eventually("the daemon responds", || {
        let outcome = machine.run("docker exec node swarmctl info");
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });

    let script = "docker exec --interactive node swarmctl image load < busybox.tar
        docker exec node swarmctl run --detach --init busybox sleep 1000
        docker exec node git --version
        docker stop --timeout 60 node";
    machine.run(script).ok();
    assert_eq!(machine.run("docker inspect --format '{{.State.ExitCode}}' node").ok(), "0");
    assert_contains(&machine.run("docker logs node 2>&1").ok(), "stopping all containers");
    machine.run("docker rm --volumes node").ok();
}
