//! Partitions, clones, reverted disks and reboots of a worker, and the wrong clock of a manager.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use support::{Cluster, DEFAULT_TIMEOUT, binary, eventually, get};

const ON_WORKER: &str = "--constraint node.role==worker";
/// Time after which a connection counts as dropped. A slow machine can only hide a defect.
const DROP_TIMEOUT: Duration = Duration::from_millis(400);

fn wait_for_output(cluster: &Cluster, node: &str, line: &str, expected: &str) -> String {
    eventually(&format!("{line} prints {expected:?}"), || {
        let outcome = cluster.shell(node, line);
        let output = format!("{}{}", outcome.stdout, outcome.stderr);
        if output.contains(expected) { Ok(output) } else { Err(output) }
    })
}

fn container_id(cluster: &Cluster, task: &str) -> String {
    cluster.ctl("m1", &["exec", task, "hostname"]).ok()
}

/// The volume `first` moves from the manager, whose old copy returns with the revert. `second` moves
/// between workers, so the manager expects a copy and a task that no longer exist.
#[test]
#[ignore = "needs root"]
fn volumes_that_have_moved_survive_a_revert_of_the_only_manager() {
    let cluster = Cluster::with_busybox(1, 2);
    let set_availability =
        |node, value| cluster.ctl("m1", &["node", "update", "--availability", value, node]).ok();

    set_availability("w1", "pause");
    set_availability("w2", "pause");
    cluster.create_idle("first", "--mount src=first,dst=/data");
    cluster.wait_container("first", "m1");

    set_availability("w1", "active");
    cluster.create_idle("second", &format!("{ON_WORKER} --mount src=second,dst=/data"));
    cluster.wait_container("second", "w1");
    set_availability("w2", "active");
    cluster.lab_command("snapshot", &["m1"]).ok();

    for name in ["first", "second"] {
        // The snapshot pauses the manager, which can end the sessions of the workers.
        let relocate = format!("swarmctl volume move {name} w2 && echo success");
        wait_for_output(&cluster, "m1", &relocate, "success");
        cluster.wait_container(name, "w2");

        let write = format!("swarmctl exec {name} sh -c 'echo written | tee /data/file'");
        wait_for_output(&cluster, "m1", &write, "written");
    }

    cluster.lab_command("fault", &["revert-disk", "m1"]).ok();
    wait_for_output(&cluster, "m1", "swarmctl exec second cat /data/file", "written");
    wait_for_output(&cluster, "m1", "swarmctl doctor", "node w2 reports a newer copy");

    let list_kept = "swarmctl volume copy ls first | grep -w kept";
    let listed = cluster.shell("m1", list_kept).ok();
    let kept = listed.split_whitespace().next().unwrap();
    cluster.ctl("m1", &["volume", "copy", "promote", "--yes", "first", kept]).ok();

    wait_for_output(&cluster, "m1", "swarmctl exec first cat /data/file", "written");
    wait_for_output(&cluster, "m1", list_kept, " m1 ");

    let diagnosis = wait_for_output(&cluster, "m1", "swarmctl doctor", "the managers have lost");
    let remedy = diagnosis.split('\'').find(|quoted| quoted.contains("--label-rm")).unwrap();
    cluster.shell("m1", &remedy.replace('\n', " ")).ok();
    let count = "echo reverts=$(swarmctl doctor | grep -c 'the managers have lost')";
    wait_for_output(&cluster, "m1", count, "reverts=0");
}

#[test]
#[ignore = "needs root"]
fn worker_that_a_reverted_manager_has_forgotten_is_reported() {
    let cluster = Cluster::unjoined(2);
    cluster.ctl("m1", &["init"]).ok();
    cluster.lab_command("snapshot", &["m1"]).ok();
    let token = cluster.ctl("m1", &["cluster", "join-token", "--quiet", "worker"]).ok();
    cluster.ctl("m2", &["join", "--token", token.trim(), &cluster.address("m1")]).ok();

    cluster.lab_command("fault", &["revert-disk", "m1"]).ok();

    let cause = format!("it connects from {}", cluster.address("m2"));
    wait_for_output(&cluster, "m1", "swarmctl doctor", &cause);
}

/// The only witness returns after the manager has overtaken the lost change and begun another term.
#[test]
#[ignore = "needs root"]
fn late_worker_reveals_a_revert_of_the_only_manager() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.lab_command("snapshot", &["m1"]).ok();
    cluster.create_idle("lost", ON_WORKER);
    cluster.wait_container("lost", "w1");

    cluster.lab_command("fault", &["partition", "w1"]).ok();
    cluster.lab_command("fault", &["revert-disk", "m1"]).ok();
    let overtake = "for n in $(seq 60); do swarmctl node update --label-add n=$n m1 || exit; done";
    wait_for_output(&cluster, "m1", &format!("{overtake}; echo overtaken"), "overtaken");
    cluster.lab_command("kill", &["m1"]).ok();
    cluster.lab_command("start", &["m1"]).ok();

    cluster.lab_command("heal", &["w1"]).ok();
    wait_for_output(&cluster, "m1", "swarmctl doctor", "the managers have lost");
}

#[test]
#[ignore = "needs root"]
fn database_survives_partition_and_clone_but_stops_on_reverted_disk() {
    let cluster = Cluster::on_lan(1, 1);
    cluster.create_idle("db", &format!("{ON_WORKER} --mount type=volume,src=data,dst=/data"));
    cluster.wait_running("m1", "db", 1);
    let original = container_id(&cluster, "db.1");

    cluster.lab_command("cut", &["w1"]).ok();
    wait_for_output(&cluster, "m1", "swarmctl service ps --no-trunc db", "which is down");
    cluster.lab_command("heal", &[]).ok();
    wait_for_output(&cluster, "m1", "swarmctl exec db.1 hostname", original.trim());

    cluster.lab_command("snapshot", &["w1"]).ok();
    cluster.lab_command("fault", &["clone", "w1"]).ok();
    let diagnosis = wait_for_output(&cluster, "m1", "swarmctl doctor", "is a clone of node w1");
    assert!(diagnosis.contains(&cluster.address("w1")), "{diagnosis}");
    assert_eq!(container_id(&cluster, "db.1"), original);

    // As a new node, the clone offers no competing copy of the volume.
    wait_for_output(&cluster, "clone", "swarmctl info", "is a clone");
    cluster.ctl("clone", &["cluster", "leave"]).ok();
    let token = cluster.ctl("m1", &["cluster", "join-token", "-q", "worker"]).ok();
    cluster.ctl("clone", &["join", "--token", &token, &cluster.address("m1")]).ok();
    wait_for_output(&cluster, "m1", "swarmctl volume copy ls data", "unmanaged");
    assert_eq!(container_id(&cluster, "db.1"), original);
    cluster.lab_command("heal", &[]).ok();

    // Heartbeats carry the stamps, so wait until the leader has seen a later one.
    let stamp = || std::fs::read(cluster.state_dir("w1").join("cluster/agent/disk-stamp")).ok();
    for _ in 0..3 {
        let before = stamp();
        eventually("the stamp advances", || {
            if stamp() == before { Err(format!("{before:?}")) } else { Ok(()) }
        });
    }
    cluster.lab_command("fault", &["revert-disk", "w1"]).ok();
    wait_for_output(&cluster, "m1", "swarmctl doctor", "'swarmctl volume copy promote --node w1'");
    cluster.wait_running("m1", "db", 0);

    cluster.ctl("m1", &["volume", "copy", "promote", "--yes", "--node", "w1"]).ok();
    cluster.wait_running("m1", "db", 1);

    rejoined_node_keeps_its_volume(&cluster);
    removed_volume_survives_a_start_with_a_wrong_clock(&cluster);
}

fn rejoined_node_keeps_its_volume(cluster: &Cluster) {
    cluster.ctl("m1", &["exec", "db.1", "sh", "-c", "echo before-leave > /data/file"]).ok();
    let old_id = cluster.ctl("m1", &["node", "inspect", "--format", "{{.ID}}", "w1"]).ok();

    cluster.ctl("w1", &["cluster", "leave"]).ok();
    let token = cluster.ctl("m1", &["cluster", "join-token", "-q", "worker"]).ok();
    cluster.ctl("w1", &["join", "--token", &token, &cluster.address("m1")]).ok();

    let remedy = format!("remove the old entry with 'swarmctl node rm {old_id}'");
    wait_for_output(cluster, "m1", "swarmctl doctor", &remedy);
    cluster.ctl("m1", &["node", "rm", &old_id]).ok();
    wait_for_output(cluster, "m1", "swarmctl exec db.1 cat /data/file", "before-leave");
}

fn removed_volume_survives_a_start_with_a_wrong_clock(cluster: &Cluster) {
    cluster.ctl("m1", &["service", "rm", "db"]).ok();
    let remove = "swarmctl volume rm data; swarmctl volume copy ls data";
    wait_for_output(cluster, "m1", remove, "removed");

    // The copy is retained for one day, and the manager starts two days ahead.
    cluster.lab_command("kill", &["m1"]).ok();
    cluster.lab_command("fault", &["clock", "m1", "172800"]).ok();
    cluster.lab_command("start", &["m1"]).ok();

    // A running task shows that the orchestrator has made its first pass, which covers all volumes.
    wait_for_output(cluster, "m1", "swarmctl node ls", "Leader");
    cluster.create_idle("later", "--constraint node.role==manager");
    cluster.wait_running("m1", "later", 1);
    let copies = cluster.ctl("m1", &["volume", "copy", "ls", "data"]).ok();
    assert!(copies.contains("removed"), "{copies}");
}

#[test]
#[ignore = "needs root"]
fn leader_with_a_wrong_clock_hands_over() {
    let cluster = Cluster::new(3, 0);
    let managers = ["m1", "m2", "m3"];
    let wait_until_ready = || {
        for manager in managers {
            let list = "swarmctl node ls --format '{{.Status}}'";
            wait_for_output(&cluster, manager, list, "Ready\nReady\nReady");
        }
    };

    // The first clock fault of a host restarts its daemon, which would cause an election.
    for manager in managers {
        cluster.lab_command("fault", &["clock", manager, "1"]).ok();
        wait_until_ready();
    }
    cluster.lab_command("heal", &[]).ok();

    // At 80 days ahead its certificate is due for renewal, and those of the others are still valid.
    let former = eventually("a leader is elected", || cluster.leader("m1"));
    let observer = if former == "m1" { "m2" } else { "m1" };
    cluster.lab_command("fault", &["clock", &former, "6912000"]).ok();
    eventually("another manager leads", || {
        let leader = cluster.leader(observer)?;
        if leader == former { Err(leader) } else { Ok(()) }
    });
    wait_for_output(&cluster, observer, "swarmctl doctor", "ahead of that of node");

    cluster.lab_command("heal", &[]).ok();
    wait_until_ready();
}

#[test]
#[ignore = "needs root"]
fn rebooted_worker_serves_without_a_manager() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.create_web("web", &format!("{ON_WORKER} --publish 8080:80"));
    cluster.create_idle("single", &format!("{ON_WORKER} --singleton"));
    cluster.shell("m1", "echo hello | swarmctl config create greeting -").ok();
    let machine = cluster.lab().machine_address();
    let listeners = [0; 2].map(|port| TcpListener::bind((machine, port)).unwrap());
    let [allowed, denied] = listeners.each_ref().map(|socket| socket.local_addr().unwrap());
    let policy = format!("--allow-egress cidr={machine},port={}", allowed.port());
    cluster.create_idle("configured", &format!("{ON_WORKER} --config greeting {policy}"));
    for service in ["web", "single", "configured"] {
        cluster.wait_running("m1", service, 1);
    }
    let original = container_id(&cluster, "web.1");

    cluster.lab_command("kill", &["m1"]).ok();
    cluster.lab_command("fault", &["power-off", "w1"]).ok();
    cluster.lab_command("heal", &["w1"]).ok();
    eventually("the published port responds", || get(&cluster.address("w1"), 8080));
    let read = "swarmctl exec $(swarmctl ps -q --filter name=configured) cat /greeting";
    wait_for_output(&cluster, "w1", read, "hello");
    let running = cluster.ctl("w1", &["ps", "--format", "{{.Names}}"]).ok();
    assert!(!running.contains("single"), "{running}");
    policy_is_in_force(&cluster, allowed, denied);

    cluster.lab_command("start", &["m1"]).ok();
    wait_for_output(&cluster, "m1", "swarmctl service ps --no-trunc single", "Failed");
    assert_eq!(container_id(&cluster, "web.1"), original);
    eventually("the other node reaches the task", || get(&cluster.address("m1"), 8080));

    daemon_replaces_the_boot_rules(&cluster);
}

fn policy_is_in_force(cluster: &Cluster, allowed: SocketAddr, denied: SocketAddr) {
    cluster.wait_container("configured", "w1").in_netns(|| {
        TcpStream::connect_timeout(&allowed, DEFAULT_TIMEOUT).unwrap();
        let error = TcpStream::connect_timeout(&denied, DROP_TIMEOUT).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    });
}

/// The data plane's tests check the effect of these rules.
fn daemon_replaces_the_boot_rules(cluster: &Cluster) {
    cluster.lab_command("kill", &["w1"]).ok();
    let protect = format!("{} --config /missing protect-host", binary("swarmd").display());
    let boot = format!("nft flush ruleset && {protect} && nft list tables");
    let tables = cluster.run_on_host("w1", &boot).ok();
    assert!(tables.contains("swarmd-boot"), "{tables}");

    cluster.lab_command("start", &["w1"]).ok();
    eventually("only the daemon's rules remain", || {
        let rules = cluster.run_on_host("w1", "nft list ruleset").stdout;
        let is_replaced = rules.contains("policy-sockets") && !rules.contains("swarmd-boot");
        if is_replaced { Ok(()) } else { Err(rules) }
    });
}

#[test]
#[ignore = "needs root"]
fn worker_with_a_failed_filesystem_is_reported_and_gets_no_tasks() {
    let cluster = Cluster::with_network(1, 1, &["--disk-size", "256"]);
    cluster.load_busybox("m1");

    // As after an I/O error, ext4 aborts its journal and rejects all writes.
    let state_dir = cluster.state_dir("w1");
    let mount_point = format!("$(findmnt -no TARGET -T {})", state_dir.display());
    let abort = format!("mount -o remount,errors=remount-ro,abort {mount_point}");
    cluster.run_on_host("w1", &abort).ok();

    let diagnosis = wait_for_output(&cluster, "m1", "swarmctl doctor", "nothing can be written to");
    assert!(diagnosis.contains("dmesg") && !diagnosis.contains("free disk space"), "{diagnosis}");

    wait_for_output(&cluster, "m1", "swarmctl node ls", "nothing can be written to");
    cluster.create_service("m1", &["--name", "s", "--replicas", "2", "busybox", "sleep", "1000"]);
    cluster.wait_running("m1", "s", 2);
    let nodes = cluster.ctl("m1", &["service", "ps", "--format", "{{.Node}}", "s"]).ok();
    assert_eq!(nodes.lines().collect::<Vec<_>>(), ["m1", "m1"]);
}
