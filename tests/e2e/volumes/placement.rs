//! A stateful task never starts on an empty volume unless the user asks for it.

use support::{Cluster, cases};

use super::{assert_fails, create_stateful, exec, wait_on, wait_output};

#[test]
#[ignore = "needs root"]
fn task_waits_for_its_volume_until_it_is_abandoned() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.ctl("m1", &["cluster", "update", "--dispatcher-heartbeat", "1s"]).ok();
    create_stateful(&cluster, "db", "w1", "");
    create_stateful(&cluster, "kept", "w1", "");
    create_stateful(&cluster, "cache", "w1", ",volume-label=swarm.on-node-loss=recreate");
    exec(&cluster, "db", "echo old > /data/file");
    exec(&cluster, "kept", "echo kept > /data/file");
    wait_output(&cluster, "what-if node-down w1", "volume db");
    assert_fails(&cluster, "volume abandon --yes db", "--force");

    cluster.lab().disconnect("w1").expect("failed to partition node");
    wait_on(&cluster, "cache", "m1");
    let reason = "volume db is on node w1, which is down";
    for command in ["service ps --no-trunc db", "doctor db"] {
        wait_output(&cluster, command, reason);
    }
    wait_output(&cluster, "doctor", "this affects service db");
    assert_eq!(cluster.task_hosts("m1", "db"), ["w1"], "only the unreachable task should remain");

    assert_fails(&cluster, "volume abandon --yes --force db", "may still be serving");
    wait_output(&cluster, "doctor", "'swarmctl volume abandon --node-is-off db'");
    cluster.ctl("m1", &["volume", "abandon", "--yes", "--node-is-off", "db"]).ok();
    wait_on(&cluster, "db", "m1");
    assert_eq!(exec(&cluster, "db", "ls /data; echo new > /data/file"), "");

    cluster.lab().reconnect("w1").expect("failed to reconnect node");
    wait_output(&cluster, "node inspect --format '{{.Status.State}}' w1", "ready");
    wait_on(&cluster, "kept", "w1");
    assert_eq!(exec(&cluster, "kept", "cat /data/file"), "kept");
    // The outdated copy on w1 must not come back.
    cluster.ctl("m1", &["volume", "move", "db", "w1"]).ok();
    wait_on(&cluster, "db", "w1");
    assert_eq!(exec(&cluster, "db", "cat /data/file"), "new");
}

#[test]
#[ignore = "needs root"]
fn volumes_outlive_their_tasks() {
    cases!(
        Cluster::with_busybox(1, 2),
        [
            redeployed_stack_finds_its_data,
            recreated_service_waits_for_its_stopping_task,
            existing_volume_is_adopted,
            deleted_copy_is_not_recreated,
            referenced_volume_cannot_be_removed,
            replicas_share_the_managed_copy,
            pruned_volume_can_be_promoted,
        ]
    );
}

fn redeployed_stack_finds_its_data(cluster: &Cluster) {
    let deploy = |node: &str| {
        let file = format!(
            "{{services: {{db: {{image: busybox, command: sleep 1000, stop_signal: KILL, \
             volumes: [data:/data], deploy: {{placement: {{constraints: \
             [node.hostname=={node}]}}}}}}}}, volumes: {{data: }}}}"
        );
        cluster.shell("m1", &format!("echo '{file}' | swarmctl stack deploy -d -c - shop")).ok();
        wait_on(cluster, "shop_db", node);
    };
    deploy("w1");
    exec(cluster, "shop_db", "echo orders > /data/file");
    let list = wait_output(cluster, "volume ls", "shop_data");
    let row = list.lines().find(|line| line.contains("shop_data")).unwrap();
    assert!(row.contains("w1") && row.contains("shop_db"), "{list}");
    cluster.ctl("m1", &["stack", "rm", "shop"]).ok();
    deploy("w2");
    assert_eq!(exec(cluster, "shop_db", "cat /data/file"), "orders");
}

fn recreated_service_waits_for_its_stopping_task(cluster: &Cluster) {
    let script = "trap 'sleep 3; echo stop >> /data/log; exit' TERM; echo start >> /data/log; \
                  sleep 1000 & wait";
    let create = |name: &str, expected_lines: usize| {
        let args = ["service", "create", "-d", "--name", name, "--mount", "src=slow,dst=/data"];
        cluster.ctl("m1", &[&args[..], &["busybox", "sh", "-c", script]].concat()).ok();
        support::eventually("the task has written to its volume", || {
            let log = cluster.ctl("m1", &["exec", name, "cat", "/data/log"]).stdout;
            if log.lines().count() == expected_lines { Ok(log) } else { Err(log) }
        })
    };
    create("slow", 1);
    cluster.ctl("m1", &["service", "rm", "slow"]).ok();
    create("slow", 3);
    cluster.ctl("m1", &["service", "rm", "slow"]).ok();
    let log = create("renamed", 5);
    assert_eq!(log.lines().collect::<Vec<_>>(), ["start", "stop", "start", "stop", "start"]);
}

fn existing_volume_is_adopted(cluster: &Cluster) {
    cluster.load_busybox("w2");
    cluster.shell("w2", "swarmctl run --rm -v seeded:/data busybox touch /data/seed").ok();
    wait_output(cluster, "volume ls", "seeded");
    cluster.create_idle("seeded", "--mount src=seeded,dst=/data");
    wait_on(cluster, "seeded", "w2");
    assert_eq!(exec(cluster, "seeded", "ls /data"), "seed");
}

fn deleted_copy_is_not_recreated(cluster: &Cluster) {
    create_stateful(cluster, "lost", "w1", "");
    let data = super::data_dir(cluster, "w1", "lost");
    cluster.ctl("m1", &["service", "scale", "lost=0"]).ok();
    std::fs::remove_dir_all(data.parent().unwrap()).unwrap();
    cluster.ctl("m1", &["service", "scale", "-d", "lost=1"]).ok();
    wait_output(cluster, "service ps --no-trunc lost", "swarmctl volume abandon lost");
    assert_eq!(cluster.task_hosts("m1", "lost"), [""; 0]);
}

fn referenced_volume_cannot_be_removed(cluster: &Cluster) {
    create_stateful(cluster, "idle", "w1", "");
    exec(cluster, "idle", "touch /data/file");
    cluster.ctl("m1", &["service", "scale", "idle=0"]).ok();
    cluster.ctl("w1", &["container", "prune", "-f"]).ok();
    cluster.ctl("w1", &["volume", "prune", "-af"]).ok();
    assert_fails(cluster, "volume rm idle", "service idle");
    cluster.ctl("m1", &["service", "scale", "idle=1"]).ok();
    assert_eq!(exec(cluster, "idle", "ls /data"), "file");

    cluster.ctl("m1", &["service", "rm", "idle"]).ok();
    support::eventually("the volume can be removed", || {
        let outcome = cluster.ctl("m1", &["volume", "rm", "idle"]);
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });
    create_stateful(cluster, "idle", "w1", "");
    assert_eq!(exec(cluster, "idle", "ls /data"), "");
}

fn replicas_share_the_managed_copy(cluster: &Cluster) {
    create_stateful(cluster, "media", "w2", "");
    exec(cluster, "media", "touch /data/upload");

    cluster.create_idle("web", "--replicas 2 --mount src=media,dst=/data,ro");
    cluster.wait_running("m1", "web", 2);
    assert_eq!(cluster.task_hosts("m1", "web"), ["w2", "w2"]);
    assert_eq!(exec(cluster, "web.2", "ls /data"), "upload");
}

fn pruned_volume_can_be_promoted(cluster: &Cluster) {
    create_stateful(cluster, "pruned", "w1", "");
    exec(cluster, "pruned", "touch /data/file");
    cluster.ctl("m1", &["service", "rm", "pruned"]).ok();
    let row = support::eventually("the volume is pruned", || {
        cluster.ctl("w1", &["volume", "prune", "-af"]).ok();
        let copies = cluster.ctl("m1", &["volume", "copy", "ls", "pruned"]).ok();
        copies.lines().find(|row| row.contains("removed")).map(str::to_owned).ok_or(copies.clone())
    });

    let copy = row.split_whitespace().next().unwrap();
    cluster.ctl("m1", &["volume", "copy", "promote", "--yes", "pruned", copy]).ok();
    cluster.create_idle("pruned", "--mount src=pruned,dst=/data");
    wait_on(cluster, "pruned", "w1");
    assert_eq!(exec(cluster, "pruned", "ls /data"), "file");
}
