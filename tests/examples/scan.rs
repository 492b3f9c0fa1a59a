//! Measures `swarmctl scan` with 1,000 services, including the start of the command. The services
//! have no tasks, and share 20 images with 200 findings each, which the real Syft and Grype
//! produce. Prints one tab-separated line per metric (name, unit, values) for
//! `cargo xtask bench scan`.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "benchmarks panic on failure")]

use std::time::{Duration, Instant};

use support::{Cluster, eventually_within};

const SERVICES: usize = 1_000;
const IMAGES: usize = 20;
const FINDINGS: usize = 200;
const SAMPLES: usize = 20;
/// Timeout for the scans of all images.
const SCAN_TIMEOUT: Duration = Duration::from_secs(900);

fn main() {
    let cluster = Cluster::with_busybox(1, 0);
    cluster.set_up_local_scanners("m1");
    let ids: Vec<String> = (0..FINDINGS).map(|n| format!("CVE-2099-{n:04}")).collect();
    let vulnerabilities: Vec<_> = ids.iter().map(|id| (id.as_str(), "high")).collect();
    cluster.import_planted_database("m1", &vulnerabilities);
    deploy(&cluster);
    let affected = ["scan", "--cve", &ids[0], "-q"];
    eventually_within(SCAN_TIMEOUT, "all services are scanned", || {
        let count = cluster.ctl("m1", &affected).stdout.lines().count();
        if count == SERVICES { Ok(()) } else { Err(format!("{count} of {SERVICES}")) }
    });
    measure(&cluster, "scan --cve, all services affected", &["scan", "--cve", &ids[0]]);
    measure(&cluster, "scan --cve, no service affected", &["scan", "--cve", "CVE-2000-0000"]);
    measure(&cluster, "scan", &["scan"]);
}

fn deploy(cluster: &Cluster) {
    cluster.build_planted_image("m1", "app");
    for image in 0..IMAGES {
        let dockerfile = format!("printf 'FROM app\\nLABEL image={image}\\n'");
        cluster.shell("m1", &format!("{dockerfile} | swarmctl build -t app{image} -")).ok();
    }
    for service in 0..SERVICES {
        let (name, image) = (format!("s{service}"), format!("app{}", service % IMAGES));
        let create =
            ["service", "create", "-d", "--replicas", "0", "--name", &name, &image, "true"];
        cluster.ctl("m1", &create).ok();
    }
}

fn measure(cluster: &Cluster, name: &str, args: &[&str]) {
    let sample = |_| {
        let start = Instant::now();
        cluster.ctl("m1", args).ok();
        format!("{:.1}", start.elapsed().as_secs_f64() * 1e3)
    };
    let samples: Vec<String> = (0..SAMPLES).map(sample).collect();
    println!("{name}\tms\t{}", samples.join(","));
}
