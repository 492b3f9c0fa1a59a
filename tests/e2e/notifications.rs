//! Webhook notifications and the history across a leader change.

use std::path::PathBuf;

use support::{Cluster, Receiver, Recorder, eventually};

#[test]
#[ignore = "needs root"]
fn new_leader_delivers_queued_notifications_and_has_the_history() {
    let cluster = Cluster::with_busybox(3, 0);
    let create = "echo key | swarmctl notification create --secret-file - ops \
                  http://127.0.0.1:9000/hook/t0ken";
    cluster.shell("m2", create).ok();
    let error = cluster.shell("m2", "swarmctl notification test ops").failure();
    assert!(error.contains("Connection refused") && !error.contains("t0ken"), "{error}");

    // The task runs on the leader, so its log is lost with that node.
    let leader = eventually("a leader is elected", || cluster.leader("m2"));
    let broken = format!(
        "swarmctl service create -d --name broken --restart-condition none \
         --constraint node.hostname=={leader} busybox sh -c 'echo last $((6 * 7)); exit 3'"
    );
    cluster.shell("m2", &broken).ok();
    eventually("the notification is queued", || {
        let pending = cluster.shell("m2", "swarmctl notification ls --format '{{.Pending}}'").ok();
        if pending.trim() == "1" { Ok(()) } else { Err(pending) }
    });

    let others: Vec<&str> = ["m1", "m2", "m3"].into_iter().filter(|node| *node != leader).collect();
    let task = cluster.shell("m2", "swarmctl service ps -q --no-trunc broken").ok();
    for node in &others {
        eventually("the follower has copied the failure", || has_copied(&cluster, node, &task));
    }
    let failures = cluster.shell("m2", "swarmctl doctor --since 168h broken").ok();
    assert!(failures.contains("non-zero exit (3)") && failures.contains("| last 42"), "{failures}");

    cluster.lab_command("kill", &[&leader]).ok();
    let listen = |node: &&str| Receiver::tcp(&cluster, node, 9000, Recorder::record_http);
    let receivers: Vec<Receiver> = others.iter().map(listen).collect();
    let text = eventually("both incidents are delivered", || {
        let text: String = receivers.iter().map(Receiver::text).collect();
        let has_both =
            text.contains("service broken: ") && text.contains(&format!("node {leader}: "));
        if has_both { Ok(text) } else { Err(text) }
    });
    for part in ["POST /hook/t0ken ", "x-swarm-signature-256: sha256=", "x-swarm-event: node-down"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
    cluster.shell(others[0], "swarmctl notification test ops && swarmctl notification rm ops").ok();

    cluster.shell(others[0], "swarmctl service rm broken").ok();
    let after = cluster.shell(others[0], "swarmctl doctor --since 168h broken");
    assert!(after.stderr.contains("the leader has changed"), "{}", after.stderr);
    assert_eq!(after.ok(), failures);

    // The former leader starts with a damaged store, and without the events in its memory.
    std::fs::write(history_file(&cluster, &leader), "damaged").expect("failed to damage the store");
    cluster.lab().start(&leader).expect("failed to start node");
    eventually("the store is rebuilt", || has_copied(&cluster, &leader, &task));
    eventually("the events are listed once", || {
        let events = "swarmctl events --since 1h --until 0s -f service=broken -f event=create \
                      -f event=remove --format '{{.Action}}'";
        let actions = cluster.shell(&leader, events).stdout;
        if actions.lines().eq(["create", "remove"]) { Ok(()) } else { Err(actions) }
    });
}

fn history_file(cluster: &Cluster, node: &str) -> PathBuf {
    cluster.state_dir(node).join("cluster/raft/history/history.redb")
}

/// Checks a manager's own copy of the history. The API responds with that of the leader.
fn has_copied(cluster: &Cluster, node: &str, task_id: &str) -> Result<(), String> {
    let data = std::fs::read(history_file(cluster, node)).map_err(|error| error.to_string())?;
    assert!(!String::from_utf8_lossy(&data).contains("last 42"), "the log is not encrypted");

    // Only the key of a record is readable. That of a failure contains a hash of the task's ID.
    let hash = (swarm_api::id::stable_hash(task_id.trim()) as u32).to_le_bytes();
    let has_record = data.windows(hash.len()).any(|bytes| bytes == hash);
    if has_record { Ok(()) } else { Err(format!("{node} has no record of {task_id}")) }
}
