//! Standby refreshes and `volume failover`.

mod qualification;

use support::{Cluster, eventually};

use super::{
    DESCRIBE, assert_fails, create_stateful, data_dir, describe, exec, mount_volume_dir, populate,
    wait_output,
};

#[test]
#[ignore = "needs root, mkfs.xfs, python3"]
fn fails_over_only_to_an_intact_copy() {
    let cluster = Cluster::with_busybox(1, 1);
    let image = cluster.lab().dir().join("m1.img").display().to_string();
    cluster.run_on_host("m1", &format!("truncate -s 512M {image} && mkfs.xfs -q {image}")).ok();
    mount_volume_dir(&cluster, "m1", &format!("-o loop {image}"));
    create_stateful(&cluster, "db", "w1", "");
    let source = data_dir(&cluster, "w1", "db");
    populate(&source);
    let container = exec(&cluster, "db", "hostname");

    set_interval(&cluster, "1h");
    wait_output(&cluster, "volume ls", "standby on m1 from");
    assert_fails(&cluster, "volume failover -y db", "loses nothing");

    // The managers do not know of this filesystem, so only the node can report that it is full.
    let dir = cluster.state_dir("m1").join("volumes").display().to_string();
    let free_bytes = "$(df -B1 --output=avail . | tail -n 1)";
    let fill = format!("cd {dir} && fallocate -l $(({free_bytes} - 1000000)) .filler");
    cluster.run_on_host("m1", &fill).ok();
    assert_fails(&cluster, "volume failover -y --force db", "not enough disk space on node m1");
    cluster.run_on_host("m1", &format!("rm {dir}/.filler")).ok();

    let copies = cluster.state_dir("m1").join("volumes/.copies/*.staged/_data");
    let copies = copies.display();
    let damage = format!("cd {copies} && dd if=/dev/zero of=sub/random count=1 conv=notrunc");
    cluster.run_on_host("m1", &damage).ok();
    assert_fails(&cluster, "volume failover -y --force db", "is corrupt");
    wait_output(&cluster, "volume ls", "the last failover failed");
    assert_eq!(exec(&cluster, "db", "hostname"), container);

    // Once both directories have the new file, one of them is the standby copy.
    exec(&cluster, "db", "echo new > /data/marker");
    let expected = describe(&source);
    set_interval(&cluster, "1s");
    eventually("two refreshes have run", || {
        let markers = cluster.run_on_host("m1", &format!("cat {copies}/marker")).stdout;
        if markers.matches("new").count() == 2 { Ok(()) } else { Err(markers) }
    });

    let outcome = cluster.shell("m1", "swarmctl volume failover -y --force db");
    assert!(outcome.stderr.contains("ago) will be lost"), "{outcome:#?}");
    outcome.ok();
    assert_eq!(cluster.task_hosts("m1", "db"), ["m1"]);
    // The filesystem is mounted only in the namespace of the host.
    let line = format!("cd {} && {DESCRIBE}", data_dir(&cluster, "m1", "db").display());
    assert_eq!(cluster.run_on_host("m1", &line).ok(), expected);

    wait_output(&cluster, "volume ls", "standby on w1 from");
    discard_kept_copy(&cluster, "db", "w1");
}

fn set_interval(cluster: &Cluster, interval: &str) {
    let mount = format!("src=db,dst=/data,volume-label=swarm.standby.every={interval}");
    cluster.ctl("m1", &["service", "update", "-d", "--mount-add", &mount, "db"]).ok();
}

/// Returns a field of the volume's copy with this status.
fn copy_field(cluster: &Cluster, volume: &str, status: &str, field: &str) -> Option<String> {
    let format = format!("{{{{.Status}}}} {{{{.{field}}}}}");
    let rows = cluster.ctl("m1", &["volume", "copy", "ls", "--format", &format, volume]).ok();
    rows.lines().find_map(|row| Some(row.strip_prefix(status)?.trim().to_owned()))
}

/// Discards the copy that a failover has left on `node`, and waits for its deletion.
fn discard_kept_copy(cluster: &Cluster, volume: &str, node: &str) {
    assert_eq!(copy_field(cluster, volume, "kept", "Node").as_deref(), Some(node));
    let id = copy_field(cluster, volume, "kept", "ID").unwrap();
    cluster.ctl("m1", &["volume", "copy", "rm", "-y", volume, &id]).ok();

    let dir = cluster.state_dir(node).join("volumes/.copies");
    let list = format!("grep -l '\"name\":\"{volume}\"' {}/*.retired/volume.json", dir.display());
    eventually("the kept copy is deleted", || match cluster.run_on_host(node, &list).stdout {
        found if found.is_empty() => Ok(()),
        found => Err(found),
    });
}
