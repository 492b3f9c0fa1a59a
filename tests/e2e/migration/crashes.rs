//! A database under writes moves and returns while a daemon is killed at each step.

use std::collections::BTreeSet;

use support::eventually;

use super::database::Database;
use super::hosts::{Hosts, ImageStore, Side};

/// Steps that last long enough for `migrate status` to show them even on a busy machine.
const MIN_INTERRUPTED_STEPS: usize = 3;

#[test]
#[ignore = "needs root, docker, docker-engine, iptables, postgresql"]
fn of_the_leader_lose_no_row() {
    move_and_return(|hosts| {
        let leader = eventually("there is a leader", || hosts.cluster.leader("m1"));
        restart_swarmd(hosts, &leader);
    });
}

#[test]
#[ignore = "needs root, docker, docker-engine, iptables, postgresql"]
fn of_swarmd_on_the_node_of_the_volume_lose_no_row() {
    move_and_return(|hosts| restart_swarmd(hosts, "m2"));
}

#[test]
#[ignore = "needs root, docker, docker-engine, iptables, postgresql"]
fn of_the_docker_manager_lose_no_row() {
    move_and_return(|hosts| restart_dockerd(hosts, "m1"));
}

#[test]
#[ignore = "needs root, docker, docker-engine, iptables, postgresql"]
fn of_dockerd_on_the_node_of_the_volume_lose_no_row() {
    move_and_return(|hosts| restart_dockerd(hosts, "m2"));
}

fn restart_swarmd(hosts: &Hosts, host: &str) {
    hosts.cluster.lab().kill(host).unwrap();
    hosts.cluster.lab().start(host).unwrap();
}

fn restart_dockerd(hosts: &Hosts, host: &str) {
    hosts.kill_dockerd(host);
    hosts.start_dockerd(host);
}

fn move_and_return(crash: fn(&Hosts)) {
    let hosts = Hosts::start(ImageStore::Classic, &[]);
    // SwarmKit keeps a node down if its old session expires while it registers again. By default,
    // a session expires in about the time that a restart of dockerd takes.
    hosts.run("docker swarm update --dispatcher-heartbeat 1m").ok();

    let database = Database::deploy(&hosts);
    hosts.form_cluster("manager");

    for destination in [Side::Cluster, Side::Docker] {
        database.with_single_server(|| move_with_crashes(&hosts, destination, crash));
        database.check_rows(destination);
    }
}

/// Calls `crash` once in each step that `migrate status` shows.
fn move_with_crashes(hosts: &Hosts, destination: Side, crash: fn(&Hosts)) {
    // Docker's workers reconnect some time after the last crash, and a move to them is rejected until then.
    hosts.wait_on("m1", r#"test "$(docker node ls --format '{{.Status}}' | sort -u)" = Ready"#);
    hosts.migrate(&format!("{} --detach db", destination.subcommand())).ok();

    let mut interrupted = BTreeSet::new();
    loop {
        let status = hosts.wait_status("db", |status| !interrupted.contains(&status.state));
        assert!(status.error.is_empty() && status.changed_service.is_empty(), "{status:?}");
        if status.location == destination.location() {
            break;
        }

        eprintln!("crash while {}: {}: {}", status.location, status.state, status.progress);
        crash(hosts);
        interrupted.insert(status.state);
    }
    assert!(interrupted.len() >= MIN_INTERRUPTED_STEPS, "{interrupted:?}");
}
