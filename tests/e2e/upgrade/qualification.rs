//! The slow scenarios, which `cargo xtask qualify upgrade` runs.

mod reboot;

use std::time::Duration;

use support::{eventually, eventually_within, under_route_load};

use super::{Fixture, assert_fails};
use crate::fast_path::wait_for_fast_path;

/// The helpers that hand over to their new version while they serve traffic.
const HELPERS: [&str; 2] = ["swarmd-dns", "swarmd-proxy"];
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(180);

impl Fixture {
    /// Adds a singleton to each of the `nodes`. CI has none, because a restart can outlast a lease
    /// on an overloaded machine.
    fn with_singletons(self, nodes: &[&str]) -> Self {
        for node in nodes {
            let name = format!("db-{node}");
            let flags = format!("--singleton --constraint node.hostname=={node}");
            self.cluster.create_idle(&name, &flags);
            self.cluster.wait_running("m1", &name, 1);
        }
        self
    }

    /// Waits until the status, as `node` reports it, has a line with all of the `words`.
    fn wait_for_status(&self, node: &str, words: &[&str]) {
        eventually_within(UPGRADE_TIMEOUT, &format!("the status has {words:?}"), || {
            let status = self.cluster.ctl(node, &["cluster", "upgrade", "status"]).stdout;
            let is_found = status.lines().any(|line| words.iter().all(|word| line.contains(word)));
            if is_found { Ok(()) } else { Err(status) }
        });
    }

    fn start_upgrade(&self) {
        self.run(&["--detach", self.releases.working().to_str().unwrap()]).ok();
    }
}

#[test]
#[ignore = "needs root"]
fn upgrade_rollback_upgrade_and_finalize_lose_no_request() {
    let fixture = Fixture::new(3, 2, &[]).with_singletons(&["m1", "w2"]);
    let Fixture { cluster, releases, .. } = &fixture;
    let release = releases.working();

    cluster.create_web("site", "--route http://site.test:80 --replicas 2");
    cluster.wait_running("m1", "site", 2);
    let proxies = [cluster.address("m1")];
    eventually("the route is served", || {
        let (load, ()) = under_route_load(&proxies, "site.test", 20, || fixture.wait_for_mesh());
        if load.total() > 0 && load.failed.is_empty() { Ok(()) } else { Err(load.to_string()) }
    });

    // Neither m2 nor w1 is behind NAT.
    cluster.shell("m1", "swarmctl cluster update --inline-encryption").ok();
    cluster.shell("m1", "swarmctl network create backend").ok();
    cluster.create_web("api", "--network backend --mode global");
    cluster.wait_running("m1", "api", fixture.nodes.len());
    let [client, server] = ["m2", "w1"].map(|node| cluster.wait_container("api", node));
    let assert_fast_path = || wait_for_fast_path(cluster, "backend", &client, &server);
    assert_fast_path();

    for name in HELPERS {
        releases.replace_helper(name);
    }

    let scenario = || {
        fixture.upgrade(&release).ok();
        fixture.assert_versions(&releases.new_version);
        assert_fast_path();
        for name in HELPERS {
            eventually("the new helper runs", || {
                if releases.is_new_helper_running(name) { Ok(()) } else { Err(name.to_owned()) }
            });
        }

        fixture.run(&["rollback"]).ok();
        fixture.assert_versions(&releases.old_version);
        assert_fast_path();

        fixture.upgrade(&release).ok();
        fixture.run(&["finalize"]).ok();
        assert_fails(fixture.run(&["rollback"]), "was finalized");
        fixture.assert_versions(&releases.new_version);
    };
    let (load, ()) =
        under_route_load(&proxies, "site.test", 20, || fixture.without_disruption(scenario));

    println!("route: {load}");
    assert!(load.total() > 0 && load.failed.is_empty(), "{load}\n{:#?}", load.failed);
    fixture.wait_for_status("m1", &["Upgrade from", "finalized"]);
}

#[test]
#[ignore = "needs root"]
fn failed_checks_change_nothing() {
    let fixture = Fixture::new(1, 1, &["--disk-size", "256"]);
    let Fixture { cluster, releases, .. } = &fixture;
    let release = releases.working();
    let daemons = || ["m1", "w1"].map(|node| cluster.lab().start(node).unwrap());
    let before = daemons();

    let plan = fixture.run(&["--dry-run", release.to_str().unwrap()]).ok();
    assert!(plan.contains("Step 1: m1\nStep 2: w1"), "{plan}");
    assert_fails(fixture.upgrade(&releases.forged()), "signature");
    assert_fails(fixture.upgrade(&releases.skipping()), "too new");
    assert_fails(fixture.run(&["rollback"]), "no upgrade");

    cluster.lab_command("fault", &["full-disk", "w1"]).ok();
    assert_fails(fixture.upgrade(&release), "w1: not enough disk space");

    cluster.lab_command("cut", &["w1"]).ok();
    eventually("w1 is down", || {
        let nodes = cluster.ctl("m1", &["node", "ls"]).ok();
        if nodes.contains("Down") { Ok(()) } else { Err(nodes) }
    });
    assert_fails(fixture.upgrade(&release), "reachable (w1)");

    assert_eq!(daemons(), before);
    assert!(fixture.nodes.iter().all(|node| !cluster.state_dir(node).join("upgrade").exists()));
    assert!(!fixture.run(&["status"]).ok().contains("Upgrade from"));
}

#[test]
#[ignore = "needs root"]
fn node_that_crashes_or_has_no_traffic_reinstalls_the_old_version() {
    let fixture = Fixture::new(1, 1, &[]).with_singletons(&["m1", "w1"]);
    let containers = fixture.cluster.container_pids();

    fixture.without_disruption(|| {
        assert_fails(fixture.upgrade(&fixture.releases.crashing()), "m1: the daemon exited");
    });

    assert_fails(fixture.upgrade(&fixture.releases.isolating()), "m1: no traffic passes to w1");

    fixture.assert_versions(&fixture.releases.old_version);
    fixture.wait_for_mesh();
    assert_eq!(fixture.cluster.container_pids(), containers);
    let doctor = fixture.cluster.ctl("m1", &["doctor"]);
    assert!(doctor.stdout.contains("no traffic passes to w1"), "{doctor:?}");
}

#[test]
#[ignore = "needs root"]
fn node_that_cannot_start_containers_reinstalls_the_old_version() {
    let fixture = Fixture::new(1, 1, &[]);
    let releases = &fixture.releases;
    releases.break_helper("swarmd-shim");

    fixture.without_disruption(|| {
        assert_fails(fixture.upgrade(&releases.working()), "m1: failed to run a test container");
    });
    fixture.assert_versions(&releases.old_version);
}

#[test]
#[ignore = "needs root"]
fn upgrade_resumes_after_a_leader_change_and_a_power_failure() {
    let fixture = Fixture::new(3, 1, &[]);
    let lab = fixture.cluster.lab();
    fixture.start_upgrade();

    fixture.wait_for_status("m1", &["m2", "verifying"]);
    lab.kill("m1").unwrap();
    eventually("another manager leads", || match fixture.cluster.leader("m3")? {
        leader if leader == "m1" => Err(leader),
        _ => Ok(()),
    });
    lab.start("m1").unwrap();

    // This also kills the installer.
    fixture.wait_for_status("m3", &["w1", "verifying"]);
    lab.power_off("w1").unwrap();
    lab.up(&|_| {}).unwrap();

    fixture.wait_for_status("m3", &["Upgrade from", "completed"]);
    fixture.assert_versions(&fixture.releases.new_version);
}

#[test]
#[ignore = "needs root"]
fn rollback_continues_past_a_worker_that_rejects_it() {
    let fixture = Fixture::new(1, 1, &[]);
    fixture.upgrade(&fixture.releases.working()).ok();

    // A worker that joins with the new version has no such directory either.
    std::fs::remove_dir_all(fixture.cluster.state_dir("w1").join("upgrade")).unwrap();

    assert_fails(fixture.run(&["rollback"]), "w1: 'cluster upgrade' did not upgrade this node");
    fixture.wait_for_status("m1", &["manager", &fixture.releases.old_version]);
    fixture.wait_for_status("m1", &["worker", &fixture.releases.new_version]);
}

#[test]
#[ignore = "needs root"]
fn ten_nodes_upgrade_without_disruption() {
    let fixture = Fixture::new(3, 7, &[]).with_singletons(&["w1"]);
    let release = fixture.releases.working();

    fixture.without_disruption(|| {
        fixture.upgrade(&release).ok();
    });
    fixture.assert_versions(&fixture.releases.new_version);
}

#[test]
#[ignore = "needs root"]
fn restart_of_a_minute_stops_no_task() {
    let fixture = Fixture::new(1, 1, &[]).with_singletons(&["m1", "w1"]);
    let holds = tempfile::TempDir::new_in("/var/tmp").unwrap();
    for node in &fixture.nodes {
        std::fs::write(holds.path().join(node), "").unwrap();
    }
    let release = fixture.releases.slow(holds.path());
    let containers = fixture.cluster.container_pids();

    fixture.run(&["--detach", release.to_str().unwrap()]).ok();
    for node in ["m1", "w1"] {
        eventually_within(UPGRADE_TIMEOUT, &format!("the daemon of {node} has stopped"), || {
            let format = "{{.Server.Version}}";
            let version = fixture.cluster.ctl(node, &["version", "--format", format]).stdout;
            if version.contains("+swarmd-") { Err(version) } else { Ok(()) }
        });
        std::thread::sleep(Duration::from_secs(60));
        std::fs::remove_file(holds.path().join(node)).unwrap();
    }

    fixture.wait_for_status("m1", &["Upgrade from", "completed"]);
    assert_eq!(fixture.cluster.container_pids(), containers);
}

#[test]
#[ignore = "needs root"]
fn manager_with_autolock_is_unlocked_only_during_an_upgrade() {
    let run_dir = tempfile::TempDir::new_in("/dev/shm").unwrap();
    let fixture = Fixture::new(1, 1, &[]);
    let Fixture { cluster, releases, .. } = &fixture;

    // The key is passed on only through a tmpfs, but a lab keeps runtime directories on its disk.
    cluster.lab().power_off("m1").unwrap();
    std::os::unix::fs::symlink(run_dir.path(), cluster.lab().dir().join("m1/run")).unwrap();
    cluster.lab().up(&|_| {}).unwrap();
    fixture.wait_for_mesh();
    cluster.wait_running("m1", "web", fixture.nodes.len());

    cluster.ctl("m1", &["cluster", "update", "--autolock"]).ok();

    fixture.without_disruption(|| {
        assert_fails(fixture.upgrade(&releases.crashing()), "m1: the daemon exited");
        fixture.upgrade(&releases.working()).ok();
        fixture.assert_versions(&releases.new_version);
        fixture.run(&["rollback"]).ok();
        fixture.assert_versions(&releases.old_version);
    });

    cluster.lab().stop("m1").unwrap();
    cluster.lab().start("m1").unwrap();
    assert_fails(cluster.ctl("m1", &["node", "ls"]), "needs to be unlocked");
}
