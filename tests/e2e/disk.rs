//! Full disks: running tasks continue, new ones are rejected with a reason, and the node recovers
//! once space is available.

use std::time::{Duration, Instant};

use support::{Cluster, busybox, eventually};

const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];

/// A small tmpfs that a test can fill, mounted over a daemon directory. Mounting it restarts the
/// daemon.
struct SmallDisk<'c> {
    cluster: &'c Cluster,
    node: &'static str,
    dir: String,
}

impl<'c> SmallDisk<'c> {
    fn mount(cluster: &'c Cluster, node: &'static str, subdir: &str, megabytes: u32) -> Self {
        let dir = cluster.state_dir(node).join(subdir).display().to_string();
        let dir = dir.trim_end_matches('/').to_owned();
        cluster.lab().kill(node).expect("failed to kill daemon");
        let disk = Self { cluster, node, dir };
        // The mount is removed together with the lab.
        disk.run(&format!(
            "cp -a $DISK $DISK.old && mount -t tmpfs -o size={megabytes}m small $DISK && \
             cp -a $DISK.old/. $DISK/ && rm -r $DISK.old"
        ));
        cluster.lab().start(node).expect("failed to start daemon");
        disk
    }

    fn run(&self, line: &str) -> String {
        self.cluster.run_on_host(self.node, &format!("set -e; DISK={}; {line}", self.dir)).ok()
    }

    /// Fills the disk until `free_kb` kilobytes remain.
    fn fill(&self, free_kb: u32) {
        let free = "$(df --output=avail -k $DISK | tail -n 1)";
        self.run(&format!("head -c $(({free} - {free_kb}))k /dev/zero > $DISK/others || true"));
    }

    /// Releases the space used by `fill`.
    fn free_space(&self) {
        self.run("rm $DISK/others");
    }
}

fn create_config(cluster: &Cluster, node: &str, name: &str) -> Result<(), String> {
    let outcome = cluster.ctl(node, &["config", "create", name, "/etc/hostname"]);
    if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
}

fn daemon_pids(cluster: &Cluster) -> Vec<i32> {
    MANAGERS
        .map(|node| cluster.find_pid(node, "swarmd").expect("daemon should be running"))
        .to_vec()
}

#[test]
#[ignore = "needs root"]
fn full_manager_disks_reject_only_new_objects() {
    let cluster = Cluster::with_busybox(3, 0);
    cluster.create_service("m1", &["--name", "s", "--replicas", "3", "busybox", "sleep", "1000"]);
    cluster.create_service("m1", &["--name", "old", "busybox", "sleep", "1000"]);
    cluster.wait_running("m1", "s", 3);
    let disks = MANAGERS.map(|node| SmallDisk::mount(&cluster, node, "cluster/raft", 48));
    eventually("the managers are available again", || create_config(&cluster, "m1", "first"));
    let initial_pids = daemon_pids(&cluster);

    for disk in &disks {
        disk.fill(0);
        // If this manager is the leader, it transfers leadership.
        eventually("the other managers accept new objects", || {
            create_config(&cluster, disk.node, disk.node)
        });
        eventually("node ls reports the disk pressure", || {
            let output = cluster.ctl("m1", &["node", "ls"]).stdout;
            let reports_pressure =
                |line: &str| line.contains(disk.node) && line.contains(" left on ");
            if output.lines().any(reports_pressure) { Ok(()) } else { Err(output) }
        });
        disk.free_space();
    }

    disks.iter().for_each(|disk| disk.fill(0));
    let error =
        eventually("new objects are rejected", || match create_config(&cluster, "m2", "more") {
            Ok(()) => Err(cluster.ctl("m2", &["config", "rm", "more"]).ok()),
            Err(error) => Ok(error),
        });
    assert!(
        error.contains("not enough disk space on manager m") && error.contains(" left on "),
        "{error}"
    );
    let scaled = cluster.ctl("m1", &["service", "scale", "-d", "s=5"]).failure();
    assert!(scaled.contains("not enough disk space on manager m"), "{scaled}");
    // A daemon that starts on a full disk behaves the same way.
    cluster.lab().kill("m3").expect("failed to kill daemon");
    cluster.lab().start("m3").expect("failed to start daemon");
    eventually("m3 responds", || {
        let output = cluster.ctl("m3", &["service", "ls", "--format", "{{.Name}}"]);
        if output.stdout.contains("old") { Ok(()) } else { Err(output.stderr) }
    });
    cluster.ctl("m2", &["service", "rm", "old"]).ok();
    cluster.ctl("m1", &["service", "scale", "-d", "s=2"]).ok();
    cluster.wait_running("m3", "s", 2);
    let doctor = cluster.ctl("m1", &["doctor"]);
    assert!(doctor.stdout.contains("no new data is stored"), "{doctor:?}");

    disks.iter().for_each(SmallDisk::free_space);
    eventually("new objects are accepted again", || create_config(&cluster, "m1", "last"));
    cluster.ctl("m1", &["service", "scale", "-d", "s=4"]).ok();
    cluster.wait_running("m1", "s", 4);
    assert_eq!(daemon_pids(&cluster)[..2], initial_pids[..2], "no daemon should have restarted");
}

#[test]
#[ignore = "needs root"]
fn full_worker_disk_rejects_images_and_drops_logs() {
    let cluster = Cluster::with_busybox(1, 1);
    let disk = SmallDisk::mount(&cluster, "w1", "", 200);
    let script = "i=0; while true; do i=$((i+1)); echo line $i; usleep 100000; done";
    let on_worker = ["--constraint", "node.role==worker"];
    let logger = ["--name", "logger", "busybox", "sh", "-c", script];
    cluster.create_service("m1", &[&on_worker[..], &logger[..]].concat());
    cluster.wait_logged("m1", "logger", "line 3");
    let containers = cluster.container_pids();
    let archive = cluster.state_dir("m1").join("other.tar").display().to_string();
    let extract_layer = "IN=$0; tar -xOf $IN $(tar -tf $IN | grep '[.]tar$')";
    let extract_layer = extract_layer.replace("$0", &busybox().display().to_string());
    cluster.run_on_host("m1", &format!("{extract_layer} > {archive}")).ok();
    cluster.ctl("m1", &["image", "import", &archive, "other:1"]).ok();

    // Less than 5% free, but still enough to start tasks.
    disk.fill(7_000);
    let new_service =
        ["--name", "new", "--restart-delay", "1s", "other:1", "/bin/busybox", "sleep", "1000"];
    cluster.create_service("m1", &[&on_worker[..], &new_service[..]].concat());
    let error = cluster.wait_task_error("m1", "new", "not enough disk space");
    assert!(error.error.contains("on node w1: ") && error.error.contains(" left on "), "{error:?}");
    let loaded =
        cluster.ctl("w1", &["image", "load", "-q", "-i", &busybox().display().to_string()]);
    assert!(loaded.failure().contains("not enough disk space"));
    let context = tempfile::tempdir().expect("failed to create temp directory");
    std::fs::write(context.path().join("Dockerfile"), "FROM scratch\nCOPY . /app\n")
        .expect("failed to write Dockerfile");
    let build = ["build", "-t", "app", &context.path().display().to_string()];
    let error = cluster.ctl("w1", &build).failure();
    assert!(error.contains("not enough disk space"), "{error}");
    wait_logs_stalled(&cluster, "logger");

    disk.free_space();
    cluster.ctl("w1", &build).ok();
    cluster.wait_running("m1", "new", 1);
    let log = cluster.wait_logged("m1", "logger", "bytes of output were dropped");
    assert!(log.contains("line 3"), "{log}");
    assert!(
        cluster.container_pids().is_superset(&containers),
        "the container should have kept running"
    );
}

/// Waits until the log of a continuously printing service stops growing, which means its output is
/// being dropped.
fn wait_logs_stalled(cluster: &Cluster, service: &str) {
    const QUIET_PERIOD: Duration = Duration::from_secs(1);
    let mut last = (String::new(), Instant::now());
    eventually("the output is dropped", || {
        let logged = cluster.ctl("m1", &["service", "logs", "--tail", "1", service]).ok();
        if logged != last.0 {
            last = (logged, Instant::now());
        }
        if last.1.elapsed() < QUIET_PERIOD { Err(last.0.clone()) } else { Ok(()) }
    });
}
