//! The cluster-wide view of vulnerabilities, with the real Syft and Grype.

use std::time::Duration;

use support::{Cluster, eventually, eventually_within, fetch};

/// Time allowed for a scan, or for copying the scanners, on a busy host.
const SCAN_TIMEOUT: Duration = Duration::from_secs(180);

/// Waits until the output of a command contains `text`, and returns it.
fn wait_for(cluster: &Cluster, node: &str, command: &str, text: &str) -> String {
    eventually_within(SCAN_TIMEOUT, &format!("'{command}' prints {text}"), || {
        let outcome = cluster.shell(node, command);
        let output = outcome.stdout.clone();
        if output.contains(text) { Ok(output) } else { Err(output + &outcome.stderr) }
    })
}

#[test]
#[ignore = "needs root, grype, python3, syft"]
fn names_the_affected_service_across_a_leader_change() {
    let cluster = Cluster::with_flags(2, 0, "--metrics-addr 127.0.0.1:9323");
    let error = cluster.shell("m2", "swarmctl scan").failure();
    assert!(error.contains("swarmctl scan setup"), "{error}");
    cluster.set_up_local_scanners("m1");
    let error = cluster.shell("m2", "swarmctl scan --cve CVE-2099-0001").failure();
    assert!(error.contains("no vulnerability database"), "{error}");

    cluster.import_planted_database("m1", &[("CVE-2099-0001", "critical")]);
    cluster.build_planted_image("m1", "app");
    cluster.shell("m1", "swarmctl notification create ops http://127.0.0.1:9/").ok();
    cluster.shell("m1", "swarmctl service create --name web app sleep 1000").ok();
    cluster.create_idle("other", "");
    let rows = "swarmctl scan --cve cve-2099-0001 --format \
                '{{.Service}} {{.Tasks}} {{.Severity}} {{.Package}} {{.FixedVersion}}'";
    wait_for(&cluster, "m2", "swarmctl scan --format '{{.Service}} {{.State}}'", "other scanned");
    assert_eq!(wait_for(&cluster, "m2", rows, "web").trim(), "web 1 critical planted 1.0-2");
    let events = "swarmctl events --since 1h --until 0s --filter event=vulnerability";
    wait_for(&cluster, "m1", events, "ids=CVE-2099-0001");
    let pending = "swarmctl notification ls --format '{{.Pending}}'";
    wait_for(&cluster, "m1", pending, "1");
    let scrape = || fetch("127.0.0.1", 9323, "localhost/metrics");
    let sample = "swarm_service_vulnerabilities{service=\"web\",severity=\"critical\"} 1";
    eventually("the leader exports the finding", || {
        match cluster.lab().run_in_netns(&cluster.leader("m1")?, scrape).unwrap() {
            Ok(metrics) if metrics.contains(sample) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });

    // The new leader has the same reports.
    let scanned_at = "swarmctl scan --format '{{.Service}} {{.ScannedAt}}'";
    let before = cluster.shell("m1", scanned_at).ok();
    let dir = cluster.state_dir("m2");
    let count = format!("find {} -name '*.sbom' -o -name '*.report' | wc -l", dir.display());
    wait_for(&cluster, "m2", &count, "4");
    cluster.shell("m2", "swarmctl node demote m1").ok();
    wait_for(
        &cluster,
        "m2",
        "swarmctl node ls --format '{{.Hostname}} {{.ManagerStatus}}'",
        "m2 Leader",
    );
    wait_for(&cluster, "m2", scanned_at, &before);
}
