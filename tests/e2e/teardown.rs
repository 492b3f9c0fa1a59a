//! Removal of networks, secrets and services while their tasks are still stopping. Tasks keep their
//! resources until they exit, but the names can be reused immediately.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::{Cluster, Container, DEFAULT_TIMEOUT, eventually};

use crate::network::fetch_page;

/// Creates a service with a task that ignores SIGTERM, and returns its container.
fn start_ignoring_sigterm(cluster: &Cluster, name: &str, flags: &str) -> Container {
    let command = "busybox sh -c 'trap \"\" TERM; while :; do sleep 1; done'";
    let create = "swarmctl service create -d --stop-grace-period 5m";
    cluster.shell("m1", &format!("{create} --name {name} {flags} {command}")).ok();
    cluster.wait_running("m1", name, 1);
    cluster.service_containers(name).pop().expect("task should be running")
}

/// Kills a task that ignores SIGTERM.
fn kill_task(container: &Container) {
    kill(Pid::from_raw(container.pid.try_into().unwrap()), Signal::SIGKILL).unwrap();
}

/// Opens a connection from one container to another.
fn connect(from: &Container, to: &Container) -> (TcpStream, TcpStream) {
    let address = to.address();
    let listener = to.in_netns(|| TcpListener::bind((address.as_str(), 0))).unwrap();
    let target = listener.local_addr().unwrap();
    let outbound = from.in_netns(|| TcpStream::connect_timeout(&target, DEFAULT_TIMEOUT)).unwrap();
    let (inbound, _) = listener.accept().unwrap();
    for stream in [&outbound, &inbound] {
        stream.set_read_timeout(Some(DEFAULT_TIMEOUT)).unwrap();
    }
    (outbound, inbound)
}

fn assert_delivers(from: &mut TcpStream, to: &mut TcpStream) {
    from.write_all(b"still here").unwrap();
    let mut received = [0; 10];
    to.read_exact(&mut received).expect("connection should remain open");
    assert_eq!(&received, b"still here");
}

#[test]
#[ignore = "needs root"]
fn stopping_task_of_removed_service_keeps_connectivity() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_web("near", "--network net --constraint node.hostname==w1");
    cluster.create_web("far", "--network net --constraint node.hostname==m1");
    let stopping_task =
        start_ignoring_sigterm(&cluster, "leaver", "--network net --constraint node.hostname==w1");
    for service in ["near", "far"] {
        cluster.wait_running("m1", service, 1);
    }
    let far = cluster.wait_container("far", "m1");
    let (mut outbound, mut inbound) = connect(&stopping_task, &far);
    // The service name can be reused immediately.
    cluster.shell("m1", "swarmctl service rm leaver").ok();
    cluster.create_idle("leaver", "--network net --constraint node.hostname==m1");
    cluster.wait_running("m1", "leaver", 1);
    assert_delivers(&mut outbound, &mut inbound);
    assert_delivers(&mut inbound, &mut outbound);
    for name in ["near", "far"] {
        let address = stopping_task.resolve(name).unwrap().pop_first().unwrap();
        assert_eq!(
            fetch_page(&stopping_task, &address),
            Ok(cluster.service_containers(name)[0].run("hostname").ok())
        );
    }
    eventually("the name resolves only to the new service", || {
        let resolved = far.resolve("leaver")?;
        let expected = cluster.wait_container("leaver", "m1").resolve("leaver")?;
        if resolved == expected && resolved.len() == 1 {
            Ok(())
        } else {
            Err(format!("{resolved:?} {expected:?}"))
        }
    });
    // The node's self-checks must not report the stopping task as a problem.
    eventually("doctor finishes its checks", || {
        let outcome = cluster.ctl("m1", &["doctor", "--format", "json"]);
        if outcome.stdout.contains("check-failed") {
            return Err(outcome.stdout);
        }
        Ok(outcome.ok())
    });
    kill_task(&stopping_task);
    eventually("the old container is removed", || {
        match cluster.service_containers("leaver").len() {
            1 => Ok(()),
            count => Err(format!("{count} containers")),
        }
    });
}

#[test]
#[ignore = "needs root"]
fn network_can_be_recreated_while_tasks_are_stopping() {
    let cluster = Cluster::with_busybox(1, 1);
    let setup = || {
        cluster.shell("m1", "swarmctl network create net").ok();
        ["m1", "w1"].map(|node| {
            let flags = format!("--network net --constraint node.hostname=={node}");
            start_ignoring_sigterm(&cluster, &format!("on-{node}"), &flags)
        })
    };
    let old = setup();
    let (mut outbound, mut inbound) = connect(&old[0], &old[1]);
    cluster.shell("m1", "swarmctl service rm on-m1 on-w1 && swarmctl network rm net").ok();
    let list = "swarmctl network ls -f scope=swarm --format '{{.Name}}'";
    assert_eq!(cluster.shell("m1", list).ok(), "ingress");
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_web("web", "--network net --constraint node.hostname==w1");
    cluster.create_idle("client", "--network net --constraint node.hostname==m1");
    for service in ["web", "client"] {
        cluster.wait_running("m1", service, 1);
    }
    assert_delivers(&mut outbound, &mut inbound);
    drop(connect(&old[1], &old[0]));
    let client = cluster.wait_container("client", "m1");
    let web = client.resolve("web").unwrap().pop_first().unwrap();
    fetch_page(&client, &web).unwrap();
    assert!(client.resolve("on-w1").is_err(), "the old and new networks should be isolated");
    old.iter().for_each(kill_task);
    eventually("only the new containers remain", || match cluster.shim_pids().len() {
        2 => Ok(()),
        count => Err(format!("{count} containers")),
    });
}
