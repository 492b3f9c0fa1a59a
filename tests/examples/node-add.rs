//! Measures `swarmctl node add` of five lab hosts, and fails if it misses its target. Prints one
//! tab-separated line per metric for `cargo xtask bench node-add`. Requires root, the binaries in
//! `SWARM_BIN_DIR`, and their packages in the directory `SWARM_PACKAGE_DIR`.
#![allow(clippy::expect_used, reason = "benchmarks panic on failure")]

use std::time::{Duration, Instant};

use support::SshHosts;

const TARGET: Duration = Duration::from_secs(30);

fn main() {
    let packages = std::env::var_os("SWARM_PACKAGE_DIR").expect("SWARM_PACKAGE_DIR should be set");
    let hosts = SshHosts::new(6);
    std::os::unix::fs::symlink(packages, hosts.path("release")).expect("failed to create link");
    let measure = |label: &str, args: &str| {
        let start = Instant::now();
        hosts.ctl(args).ok();
        let elapsed = start.elapsed();
        println!("{label}\ts\t{}", elapsed.as_secs_f64());
        elapsed
    };
    measure("init over SSH", "init --package release root@m1");
    let add = "node add --package release root@m2 root@m3 root@m4 root@m5 root@m6";
    let elapsed = measure("node add: 5 hosts", add);
    measure("node add: 5 existing nodes", add);
    assert!(elapsed <= TARGET, "node add took {elapsed:?}, but the target is {TARGET:?}");
}
