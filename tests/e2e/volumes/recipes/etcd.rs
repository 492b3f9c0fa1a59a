//! The disruption budget with three members of etcd, each with its own volume on its own node.

use serde_json::json;
use support::{Cluster, eventually_within};
use tempfile::TempDir;

use super::TIMEOUT;
use crate::volumes::exec;

const WORKERS: [&str; 3] = ["w1", "w2", "w3"];

/// Runs a member. It appends a line to `/data/events` when it starts to serve and when it receives
/// SIGTERM, with the time since the boot of the machine, which all hosts of a lab share.
const MEMBER: &str = "log() { read now idle < /proc/uptime; echo $now $1 >> /data/events; }; \
    etcd --name $HOSTNAME --data-dir /data/etcd --election-timeout 3000 \
    --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://$HOSTNAME:2380 \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$HOSTNAME:2379 \
    --initial-cluster e1=http://e1:2380,e2=http://e2:2380,e3=http://e3:2380 & pid=$!; \
    trap 'log down; kill $pid; wait $pid; exit 0' TERM; \
    until etcdctl endpoint health; do kill -0 $pid || exit 1; sleep 1; done; \
    log up; touch /tmp/up; wait $pid";
/// Writes the keys 1, 2, 3 and so on, and stores the last acknowledged one.
const CLIENT: &str = "i=1; while :; do \
    etcdctl --endpoints etcd:2379 put $i x && echo $i > /tmp/next && mv /tmp/next /tmp/last && \
    i=$((i+1)); sleep 1; done";

#[test]
#[ignore = "needs root, etcd"]
fn keeps_its_quorum_through_backups_and_drains() {
    let cluster = Cluster::new(1, 3);
    let target = TempDir::new_in("/var/tmp").unwrap();
    let url = target.path().display().to_string();
    cluster.ctl("m1", &["image", "load", "-q", "-i", &support::etcd().display().to_string()]).ok();
    cluster
        .ctl(
            "m1",
            &["backup-target", "create", "--local", "--cluster-snapshots=false", "disk", &url],
        )
        .ok();
    deploy(&cluster);
    wait_for_write(&cluster);

    // A schedule requests all backups at the same time too.
    std::thread::scope(|scope| {
        for volume in ["data-1", "data-2", "data-3"] {
            let cluster = &cluster;
            scope.spawn(move || {
                let output = cluster.ctl("m1", &["volume", "backup", "create", volume]).ok();
                assert!(output.contains("consistency: stop"), "{output}");
            });
        }
    });

    // Each drain starts while the previous member is still recovering. The first is a plain one.
    for (index, node) in WORKERS.into_iter().enumerate() {
        let maintenance = if index == 0 { "" } else { "--maintenance" };
        let drain =
            format!("swarmctl node update --availability drain {maintenance} --wait {node}");
        cluster.shell("m1", &drain).ok();
        wait_for_write(&cluster);
        cluster.ctl("m1", &["node", "update", "--availability", "active", node]).ok();
    }
    cluster.wait_running("m1", "app_etcd", WORKERS.len());

    assert_one_member_stopped_at_a_time(&cluster);
    let acknowledged = wait_for_write(&cluster);
    let keys = exec(&cluster, "app_client", "etcdctl --endpoints etcd:2379 get '' --prefix");
    for key in 1..=acknowledged {
        assert!(keys.lines().any(|line| line == key.to_string()), "key {key} is lost");
    }
    eprintln!("etcd: {acknowledged} writes, none lost");
}

fn deploy(cluster: &Cluster) {
    let file = json!({
        "services": {
            "etcd": {
                "image": "etcd:test",
                "hostname": "e{{.Task.Slot}}",
                "command": ["sh", "-c", MEMBER.replace('$', "$$")],
                "volumes": ["data:/data"],
                "healthcheck": {"test": "test -e /tmp/up", "interval": "1s", "start_period": "3m"},
                "deploy": {"replicas": 3, "placement": {
                    "max_replicas_per_node": 1,
                    "constraints": ["node.role==worker"],
                }},
            },
            "client": {
                "image": "etcd:test",
                "command": ["sh", "-c", CLIENT.replace('$', "$$")],
                "stop_signal": "KILL",
                "deploy": {"placement": {"constraints": ["node.role==manager"]}},
            },
        },
        "volumes": {"data": {"name": "data-{{.Task.Slot}}"}},
    });
    let path = cluster.lab().dir().join("stack.yaml");
    std::fs::write(&path, file.to_string()).unwrap();
    cluster.ctl("m1", &["stack", "deploy", "-q", "-c", &path.display().to_string(), "app"]).ok();
}

/// Waits for a write that starts after this call, and returns the number of acknowledged ones.
fn wait_for_write(cluster: &Cluster) -> u64 {
    let read = || exec(cluster, "app_client", "cat /tmp/last || echo 0").parse::<u64>().unwrap();
    let before = read();
    eventually_within(TIMEOUT, "etcd accepts writes", || match read() {
        count if count > before + 1 => Ok(count),
        count => Err(format!("{count} writes")),
    })
}

fn assert_one_member_stopped_at_a_time(cluster: &Cluster) {
    let mut events: Vec<(f64, String)> = Vec::new();
    for node in WORKERS {
        let list = format!("cat {}/volumes/data-*/_data/events", cluster.state_dir(node).display());
        for line in cluster.run_on_host(node, &list).ok().lines() {
            let (time, state) = line.split_once(' ').unwrap();
            events.push((time.parse().unwrap(), state.to_owned()));
        }
    }
    events.sort_by(|a, b| a.0.total_cmp(&b.0));

    // After the three members have started, each stops once for its backup and once for its drain.
    let states: Vec<&str> = events.iter().map(|(_, state)| state.as_str()).collect();
    assert_eq!(states, [vec!["up"; 3], ["down", "up"].repeat(6)].concat(), "{events:?}");
}
