//! The scenario, which `cargo xtask qualify last-release` runs.

use support::under_route_load;

use super::hosts::Build::{New, Old};
use super::hosts::{Hosts, MANAGERS, WORKER};
use super::workload::{ROUTE_HOST, Workload};

const REQUESTS_PER_SECOND: u32 = 8;

#[test]
#[ignore = "needs root, curl"]
fn upgrade_and_rollback_keep_every_task_and_all_data() {
    let hosts = Hosts::start();
    let mut workload = Workload::create(&hosts);
    workload.check("the last release");

    let proxies = ["m1", "m3"].map(|manager| hosts.cluster.address(manager));
    let (load, ()) = under_route_load(&proxies, ROUTE_HOST, REQUESTS_PER_SECOND, || {
        upgrade_each_host(&hosts, &mut workload);
        replace_all_managers_at_once(&hosts, &mut workload);
        roll_back_each_host(&hosts, &mut workload);
        use_the_upgrade_command(&hosts, &mut workload);
    });
    println!("route: {load}");
    assert!(load.total() > 0 && load.failed.is_empty(), "{load}\n{:#?}", load.failed);

    workload.check_oldest_revision_and_backup();
}

fn upgrade_each_host(hosts: &Hosts, workload: &mut Workload<'_>) {
    hosts.install(&[WORKER], New);
    workload.check_backups(New);
    workload.check("a new worker");
    hosts.with_promoted_worker(|| workload.check_manager(WORKER));

    hosts.install(&["m3"], New);
    hosts.elect(Old);
    workload.check("an old leader with a new follower");

    hosts.install(&["m2"], New);
    hosts.elect(New);
    workload.check("a new leader with an old follower");

    hosts.install(&["m1"], New);
    workload.check("all hosts upgraded");
    workload.check_saved_snapshot("m1");
}

/// A single manager that cannot read its log or its history gets them from the others, which would
/// hide the fault. Here, each version has only the files that the other has written.
fn replace_all_managers_at_once(hosts: &Hosts, workload: &mut Workload<'_>) {
    hosts.install(&MANAGERS, Old);
    workload.check("old managers on the files of the new ones");
    workload.check_saved_snapshot("m1");

    hosts.install(&MANAGERS, New);
    workload.check("new managers on the files of the old ones");
}

fn roll_back_each_host(hosts: &Hosts, workload: &mut Workload<'_>) {
    hosts.install(&[WORKER], Old);
    workload.check_backups(Old);
    workload.check("an old worker");
    hosts.with_promoted_worker(|| workload.check_manager(WORKER));

    for manager in MANAGERS {
        hosts.install(&[manager], Old);
    }
    workload.check("all hosts rolled back");
}

fn use_the_upgrade_command(hosts: &Hosts, workload: &mut Workload<'_>) {
    hosts.upgrade_cluster();
    hosts.roll_back_cluster();
    workload.check("after cluster upgrade rollback");

    hosts.upgrade_cluster();
    hosts.shell(New, "m1", "swarmctl cluster upgrade finalize").ok();
    workload.check("after cluster upgrade finalize");
}
