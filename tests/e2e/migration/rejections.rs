//! Stacks that cannot or must not move keep running on Docker.

use support::{cases, eventually};

use super::assert_contains;
use super::hosts::{Hosts, ImageStore, Side, output_of};

/// Size of the state directory of each `swarmd`.
const DISK_MIB: u32 = 1024;

#[test]
#[ignore = "needs root, docker, docker-engine, iptables"]
fn leave_the_stack_running_on_docker() {
    let hosts = Hosts::start(ImageStore::Classic, &["--disk-size", &DISK_MIB.to_string()]);
    hosts.run("mkdir gate").ok();
    hosts.deploy("gated", include_str!("stacks/gated.yaml"));
    hosts.form_cluster("worker");

    cases!(
        hosts,
        [
            only_admins_have_access,
            unsupported_option_is_a_blocker,
            lack_of_disk_space_is_a_blocker,
            ambiguous_volume_needs_a_choice,
            unmanaged_volume_with_the_same_name_is_a_blocker,
            data_in_a_volume_of_the_image_is_a_blocker,
            move_is_undone_if_tasks_are_not_ready,
            change_on_docker_stops_the_move,
            change_on_docker_is_reported_after_the_move,
            finish_needs_confirmation,
            undo_needs_a_way_back,
            undo_respects_the_constraints_on_docker,
            removed_placeholder_is_restored,
            node_that_is_down_is_a_blocker,
            locked_docker_manager_is_named,
        ]
    );
}

/// Creates a service without a stack on Docker, which counts as a stack with its name.
fn create_service(hosts: &Hosts, name: &str, flags: &str) {
    let create = format!(
        "timeout 60 docker service create -q --name {name} --no-resolve-image --stop-signal KILL \
         --update-monitor 1ms {flags} busybox sleep 10000"
    );
    hosts.run(&create).ok();
}

/// Checks that `plan` and `apply` fail with a blocker that mentions `expected`, and change nothing.
#[track_caller]
fn assert_blocked(hosts: &Hosts, service: &str, expected: &str) {
    let describe = format!(
        "docker service inspect --format '{{{{json .Spec}}}}' {service}
        docker service ps --format '{{{{.ID}}}} {{{{.DesiredState}}}}' {service}"
    );
    let before = hosts.run(&describe).ok();

    for subcommand in ["plan", "apply"] {
        let outcome = hosts.migrate(&format!("{subcommand} {service}"));
        assert_eq!(outcome.code, Some(1), "{outcome:#?}");

        let output = outcome.stdout + &outcome.stderr;
        let (_, blockers) = output.split_once("Cannot move:").expect(&output);
        assert_contains(blockers, expected);
        eprintln!("{output}");
    }

    assert_eq!(hosts.run(&describe).ok(), before);
    hosts.run(&format!("swarmctl service inspect {service}")).failure();
}

fn only_admins_have_access(hosts: &Hosts) {
    hosts.run("swarmctl cluster update --remote-api on").ok();

    for role in ["viewer", "operator"] {
        let scope = if role == "operator" { "--stack other" } else { "" };
        let create = format!(
            "swarmctl client create --role {role} {scope} {role}
            swarmctl context import {role} {role}.dockercontext"
        );
        hosts.run(&create).ok();

        let swarmctl = format!("env -u SWARM_HOST -u DOCKER_HOST SWARM_CONTEXT={role} swarmctl");
        hosts.wait_on("m1", &format!("{swarmctl} service ls"));
        for args in ["plan", "apply gated", "status", "undo gated", "finish --yes"] {
            assert_contains(&hosts.run(&format!("{swarmctl} migrate {args}")).failure(), "admin");
        }
    }
}

fn unsupported_option_is_a_blocker(hosts: &Hosts) {
    let option = "com.docker.network.endpoint.sysctls";
    let attachment = format!("name=tuned,driver-opt={option}=net.ipv4.conf.IFNAME.log_martians=1");
    hosts.run("docker network create -d overlay tuned").ok();
    create_service(hosts, "unsupported", &format!("--endpoint-mode dnsrr --network {attachment}"));
    assert_blocked(hosts, "unsupported", option);
    hosts.run("docker service rm unsupported").ok();
}

fn lack_of_disk_space_is_a_blocker(hosts: &Hosts) {
    create_service(hosts, "large", "--constraint node.hostname==m3 --mount src=large,dst=/data");
    let fill = format!("fallocate -l {}M /data/file", DISK_MIB + 1);
    hosts.exec(Side::Docker, "m3", "large", &fill).ok();

    assert_blocked(hosts, "large", "space");
    hosts.run("docker service rm large").ok();
}

fn ambiguous_volume_needs_a_choice(hosts: &Hosts) {
    for host in ["m2", "m3"] {
        let write =
            format!("docker run --rm --network none -v copies:/data busybox touch /data/{host}");
        hosts.run_on(host, &write).ok();
    }
    create_service(hosts, "ambiguous", "--replicas 0 --mount src=copies,dst=/data");
    assert_blocked(hosts, "ambiguous", "--volume");

    hosts.migrate("apply --volume copies=m3 ambiguous").ok();
    hosts.run("timeout 60 swarmctl service scale ambiguous=1").ok();
    assert_eq!(hosts.run("swarmctl exec ambiguous ls /data").ok(), "m3");
}

fn unmanaged_volume_with_the_same_name_is_a_blocker(hosts: &Hosts) {
    create_service(hosts, "taken", "--constraint node.hostname==m3 --mount src=taken,dst=/data");
    hosts.run_on("m3", "swarmctl volume create taken").ok();
    hosts.wait_on("m1", "swarmctl volume ls -q | grep -x taken");

    let remedy = "swarmctl volume rm --node m3 taken";
    assert_blocked(hosts, "taken", remedy);
    hosts.run(remedy).ok();
    eventually("the name is free", || output_of(hosts.migrate("plan taken")));
    hosts.run("docker service rm taken").ok();
}

/// The named volume is mounted at the parent of the image's `VOLUME`, so it does not get the data.
fn data_in_a_volume_of_the_image_is_a_blocker(hosts: &Hosts) {
    let create_image = "docker create --name base --network none busybox true
        docker commit --change 'VOLUME /db/data' base with-volume
        docker rm base";
    hosts.run_on("m3", create_image).ok();
    let create_service = "timeout 60 docker service create -q --name anonymous --no-resolve-image \
        --stop-signal KILL --update-monitor 1ms --constraint node.hostname==m3 \
        --mount src=parent,dst=/db with-volume sleep 10000";
    hosts.run(create_service).ok();

    let finding = "in the anonymous volume at /db/data will not move";
    let plan = hosts.migrate("plan anonymous").ok();
    assert!(!plan.contains(finding), "an empty volume should not be reported: {plan}");

    hosts.exec(Side::Docker, "m3", "anonymous", "echo row > /db/data/rows").ok();
    assert_blocked(hosts, "anonymous", &format!("4B {finding}"));
    let plan = hosts.migrate("plan --discard-anonymous-volumes anonymous anonymous").ok();
    assert_contains(&plan, finding);
    hosts.run("docker service rm anonymous").ok();
}

fn count_starts(hosts: &Hosts, side: Side) -> usize {
    hosts.exec(side, "m2", "gated_app", "cat /data/starts").ok().lines().count()
}

fn move_is_undone_if_tasks_are_not_ready(hosts: &Hosts) {
    let outcome = hosts.migrate("apply --timeout 15s gated");
    assert_eq!(outcome.code, Some(1), "{outcome:#?}");
    assert_contains(&outcome.stderr, "gated stays on Docker");

    assert_eq!(hosts.status("gated").unwrap().state, "undone");
    hosts.wait_running_on_docker("gated");
    // One of these lines was written in the cluster.
    assert_eq!(count_starts(hosts, Side::Docker), 3);
}

fn change_on_docker_stops_the_move(hosts: &Hosts) {
    hosts.migrate("apply --detach gated").ok();
    hosts.wait_status("gated", |status| status.state.starts_with("starting"));

    hosts.run("docker service update -d --no-resolve-image --env-add A=1 gated_app").ok();
    hosts.wait_status("gated", |status| status.changed_service == "gated_app");
    hosts.run("touch gate/open").ok();
    assert_contains(&hosts.migrate("apply gated").stderr, "--force");
    assert_eq!(hosts.status("gated").unwrap().state, "stopped");

    hosts.migrate("apply --force gated").ok();
    assert_eq!(hosts.status("gated").unwrap().state, "moved");
    assert_eq!(count_starts(hosts, Side::Cluster), 4);
}

/// A pipeline deploys the stack on Docker again, which starts a writer on the outdated volume.
fn change_on_docker_is_reported_after_the_move(hosts: &Hosts) {
    hosts.exec(Side::Cluster, "m2", "gated_app", "touch /data/current").ok();
    hosts.deploy("gated", include_str!("stacks/gated.yaml"));
    hosts.wait_status("gated", |status| status.changed_service == "gated_app");

    for args in ["undo gated", "finish --yes"] {
        let outcome = hosts.migrate(args);
        assert_eq!(outcome.code, Some(1), "{outcome:#?}");
        assert_contains(&outcome.stderr, "gated");
    }

    hosts.migrate("undo --force gated").ok();
    hosts.exec(Side::Docker, "m2", "gated_app", "test -e /data/current").ok();
}

fn finish_needs_confirmation(hosts: &Hosts) {
    assert_contains(&hosts.migrate("finish").stderr, "--yes");
    hosts.run("docker service inspect ambiguous").ok();

    hosts.migrate("finish --yes").ok();
    assert_eq!(hosts.run("docker service ls --format '{{.Name}}'").ok(), "gated_app");
    hosts.wait_running_on_docker("gated");
}

fn undo_needs_a_way_back(hosts: &Hosts) {
    hosts.run_on("m2", "docker run --rm --network none -v notes:/data busybox true").ok();
    hosts.run("echo value | docker secret create key -").ok();
    let flags = "--constraint node.hostname!=m1 --secret key --mount src=notes,dst=/data";
    create_service(hosts, "notes", &format!("--replicas 0 {flags}"));
    hosts.migrate("apply --volume notes=m2 notes").ok();

    // Docker has an unrelated volume on the node to which the data moves.
    hosts.run_on("m3", "docker volume create notes").ok();
    hosts.run("timeout 60 swarmctl service scale notes=1").ok();
    hosts.run("swarmctl exec notes touch /data/current").ok();
    hosts.run("timeout 120 swarmctl volume move notes m3").ok();
    assert_contains(&hosts.migrate("undo notes").failure(), "docker volume rm notes");
    assert_eq!(hosts.status("notes").unwrap().state, "moved");

    hosts.run_on("m3", "docker volume rm notes").ok();

    hosts
        .run(
            "swarmctl service create -d --name extra --replicas 0 --mount src=notes,dst=/d busybox",
        )
        .ok();
    assert_contains(&hosts.migrate("undo notes").failure(), "service extra");
    hosts.run("swarmctl service rm extra").ok();

    assert_contains(&hosts.migrate("undo notes").failure(), "'docker volume rm notes' on m2");
    assert_eq!(hosts.status("notes").unwrap().state, "moved");
    hosts.run_on("m2", "docker volume rm notes").ok();

    let outcome = hosts.migrate("undo notes");
    assert_contains(&outcome.stderr, "node.hostname==m3");
    outcome.ok();
    hosts.run("timeout 60 docker service scale notes=1").ok();
    hosts.exec(Side::Docker, "m3", "notes", "test -e /data/current").ok();

    let create = "swarmctl service create --detach --name notes --replicas 0 busybox";
    assert_contains(&hosts.run(create).failure(), "--abandon notes");
    hosts.migrate("finish --yes --abandon notes").ok();
    hosts.run(create).ok();
}

fn undo_respects_the_constraints_on_docker(hosts: &Hosts) {
    create_service(hosts, "fixed", "--constraint node.hostname==m2 --mount src=fixed,dst=/data");
    hosts
        .run_on("m2", "docker run -d --name backup --network none -v fixed:/d busybox sleep 10000")
        .ok();
    assert_blocked(hosts, "fixed", "standalone container backup");
    hosts.run_on("m2", "docker rm -f backup").ok();

    hosts.migrate("apply fixed").ok();
    hosts.run("timeout 60 swarmctl service update --constraint-rm node.hostname==m2 fixed").ok();
    hosts.run("timeout 120 swarmctl volume move fixed m3").ok();

    assert_contains(&hosts.migrate("undo fixed").failure(), "node.hostname==m2");
    assert_eq!(hosts.status("fixed").unwrap().state, "moved");
}

fn removed_placeholder_is_restored(hosts: &Hosts) {
    hosts
        .run("docker network create -d overlay shared && docker network create -d overlay own")
        .ok();
    create_service(hosts, "server", "--endpoint-mode dnsrr --network shared --network own");
    let flags = "--endpoint-mode dnsrr --network shared --constraint node.hostname==m1";
    create_service(hosts, "user", flags);
    hosts.migrate("apply server").ok();

    hosts.run("docker service rm server").ok();
    hosts.wait_on("m1", "docker network rm own");
    hosts.wait_status("server", |status| status.changed_service == "server");
    assert_contains(&hosts.migrate("finish --yes").failure(), "stack user is still on Docker");
    assert_contains(&hosts.migrate("undo --force server").failure(), "cannot return");

    hosts.migrate("apply --force server").ok();
    eventually("the name resolves on Docker", || {
        output_of(hosts.exec(Side::Docker, "m1", "user", "nslookup -type=a server."))
    });
}

fn node_that_is_down_is_a_blocker(hosts: &Hosts) {
    create_service(hosts, "pinned", "--constraint node.hostname==m3 --mount src=pinned,dst=/data");
    hosts.migrate("plan pinned").ok();

    hosts.cluster.lab().kill("m3").unwrap();
    assert_blocked(hosts, "pinned", "m3");
    hosts.cluster.lab().start("m3").unwrap();
    eventually("the node is back", || output_of(hosts.migrate("plan pinned")));

    hosts.kill_dockerd("m3");
    hosts.wait_on("m1", "docker node inspect --format '{{.Status.State}}' m3 | grep -x down");
    hosts.wait_on("m1", "docker service ps pinned | grep Pending");
    assert_blocked(hosts, "pinned", "m3");
}

fn locked_docker_manager_is_named(hosts: &Hosts) {
    hosts.run("docker swarm update --autolock").ok();
    hosts.kill_dockerd("m1");
    hosts.start_dockerd("m1");

    assert_contains(&hosts.migrate("plan").failure(), "run 'docker swarm unlock'");
}
