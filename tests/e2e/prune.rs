//! Pruning keeps the images and volumes of services that have no tasks.

use std::fs;

use support::docker::Docker;
use support::{Cluster, eventually};

/// Builds an image with distinct content on a node.
fn build(cluster: &Cluster, node: &str, name: &str) {
    let context = tempfile::tempdir().unwrap();
    fs::write(context.path().join("Dockerfile"), format!("FROM busybox\nENV NAME={name}\n"))
        .unwrap();
    cluster.ctl(node, &["build", "-t", name, context.path().to_str().unwrap()]).ok();
}

/// Returns the subset of `names` that a list endpoint of the node's Engine API mentions.
fn existing<'a>(cluster: &Cluster, node: &str, path: &str, names: &[&'a str]) -> Vec<&'a str> {
    let list = Docker::new(&cluster.docker_socket(node)).get_raw(path).unwrap();
    names.iter().copied().filter(|name| list.contains(&format!("\"{name}"))).collect()
}

#[test]
#[ignore = "needs root"]
fn keeps_images_and_volumes_of_services_without_tasks() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.load_busybox("w1");
    for node in ["m1", "w1"] {
        let names = ["idle", "cron", "unused"].map(|name| format!("{name}-{node}"));
        let [idle, cron, unused] = names.each_ref().map(String::as_str);
        for name in &names {
            build(&cluster, node, name);
            cluster.ctl(node, &["volume", "create", name]).ok();
        }
        let job = "--mode replicated-job --schedule '0 0 1 1 *'";
        for (name, flags) in [(idle, "--replicas 0"), (cron, job)] {
            let create = format!(
                "swarmctl service create -d --name {name} {flags} --stop-signal KILL \
                 --constraint node.hostname=={node} --mount source={name},target=/data \
                 {name} sleep 1000"
            );
            cluster.shell("m1", &create).ok();
        }
        let prune = "swarmctl image prune -af && swarmctl volume prune -af && \
                     swarmctl system prune -af --volumes";
        cluster.shell(node, prune).ok();
        for path in ["/images/json", "/volumes"] {
            assert_eq!(
                existing(&cluster, node, path, &[idle, cron, unused]),
                [idle, cron],
                "{path}"
            );
        }
        cluster.shell("m1", &format!("swarmctl service scale -d {idle}=1")).ok();
        cluster.wait_running("m1", idle, 1);
    }

    // A worker that cannot ask a manager deletes nothing.
    cluster.ctl("w1", &["volume", "create", "spare"]).ok();
    cluster.lab().kill("m1").unwrap();
    for kind in ["volume", "image"] {
        let error = cluster.ctl("w1", &[kind, "prune", "-af"]).failure();
        assert!(error.contains("failed to check whether a service refers to"), "{error}");
    }
    assert_eq!(existing(&cluster, "w1", "/volumes", &["spare"]), ["spare"]);
    cluster.ctl("w1", &["volume", "prune", "-f"]).ok();
}

#[test]
#[ignore = "needs root"]
fn managed_volume_is_pruned_only_after_its_service_is_removed() {
    let cluster = Cluster::with_busybox(1, 0);
    let run = |line: &str| cluster.shell("m1", line).ok();
    cluster.create_idle("db", "--mount source=data,target=/data");
    cluster.wait_running("m1", "db", 1);
    run("swarmctl cluster update --task-history-limit 0 && swarmctl service scale -d db=0");
    let docker = Docker::new(&cluster.docker_socket("m1"));
    eventually("the service is the only user", || {
        let response = docker.delete("/volumes/data")?;
        assert_eq!(response.status, 409, "{response:?}");
        let message = response.body.to_string();
        if message.contains("in use by service db") { Ok(()) } else { Err(message) }
    });
    run("swarmctl service rm db");
    eventually("the volume is pruned", || {
        run("swarmctl volume prune -af");
        let volumes = run("swarmctl volume ls -q");
        if volumes.is_empty() { Ok(()) } else { Err(volumes) }
    });
    assert!(existing(&cluster, "m1", "/volumes", &["data"]).is_empty());
}
