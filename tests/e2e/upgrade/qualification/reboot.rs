//! A rolling reboot of three managers under writes. The lab reboots only its own namespaces.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use support::{Cluster, Receiver, Recorder, eventually_within, postgres};
use tempfile::TempDir;

const HOSTS: [&str; 3] = ["m1", "m2", "m3"];
const TIMEOUT: Duration = Duration::from_secs(400);
/// Time after a reboot in which a problem that it has left behind would be sent.
const NOTIFICATION_DELAY: Duration = Duration::from_secs(115);
/// Inserts rows, and records the ID of each one that the server acknowledges.
const WRITER: &str = "while :; do \
    id=$(busybox timeout 5 psql -h db -Atqc 'INSERT INTO t DEFAULT VALUES RETURNING id') && \
    echo $id >> /shared/acknowledged; busybox usleep 300000; done 2> /dev/null";

#[test]
#[ignore = "needs root, postgresql"]
fn reboot_of_all_managers_loses_no_row_and_notifies_nobody() {
    let cluster = Cluster::with_busybox(3, 0);
    let shared = TempDir::new_in("/var/tmp").unwrap();
    fs::set_permissions(&shared, fs::Permissions::from_mode(0o777)).unwrap();
    deploy(&cluster, &shared);
    let acknowledged = || -> BTreeSet<String> {
        let ids = fs::read_to_string(shared.path().join("acknowledged")).unwrap_or_default();
        ids.lines().map(str::to_owned).collect()
    };
    let wait_for_write = || {
        let before = acknowledged().len();
        eventually_within(TIMEOUT, "the database acknowledges another row", || {
            if acknowledged().len() > before { Ok(()) } else { Err(format!("{before} rows")) }
        });
    };
    wait_for_write();

    // Nothing listens yet, so any notification stays in the queue.
    ctl(&cluster, "notification create ops http://127.0.0.1:9000/hook");
    cluster.run_on_host("m2", "touch /run/reboot-required").ok();
    let plan = ctl(&cluster, "cluster reboot --if-required --dry-run");
    assert_eq!(plan.trim(), "Would reboot m2, in this order.");

    // The command outlasts its client, and the reboot of the leader.
    for host in HOSTS {
        cluster.run_on_host(host, "touch /run/first-boot").ok();
    }
    ctl(&cluster, "cluster reboot --detach");
    let status = eventually_within(TIMEOUT, "the reboot has ended", || {
        let outcome = cluster.ctl("m1", &["cluster", "reboot", "status"]);
        let has_ended = ["Reboot: completed", "Reboot: failed"]
            .iter()
            .any(|state| outcome.stdout.starts_with(state));
        if has_ended { Ok(outcome.stdout) } else { Err(outcome.stdout + &outcome.stderr) }
    });
    let ended_at = Instant::now();
    assert_eq!(status.matches(" rebooted").count(), 3, "{status}");
    assert!(status.starts_with("Reboot: completed"), "{status}");
    for host in HOSTS {
        cluster.run_on_host(host, "test ! -e /run/first-boot").ok();
    }
    assert_eq!(ctl(&cluster, "node ls --format '{{.Availability}}'").matches("Active").count(), 3);

    wait_for_write();
    let written = acknowledged();
    let stored = ctl(&cluster, "exec db psql -Atqc 'SELECT id FROM t'");
    let stored: BTreeSet<String> = stored.lines().map(str::to_owned).collect();
    assert_eq!(written.difference(&stored).count(), 0, "of {} rows", written.len());

    let receivers = HOSTS.map(|host| Receiver::tcp(&cluster, host, 9000, Recorder::record_http));
    eventually_within(TIMEOUT, "a late notification would have been queued", || {
        let counts = ctl(&cluster, "notification ls --format '{{.Pending}} {{.Delivered}}'");
        assert_eq!(counts.trim(), "0 0", "{:?}", receivers.each_ref().map(Receiver::text));
        if ended_at.elapsed() > NOTIFICATION_DELAY { Ok(()) } else { Err(counts) }
    });
}

fn ctl(cluster: &Cluster, line: &str) -> String {
    cluster.shell("m1", &format!("swarmctl {line}")).ok()
}

/// Starts the database, a client that writes to it, and a replicated web service.
fn deploy(cluster: &Cluster, shared: &TempDir) {
    let image = postgres().display().to_string();
    for host in HOSTS {
        cluster.ctl(host, &["image", "load", "-q", "-i", &image]).ok();
        cluster.load_busybox(host);
    }
    ctl(cluster, "network create net");
    ctl(
        cluster,
        "service create -d --name db --network net --stop-signal INT -e POSTGRES_PASSWORD=secret \
         --mount src=db,dst=/data postgres:test",
    );
    ctl(
        cluster,
        "service create -d --name web --replicas 3 --network net --init -p 8080:80 busybox httpd -f",
    );

    let create = "swarmctl exec db psql -Atqc \
                  'CREATE TABLE IF NOT EXISTS t (id uuid DEFAULT gen_random_uuid())'";
    eventually_within(TIMEOUT, "the database has its table", || {
        let outcome = cluster.shell("m1", create);
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });

    let flags = format!(
        "service create -d --name writer --network net -e PGPASSWORD=secret --init \
         --stop-signal KILL --label swarm.bind-mounts=shared \
         --mount type=bind,src={},dst=/shared postgres:test sh -c",
        shared.path().display()
    );
    let args: Vec<&str> = flags.split_whitespace().chain([WRITER]).collect();
    cluster.ctl("m1", &args).ok();
    cluster.wait_running("m1", "web", 3);
    cluster.wait_running("m1", "writer", 1);
}
