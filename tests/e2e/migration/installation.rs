//! A migration from a laptop: the plan and the installation over SSH, next to a running Docker Swarm.

use support::{Outcome, SshHosts, busybox, eventually, find_tool, workspace};

use super::assert_contains;
use super::hosts::output_of;
use crate::provision::build_packages;

/// Lists the parts of Docker's state on a host that an installation must not change.
const DOCKER_STATE: &str = "stat -c %i /run/docker.sock; docker ps -q --no-trunc; \
     iptables-save | grep DOCKER | grep -v -e '^:' -e '^-A SWARMD'";

/// Starts `dockerd` and imports the BusyBox image. The removal of the lab stops it.
fn start_dockerd(hosts: &SshHosts, host: &str) {
    let dockerd = find_tool("docker-engine/usr/sbin/dockerd");
    let sbin = dockerd.parent().unwrap().display();
    let script = workspace().join("tests/e2e/migration/dockerd.sh");
    let dir = hosts.path(&format!("{host}-docker"));

    let start = format!(
        "cp '{cli}' /usr/local/bin/docker && mkdir '{dir}' &&
        cgroup=$(cut -d '\"' -f 2 /etc/swarmd/config.toml) &&
        PATH='{sbin}:{sbin}/../bin':$PATH setsid -f sh '{script}' '{dir}' \"${{cgroup#/}}-docker\" \
            false </dev/null >/dev/null 2>&1",
        cli = find_tool("docker").display(),
        dir = dir.display(),
        script = script.display(),
    );
    hosts.run_on_host(host, &start).ok();

    let load = format!("docker load -qi '{}'", busybox().display());
    eventually("dockerd serves requests", || output_of(on_docker(hosts, host, &load)));
}

fn on_docker(hosts: &SshHosts, host: &str, line: &str) -> Outcome {
    hosts.run_on_host(host, &format!("export DOCKER_HOST=unix:///run/docker.sock; {line}"))
}

#[test]
#[ignore = "needs root, docker, docker-engine, fish, iptables, ps, ssh, sshd, sudo"]
fn hosts_are_added_next_to_docker() {
    let hosts = SshHosts::new(2);
    build_packages(&hosts);
    for host in ["m1", "m2"] {
        // As on a real host, the default route tells its own address from those of Docker's bridges.
        hosts.run_on_host(host, "ip route add default dev eth0").ok();
        start_dockerd(&hosts, host);
    }

    let instructions = on_docker(&hosts, "m1", "docker swarm init --advertise-addr eth0").ok();
    let join = instructions.lines().find(|line| line.contains("swarm join --token")).unwrap();
    on_docker(&hosts, "m2", join).ok();

    let create = "timeout 60 docker service create -q --name app --no-resolve-image --stop-signal KILL \
                  --constraint node.hostname==m2 busybox sleep 10000";
    on_docker(&hosts, "m1", create).ok();
    assert_contains(&hosts.ctl("migrate plan --from ssh://root@m1").ok(), "1. app");

    let docker_state = || ["m1", "m2"].map(|host| on_docker(&hosts, host, DOCKER_STATE).ok());
    let before = docker_state();
    hosts.ctl("init --package swarm.tar root@m1").ok();
    hosts.ctl("node add --package release root@m2").ok();
    assert_eq!(docker_state(), before);

    hosts.ctl("migrate apply app").ok();
    assert_eq!(hosts.ctl("service ps --format {{.Node}} app").ok(), "m2");
}
