//! `swarmctl lab`: `up` creates a cluster, `fault` breaks it, and `down` removes it completely.

use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use support::{Cluster, Outcome, binary};

/// Lists the mounts, processes and links that belong to labs on this machine.
fn lab_artifacts(root: &str) -> String {
    let links = Outcome::run(Command::new("ip").args(["-br", "link"])).stdout;
    let mounts = std::fs::read_to_string("/proc/self/mounts").expect("/proc");
    let mut artifacts: Vec<String> =
        mounts.lines().filter(|l| l.contains(root)).map(str::to_owned).collect();
    let processes = Outcome::run(Command::new("ps").args(["-eo", "args"])).stdout;
    artifacts.extend(processes.lines().filter(|l| l.contains(root)).map(str::to_owned));
    artifacts.push(format!("{} links", links.lines().filter(|l| l.starts_with("lab-")).count()));
    artifacts.join("\n")
}

#[test]
#[ignore = "needs root, ps"]
fn up_creates_cluster_and_down_cleans_up() {
    let cluster = Cluster::with_busybox(3, 1);
    let nodes = cluster.ctl("m1", &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]).ok();
    assert_eq!(nodes, "m1 Ready\nm2 Ready\nm3 Ready\nw1 Ready");
    cluster
        .ctl(
            "m2",
            &[
                "service",
                "create",
                "-q",
                "--name",
                "s",
                "--replicas",
                "4",
                "busybox",
                "sleep",
                "1000",
            ],
        )
        .ok();
    assert_eq!(
        cluster.running_tasks("w1", "s").len(),
        0,
        "a worker should not be able to list tasks"
    );
    assert_eq!(cluster.running_tasks("m3", "s").len(), 4);
    let log = std::fs::read_to_string(cluster.lab().log_path("w1").unwrap()).unwrap();
    assert!(cluster.lab_command("logs", &["w1"]).ok().starts_with(log.lines().next().unwrap()));
    let root = cluster.state_dir("m1").ancestors().nth(3).expect("root").display().to_string();
    assert!(lab_artifacts(&root).contains("swarmd"));
    cluster.lab_command("down", &[]).ok();
    let remaining = lab_artifacts(&root);
    assert!(!remaining.contains(&root), "{remaining}");
}

#[test]
#[ignore = "needs root"]
fn up_without_capabilities_names_them_and_creates_nothing() {
    let root = tempfile::tempdir().unwrap();
    for capability in ["sys_admin", "net_admin"] {
        let mut up = Command::new("setpriv");
        up.args(["--inh-caps=-all", &format!("--bounding-set=-{capability}")]);
        up.arg(binary("swarmctl")).args(["lab", "up"]).env("SWARM_LAB_ROOT", root.path());

        let error = Outcome::run(&mut up).failure();

        assert!(error.contains("CAP_SYS_ADMIN and CAP_NET_ADMIN"), "{error}");
        assert_eq!(root.path().read_dir().unwrap().count(), 0);
    }
}

/// Whether the kernel pins a new mount namespace can depend on the CPUs that created it and its
/// parent, so the parent is created on each of the first two CPUs.
#[test]
#[ignore = "needs root"]
fn up_works_in_the_mount_namespace_of_a_container() {
    let root = tempfile::tempdir_in("/var/tmp").unwrap();
    let script = r#"
        cpus=$(taskset --cpu-list --pid $$ | sed 's/.* //')
        for cpu in $(echo "$cpus" | tr ,- '  ' | cut -d' ' -f1,2); do
            taskset --cpu-list "$cpu" unshare --mount taskset --cpu-list "$cpus" sh -c \
                '"$0" lab up --managers 1 --workers 3 --no-cluster; status=$?
                 "$0" lab down && exit $status' "$0" || exit
        done"#;

    let mut shell = Command::new("sh");
    shell.args(["-c", script]).arg(binary("swarmctl"));
    Outcome::run(shell.env("SWARM_LAB_ROOT", root.path()).env("SWARM_LAB", "nested")).ok();
}

#[test]
#[ignore = "needs root, iptables"]
fn faults_change_delay_clock_and_disk_until_healed() {
    let cluster = Cluster::with_network(1, 1, &["--disk-size", "256", "--no-cluster"]);
    let lab = |line: &str| cluster.shell("m1", &format!("swarmctl lab {line}")).ok();

    // A TCP handshake takes one round trip. Only the lower bound is certain on a busy machine.
    lab("fault delay w1 150");
    let listener = cluster.lab().run_in_netns("w1", || TcpListener::bind("0.0.0.0:7000"));
    let _listener = listener.unwrap().unwrap();
    let start = Instant::now();
    let address = format!("{}:7000", cluster.address("w1"));
    cluster.lab().run_in_netns("m1", || TcpStream::connect(&address)).unwrap().unwrap();
    assert!(start.elapsed() >= Duration::from_millis(300));

    lab("fault clock m1 -31622400");
    let created = cluster.shell("m1", "swarmctl volume create vol >/dev/null && date +%Y").ok();
    let time = cluster.ctl("m1", &["volume", "inspect", "--format", "{{.CreatedAt}}", "vol"]).ok();
    assert!(time[..4] < created[..], "{time}");

    let state = cluster.state_dir("w1");
    lab("snapshot w1");
    std::fs::write(state.join("later"), "").unwrap();
    lab("fault revert-disk w1");
    assert!(!state.join("later").exists());

    let write = || std::fs::write(state.join("data"), vec![0; 16 << 20]);
    lab("fault full-disk w1");
    assert!(write().is_err());
    assert_eq!(lab("fault").lines().count(), 4);

    lab("heal");
    write().unwrap();
    assert_eq!(lab("fault"), "");
}
