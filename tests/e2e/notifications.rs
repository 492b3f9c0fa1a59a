//! Webhook notifications across a leader change.

use support::{Cluster, Receiver, Recorder, eventually};

#[test]
#[ignore = "needs root"]
fn new_leader_delivers_queued_notifications() {
    let cluster = Cluster::with_busybox(3, 0);
    let create = "echo key | swarmctl notification create --secret-file - ops \
                  http://127.0.0.1:9000/hook/t0ken";
    cluster.shell("m2", create).ok();
    let error = cluster.shell("m2", "swarmctl notification test ops").failure();
    assert!(error.contains("Connection refused") && !error.contains("t0ken"), "{error}");
    let broken = "swarmctl service create -d --name broken --restart-condition none busybox false";
    cluster.shell("m2", broken).ok();
    eventually("the notification is queued", || {
        let pending = cluster.shell("m2", "swarmctl notification ls --format '{{.Pending}}'").ok();
        if pending.trim() == "1" { Ok(()) } else { Err(pending) }
    });

    let leader = eventually("a leader is elected", || cluster.leader("m2"));
    cluster.lab_command("kill", &[&leader]).ok();
    let others: Vec<&str> = ["m1", "m2", "m3"].into_iter().filter(|node| *node != leader).collect();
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
}
