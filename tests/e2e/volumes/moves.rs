//! `volume move`, and the moves that a drain starts.

use support::{Cluster, cases};

use super::{
    assert_fails, create_stateful, data_dir, describe, exec, mount_volume_dir, populate, wait_on,
    wait_output,
};

#[test]
#[ignore = "needs root, python3"]
fn moves_volume_with_its_task() {
    cases!(
        Cluster::with_busybox(1, 2),
        [
            preserves_all_attributes,
            rejects_invalid_requests,
            canceled_move_leaves_task_running,
            standalone_container_blocks_move,
            drain_moves_all_volumes_of_a_task,
        ]
    );
}

fn preserves_all_attributes(cluster: &Cluster) {
    create_stateful(cluster, "files", "w1", "");
    let source = data_dir(cluster, "w1", "files");
    populate(&source);
    let expected = describe(&source);
    cluster.ctl("m1", &["volume", "move", "files", "w2"]).ok();
    assert_eq!(cluster.task_hosts("m1", "files"), ["w2"]);
    assert_eq!(describe(&data_dir(cluster, "w2", "files")), expected);
}

fn rejects_invalid_requests(cluster: &Cluster) {
    cluster.create_idle("pinned", "--mount src=pinned,dst=/data --constraint node.hostname==w1");
    wait_on(cluster, "pinned", "w1");
    assert_fails(cluster, "volume move pinned w2", "constraint");
    assert_fails(cluster, "volume move pinned nowhere", "nowhere");
    assert_fails(cluster, "volume move nothing w2", "nothing");
    cluster.ctl("m1", &["service", "rm", "pinned"]).ok();
}

fn canceled_move_leaves_task_running(cluster: &Cluster) {
    create_stateful(cluster, "slow", "w1", "");
    exec(cluster, "slow", "head -c 20000000 /dev/urandom > /data/file");
    let container = exec(cluster, "slow", "hostname");
    cluster.shell("m1", "swarmctl volume move -d --bandwidth-limit 64k slow w2").ok();
    wait_output(cluster, "service ps slow", "w2");
    assert_fails(cluster, "volume move slow m1", "in progress");
    cluster.ctl("m1", &["volume", "cancel", "slow"]).ok();
    wait_output(cluster, "service ps --filter desired-state=shutdown slow", "w2");
    assert_eq!(cluster.task_hosts("m1", "slow"), ["w1"]);
    assert_eq!(exec(cluster, "slow", "hostname"), container);
}

fn standalone_container_blocks_move(cluster: &Cluster) {
    create_stateful(cluster, "shared", "m1", "");
    let refused = cluster.shell("m1", "swarmctl run --rm -v shared:/data busybox sleep 1");
    assert_eq!(refused.code, Some(125), "{refused:?}");
    assert!(refused.stderr.contains("swarm.accept=second-writer:shared"), "{refused:?}");

    cluster.shell("m1", "swarmctl run -d --name writer -v shared:/other busybox sleep 1000").ok();
    assert_fails(cluster, "volume move shared w2", "writer");
    wait_on(cluster, "shared", "m1");
}

fn drain_moves_all_volumes_of_a_task(cluster: &Cluster) {
    create_stateful(cluster, "pair", "w1", "");
    cluster.shell("m1", "swarmctl service update -q --mount-add src=log,dst=/log pair").ok();
    exec(cluster, "pair", "echo a > /data/file; echo b > /log/file");
    cluster.shell("m1", "swarmctl node update --availability drain --wait w1").ok();
    assert_ne!(cluster.task_hosts("m1", "pair"), ["w1"]);
    assert_eq!(exec(cluster, "pair", "cat /data/file /log/file"), "a\nb");
}

#[test]
#[ignore = "needs root"]
fn full_destination_is_detected_before_the_task_stops() {
    let cluster = Cluster::with_busybox(1, 1);
    mount_volume_dir(&cluster, "w1", "-t tmpfs -o size=8m tmpfs");
    create_stateful(&cluster, "big", "m1", "");
    let container = exec(&cluster, "big", "head -c 20000000 /dev/urandom > /data/file; hostname");
    assert_fails(&cluster, "volume move big w1", "disk space");

    let mount = "--mount-add src=big,dst=/data,volume-label=swarm.standby.every=1m";
    cluster.shell("m1", &format!("swarmctl service update -d {mount} big")).ok();
    wait_output(&cluster, "volume ls", "is incomplete (the last refresh failed: insufficient disk");
    assert_eq!(exec(&cluster, "big", "hostname"), container);
}
