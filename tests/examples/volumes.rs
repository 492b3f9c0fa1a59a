//! Measures volume moves against rsync over the same link, and backups against restic. Prints one
//! tab-separated line per metric (name, unit, values) for `cargo xtask bench node/volumes`.
//! Requires root and the binaries in `SWARM_BIN_DIR`.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "benchmarks panic on failure")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use support::{BackgroundProcess, Cluster, Outcome, binary, eventually, isolate_network};

const LARGE_FILES: &str = "for i in $(seq 16); do head -c 125000000 /dev/urandom > f$i; done";
const SMALL_FILES: &str = "for d in $(seq 200); do mkdir d$d; \
    head -c 2000000 /dev/urandom | split -b 2000 -a 3 - d$d/; done";
/// Appends the uptime to a file every 50 ms. Once /data/change exists, also rewrites 1% of the
/// large files in 8 KiB pages.
const WORKLOAD: &str = "(until rm /data/change 2>/dev/null; do usleep 50000; done; \
    for i in $(seq 320); do dd if=/dev/urandom of=/data/f$((i % 16 + 1)) bs=8k count=8 \
    seek=$((RANDOM % 15000)) conv=notrunc 2>/dev/null; done) & \
    while :; do read now _ < /proc/uptime; echo $now >> /data/alive; usleep 50000; done";

fn main() {
    isolate_network();
    let cluster = Cluster::on_lan(1, 2);
    let scratch = cluster.lab().dir().join("scratch");
    std::fs::create_dir_all(scratch.join("target")).unwrap();
    let target = scratch.join("target").display().to_string();
    cluster
        .ctl(
            "m1",
            &["backup-target", "create", "--local", "--cluster-snapshots=false", "disk", &target],
        )
        .ok();
    for (name, label, files) in
        [("large", "2 GB", LARGE_FILES), ("small", "200,000 files", SMALL_FILES)]
    {
        let data = create_volume(&cluster, name, files);
        compare_backups(&cluster, name, label, &data, &scratch);
        compare_moves(&cluster, name, label, &data, &scratch);
        cluster.ctl("m1", &["service", "rm", name]).ok();
    }
}

/// Creates a service with a volume on w1, and returns the volume's directory.
fn create_volume(cluster: &Cluster, name: &str, files: &str) -> PathBuf {
    cluster.ctl("w1", &["volume", "create", name]).ok();
    let data = data_dir(cluster, "w1", name);
    shell(&data, files);
    let mount = format!("src={name},dst=/data");
    cluster.create_service(
        "m1",
        &["--name", name, "--mount", &mount, "busybox", "sh", "-c", WORKLOAD],
    );
    cluster.wait_running("m1", name, 1);
    assert_eq!(cluster.task_hosts("m1", name), ["w1"]);
    data
}

fn compare_backups(cluster: &Cluster, name: &str, label: &str, data: &Path, scratch: &Path) {
    let restic = format!(
        "RESTIC_PASSWORD=x RESTIC_REPOSITORY=repository {} -q --no-cache",
        binary("swarmd-restic").display()
    );
    let backup = ["volume", "backup", "create", name, "--before", "date > /data/dump"];
    shell(scratch, &format!("{restic} init"));

    for kind in ["backup", "unchanged backup"] {
        let peer = measure(|| shell(scratch, &format!("{restic} backup {}", data.display())));
        let ours = measure(|| cluster.ctl("m1", &backup).ok());
        print_comparison(&format!("{kind}, {label}"), &ours, &[("restic", peer)]);
    }
    shell(scratch, "rm -rf repository target/volumes/*");
}

/// Measures rsync from w1 to w2, unencrypted and over SSH.
fn measure_rsync(cluster: &Cluster, data: &Path, scratch: &Path) -> [Measurement; 2] {
    let (dir, address) = (scratch.display(), cluster.address("w2"));
    let config =
        format!("[m]\npath = {dir}/copy\nread only = no\nuid = 0\ngid = 0\nuse chroot = no\n");
    std::fs::write(scratch.join("rsyncd.conf"), config).unwrap();
    shell(scratch, "mkdir -p copy; test -e key || ssh-keygen -q -t ed25519 -N '' -f key");
    let _servers = [
        format!("exec rsync --daemon --no-detach --config {dir}/rsyncd.conf"),
        format!(
            "mkdir -p /run/sshd; exec /usr/sbin/sshd -D -f /dev/null -h {dir}/key \
             -o StrictModes=no -o AuthorizedKeysFile={dir}/key.pub"
        ),
    ]
    .map(|line| {
        BackgroundProcess::start(cluster.lab().command("w2", "sh").unwrap().args(["-c", &line]))
    });
    // AES-GCM, which a move uses too, is faster than the default cipher.
    let ssh = format!(
        "-e 'ssh -F /dev/null -i {dir}/key -c aes128-gcm@openssh.com -o StrictHostKeyChecking=no \
         -o UserKnownHostsFile=/dev/null' {address}:{dir}/copy"
    );
    [format!("rsync://{address}/m"), ssh].map(|destination| {
        eventually("the server listens", || {
            let outcome = cluster.run_on_host("w1", &format!("rsync {destination}"));
            if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
        });
        // A move is durable when it completes, so the baseline includes a sync.
        let rsync = format!("rsync -aHAXS {}/ {destination} && sync -f {dir}", data.display());
        let measurement = measure(|| cluster.run_on_host("w1", &rsync).ok());
        shell(scratch, "rm -rf copy; mkdir copy");
        measurement
    })
}

fn compare_moves(cluster: &Cluster, name: &str, label: &str, data: &Path, scratch: &Path) {
    let [plain, ssh] = measure_rsync(cluster, data, scratch);
    shell(data, "echo > alive");
    let ours = measure(|| {
        if data.join("f1").exists() {
            shell(data, "touch change");
        }
        cluster.ctl("m1", &["volume", "move", name, "w2"]).ok()
    });
    let peers = [("rsync", plain), ("rsync over SSH", ssh)];
    print_comparison(&format!("move, {label}"), &ours, &peers);
    println!("move, {label}: downtime\ts\t{:.2}", downtime(&data_dir(cluster, "w2", name)));
}

/// Returns the longest gap between the workload's timestamps, in seconds.
fn downtime(data: &Path) -> f64 {
    let read = || std::fs::read_to_string(data.join("alive")).unwrap();
    let copied = read().len();
    eventually("the new task writes", || {
        (read().len() > copied).then_some(()).ok_or(String::new())
    });
    let times: Vec<f64> = read().lines().filter_map(|line| line.parse().ok()).collect();
    times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
}

struct Measurement {
    seconds: f64,
    /// Highest resident set size of any `swarmd-volume` process, or of a restic that it runs.
    peak_kib: u32,
}

fn measure(action: impl FnOnce() -> String) -> Measurement {
    shell(Path::new("/"), "sync");
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let sampler = scope.spawn(|| {
            let mut peak = 0;
            while !done.load(Ordering::Relaxed) {
                peak = peak.max(peak_worker_kib());
                std::thread::sleep(Duration::from_millis(200));
            }
            peak
        });
        let start = Instant::now();
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(action));
        let seconds = start.elapsed().as_secs_f64();
        done.store(true, Ordering::Relaxed);
        assert!(result.is_ok(), "the measured command failed");
        Measurement { seconds, peak_kib: sampler.join().unwrap() }
    })
}

fn peak_worker_kib() -> u32 {
    let peak = |entry: std::fs::DirEntry| {
        let status = std::fs::read_to_string(entry.path().join("status")).ok()?;
        let names = ["Name:\tswarmd-volume\n", "Name:\trestic\n"];
        let fields = names.iter().find_map(|name| status.strip_prefix(name))?;
        fields.split_once("VmHWM:")?.1.split_whitespace().next()?.parse().ok()
    };
    std::fs::read_dir("/proc").unwrap().flatten().filter_map(peak).max().unwrap_or(0)
}

fn print_comparison(label: &str, ours: &Measurement, peers: &[(&str, Measurement)]) {
    println!("{label}\ts\t{:.2}", ours.seconds);
    for (peer_name, peer) in peers {
        println!("{label}: {peer_name}\ts\t{:.2}", peer.seconds);
        println!("{label}: time relative to {peer_name}\tx\t{:.2}", ours.seconds / peer.seconds);
    }
    println!("{label}: peak memory\tMB\t{:.0}", f64::from(ours.peak_kib) * 1.024e-3);
}

fn data_dir(cluster: &Cluster, node: &str, volume: &str) -> PathBuf {
    cluster.ctl(node, &["volume", "inspect", volume, "--format", "{{.Mountpoint}}"]).ok().into()
}

fn shell(dir: &Path, line: &str) -> String {
    Outcome::run(Command::new("sh").args(["-c", line]).current_dir(dir)).ok()
}
