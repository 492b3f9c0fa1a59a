//! Workers that accept no connections, and joins that fail halfway.

use std::time::Duration;

use support::{Cluster, eventually, eventually_within, get};

use crate::network::fetch_page;

/// Both workers have the same private address, behind different routers.
#[test]
#[ignore = "needs root"]
fn workers_behind_nat_can_be_managed_and_exchange_volumes() {
    let cluster = Cluster::with_network(2, 2, &["--topology", "same-range"]);
    let run = |line: &str| cluster.shell("m2", line).ok();
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().display();

    let error = cluster.ctl("m2", &["node", "promote", "w1"]).failure();
    assert!(
        error.contains("cannot promote node w1") && error.contains("--advertise-addr"),
        "{error}"
    );

    run("swarmctl node update --availability pause m1");
    run("swarmctl node update --availability pause m2");
    run("swarmctl service create -q --name db --mount src=data,dst=/data --stop-signal KILL \
         -p 8080:80 busybox sh -c 'echo started; exec httpd -f -h /data'");
    let source = cluster.task_hosts("m1", "db").remove(0);
    let destination = if source == "w1" { "w2" } else { "w1" };

    run(&format!("head -c 4000000 /dev/urandom > {dir}/in && swarmctl cp {dir}/in db.1:/data/f"));
    assert!(run("swarmctl container logs db.1").ends_with("| started"));
    assert!(run("swarmctl stats --no-stream db.1").contains("db.1"));

    run(&format!("swarmctl volume move data {destination}"));
    eventually("the task runs on the destination", || match cluster.task_hosts("m1", "db") {
        hosts if hosts == [destination] => Ok(()),
        hosts => Err(format!("{hosts:?}")),
    });
    run(&format!("swarmctl exec db cat /data/f | cmp - {dir}/in"));

    // `doctor` on a worker asks the other worker, at what is also its own address.
    eventually("doctor finds no problem", || {
        let report = cluster.ctl("w1", &["doctor"]);
        if report.stdout.matches(": healthy").count() == 4 { Ok(()) } else { Err(report.stdout) }
    });
    let bundle = run(&format!("swarmctl support-bundle -o {dir}/all.tar.gz"));
    assert!(bundle.contains("4 of 4 nodes"), "{bundle}");
}

#[test]
#[ignore = "needs root"]
fn failed_join_leaves_no_node_and_does_not_consume_its_token() {
    let cluster = Cluster::unjoined(2);
    cluster.ctl("m1", &["init"]).ok();
    let token = cluster.ctl("m1", &["cluster", "join-token", "-q", "--single-use", "worker"]).ok();
    let join = ["join", "--token", &token, &cluster.address("m1")];

    // The node receives its certificate, and then cannot store it.
    let state = cluster.state_dir("m2");
    let dir = state.join("cluster").display().to_string();
    cluster.run_on_host("m2", &format!("mkdir -p {dir} && mount -t tmpfs -o ro none {dir}")).ok();
    cluster.ctl("m2", &join).failure();

    let hostnames = || cluster.ctl("m1", &["node", "ls", "--format", "{{.Hostname}}"]).ok();
    assert_eq!(hostnames(), "m1");

    cluster.run_on_host("m2", &format!("umount {dir}")).ok();
    cluster.ctl("m2", &join).ok();
    assert_eq!(hostnames(), "m1\nm2");
}

#[test]
#[ignore = "needs root"]
fn join_fails_if_the_new_manager_cannot_connect_to_another() {
    let cluster = Cluster::with_network(2, 0, &["--no-cluster", "--site=m1:nat"]);
    let private = cluster.local_address("m1");
    cluster.ctl("m1", &["init", "--advertise-addr", &private]).ok();
    let token = cluster.ctl("m1", &["cluster", "join-token", "-q", "manager"]).ok();

    let error = cluster.ctl("m2", &["join", "--token", &token, &cluster.address("m1")]).failure();
    assert!(
        error.contains(&format!("at {private}:2377")) && error.contains("--advertise-addr"),
        "{error}"
    );
}

#[test]
#[ignore = "needs root"]
fn managers_behind_nat_learn_their_public_addresses() {
    let sites = [
        "--no-cluster",
        "--site=m1:nat",
        "--site=m2:nat",
        "--site=m3:nat",
        "--site=w1,w2:symmetric",
    ];
    let mut cluster = Cluster::with_network(3, 2, &sites);
    cluster.ctl("m1", &["init"]).ok();
    let join = |node: &str, role: &str| {
        let token = cluster.ctl("m1", &["cluster", "join-token", "-q", "--single-use", role]).ok();
        cluster.ctl(node, &["join", "--token", &token, &cluster.address("m1")])
    };

    // No address leads to a host behind a masquerading router.
    join("w1", "worker").ok();
    let error = join("w2", "manager").failure();
    assert!(
        error.contains("must accept connections") && error.contains("--advertise-addr"),
        "{error}"
    );
    assert_eq!(cluster.ctl("m1", &["node", "ls", "--format", "{{.Hostname}}"]).ok(), "m1\nw1");

    join("w2", "worker").ok();
    join("m2", "manager").ok();
    wait_advertised(&cluster, "m1");
    wait_advertised(&cluster, "m2");

    join("m3", "worker").ok();
    cluster.ctl("m1", &["node", "promote", "m3"]).ok();
    wait_advertised(&cluster, "m3");

    cluster.renumber("m2");
    wait_advertised(&cluster, "m2");

    cluster.shell("m1", "swarmctl network create --opt encrypted=false open").ok();
    let on_workers = "--mode global --constraint node.role==worker";
    cluster.create_web("web", &format!("--publish 8080:80 {on_workers}"));
    cluster.create_web("plain", &format!("--network open {on_workers}"));
    for node in ["m1", "m2"] {
        eventually("the manager reaches the task", || get(&cluster.address(node), 8080));
    }
    cluster.shell("m2", "swarmctl exec $(swarmctl service ps -q web | head -1) true").ok();

    // The workers are behind the same router, so they confirm each other's private addresses.
    let [first, second] = ["w1", "w2"].map(|node| cluster.wait_container("plain", node));
    eventually("the unencrypted network works within the site", || {
        fetch_page(&first, &second.address())
    });
}

/// Waits until m1 and m2 have stored the public address of `manager`.
fn wait_advertised(cluster: &Cluster, manager: &str) {
    let expected = format!("{}:2377", cluster.address(manager));
    for node in ["m1", "m2"] {
        // The address is checked every 30 seconds.
        eventually_within(Duration::from_secs(120), &format!("{node} knows {expected}"), || {
            let inspect = ["node", "inspect", "-f", "{{.ManagerStatus.Addr}}", manager];
            let outcome = cluster.ctl(node, &inspect);
            if outcome.stdout.trim() == expected { Ok(()) } else { Err(format!("{outcome:?}")) }
        });
    }
}
