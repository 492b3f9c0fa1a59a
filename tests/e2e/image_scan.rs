//! `image scan` and `image sbom` with the real Syft and Grype.

use support::Cluster;

#[test]
#[ignore = "needs root, grype, python3, syft"]
fn scans_an_image_that_only_a_worker_has() {
    let cluster = Cluster::new(1, 1);
    cluster.load_busybox("w1");
    cluster.build_planted_image("w1", "app");
    let succeed = |node, line: &str| cluster.shell(node, line).ok();
    let assert_fails = |node, line: &str, expected: &str| {
        let error = cluster.shell(node, line).failure();
        assert!(error.contains(expected), "{line}: {error}");
    };
    assert_fails("w1", "swarmctl image sbom app", "swarmctl scan setup");
    assert_fails("m1", "swarmctl scan setup --syft /bin/true", "did not report a version of syft");
    cluster.set_up_local_scanners("m1");
    assert_fails("w1", "swarmctl image scan app", "no vulnerability database");
    for (format, marker) in [("spdx", "spdxVersion"), ("cyclonedx", "bomFormat")] {
        let sbom = succeed("w1", &format!("swarmctl image sbom --format {format} app"));
        assert!(sbom.contains(marker) && sbom.contains("pkg:deb/debian/planted@1.0-1"), "{sbom}");
        assert!(sbom.contains("pkg:deb/debian/busybox-static@"), "{sbom}");
    }

    cluster.import_planted_database("m1", &[("CVE-2099-0001", "high")]);
    assert_fails("m1", "swarmctl scan db import /bin/true", "invalid database");
    let template = "'{{.ID}} {{.Severity}} {{.Package}} {{.FixedVersion}}'";
    let rows =
        succeed("w1", &format!("swarmctl image scan --fail-on critical --format {template} app"));
    assert_eq!(rows.trim(), "CVE-2099-0001 high planted 1.0-2");
    let failed = cluster.shell("w1", "swarmctl image scan --fail-on high app");
    assert!(failed.code == Some(1) && failed.stdout.contains("CVE-2099-0001"), "{failed:?}");
    assert!(failed.stderr.contains("1 vulnerability of severity high"), "{failed:?}");
    succeed("w1", "tar -cT /dev/null | swarmctl image import - empty");
    let failed = cluster.shell("w1", "swarmctl image scan --fail-on high empty");
    assert!(failed.code == Some(1) && failed.stderr.contains("inconclusive"), "{failed:?}");
    succeed("w1", "swarmctl image scan --fail-on high --allow-incomplete empty");
    assert!(succeed("m1", "swarmctl scan db status").contains("m1 (ready)"));

    // A damaged database fails one scan, and is then unpacked again.
    let state_dir = cluster.state_dir("m1");
    let find = format!("find {} -path '*/databases/*.db'", state_dir.display());
    assert_ne!(succeed("m1", &format!("{find} -print -exec truncate -s 5000 {{}} +")).trim(), "");

    support::eventually("a scan succeeds again", || {
        let scan = cluster.shell("w1", "swarmctl image scan app");
        if scan.stdout.contains("CVE-2099-0001") { Ok(()) } else { Err(format!("{scan:?}")) }
    });
    assert_eq!(succeed("m1", &format!("{find} -size 5000c")).trim(), "");
}
