//! The faults and the procedures of `docs/how-to/postgres-ha.md`, with the real programs, while
//! clients write. `SWARM_POSTGRES_ROUNDS` sets the number of failovers.

use support::postgres_ha::{TIMEOUT, Testbed};
use support::{Receiver, Recorder, eventually, eventually_within};

const DEFAULT_ROUNDS: usize = 20;
/// Direct connections would reach a former primary that the service's name no longer selects.
const ALL_HOSTS: &str = "db_postgres member-1 member-2 member-3";
const FAILOVER: &str = "has become the primary";
const ORDERS: &str = "SELECT id FROM orders ORDER BY id";

#[test]
#[ignore = "needs root, mmdebstrap, rclone, weed"]
fn failures_lose_no_commit_and_a_restore_undoes_a_delete() {
    let rounds =
        std::env::var("SWARM_POSTGRES_ROUNDS").map_or(DEFAULT_ROUNDS, |n| n.parse().unwrap());
    let testbed = Testbed::new(0);
    testbed.install_with_orders("db", "");
    testbed.deploy_writers("db", ALL_HOSTS, "app", "db_app_password");

    for fault in ["power-off", "partition"].into_iter().cycle().take(rounds) {
        let primary = testbed.wait_healthy("db");
        testbed.wait_for_writes_after(0);
        testbed.inject(fault, &primary.node);
        testbed.wait_for_writes_after(primary.timeline);
        testbed.heal();
    }
    testbed.wait_healthy("db");
    wait_for_problem(&testbed, FAILOVER);

    testbed.inject("power-off", "m1,m2,m3");
    testbed.heal();
    testbed.wait_healthy("db");
    testbed.wait_for_writes_after(0);
    assert_all_commits_exist(&testbed, "db");

    testbed.shell("swarmctl stack rm writers").ok();
    let time = wait_for_a_second_without_writes(&testbed, "db");
    let rows = testbed.sql("db", ORDERS);
    testbed.sql("db", "DELETE FROM orders");
    queue_other_version_of_an_old_segment(&testbed);
    testbed.exec("db", "postgres-ha flush").ok();
    testbed.install("copy", &format!("-e RESTORE_FROM=db -e RESTORE_TIME={time}")).ok();
    assert!(testbed.sql("copy", ORDERS) == rows, "the restored rows differ");
}

#[test]
#[ignore = "needs root, mmdebstrap, rclone, weed"]
fn planned_changes_switch_over_and_servers_are_replaced() {
    let testbed = Testbed::new(1);
    testbed.install_with_orders("db", "");
    testbed.deploy_writers("db", ALL_HOSTS, "app", "db_app_password");
    let set = |availability: &str, node: &str| {
        testbed.shell(&format!("swarmctl node update --availability {availability} {node}")).ok();
    };

    let drained = testbed.wait_healthy("db");
    set("drain", &drained.node);
    testbed.wait_for_writes_after(drained.timeline);
    set("active", &drained.node);

    let rebooted = testbed.wait_healthy("db");
    testbed.cluster.lab_command("reboot", &[&rebooted.node]).ok();
    testbed.heal();
    testbed.wait_for_writes_after(rebooted.timeline);

    let updated = testbed.wait_healthy("db");
    testbed.shell("swarmctl service update --force --quiet db_postgres").ok();
    let moved = testbed.wait_healthy("db");
    assert_eq!(moved.timeline, updated.timeline + 1, "an update switches the primary once");

    set("active", "w1");
    set("drain", &moved.node);
    testbed.wait_for_writes_after(moved.timeline);
    testbed.wait_healthy("db");
    assert!(testbed.cluster.task_hosts("m1", "db_postgres").contains(&"w1".to_owned()));
    let report = testbed.shell("swarmctl doctor db_postgres").stdout;
    assert!(!report.contains(FAILOVER), "{report}");

    // The worker is lost with its disk, and the drained manager takes its place.
    set("active", &moved.node);
    testbed.inject("power-off", "w1");
    eventually("the worker is removed", || match testbed.shell("swarmctl node rm --force w1") {
        outcome if outcome.code == Some(0) => Ok(()),
        outcome => Err(outcome.stderr),
    });
    let primary = testbed.wait_healthy("db");
    assert_eq!(testbed.cluster.task_hosts("m1", "db_postgres"), ["m1", "m2", "m3"]);

    // The rebuilt member counts: without it, the loss of the primary would leave no quorum.
    assert_ne!(primary.node, moved.node);
    testbed.inject("power-off", &primary.node);
    testbed.wait_for_writes_after(primary.timeline);
    assert_all_commits_exist(&testbed, "db");
}

#[test]
#[ignore = "needs root, mmdebstrap, rclone, weed"]
fn problems_are_notified_and_a_stuck_member_is_copied_again() {
    let testbed = Testbed::new(0);
    testbed.install_with_orders("db", "");
    let webhook = Receiver::tcp(&testbed.cluster, "m1", 9000, Recorder::record_http);
    testbed.shell("swarmctl notification create hook http://127.0.0.1:9000/").ok();
    let wait_for_messages = |texts: &[&str]| {
        eventually_within(TIMEOUT, &format!("{texts:?} are notified"), || match webhook.text() {
            received if texts.iter().all(|text| received.contains(text)) => Ok(()),
            received => Err(received),
        });
    };

    let slot = testbed.wait_healthy("db").slot % 3 + 1;
    // Patroni would resume a replay that was paused in SQL.
    let signal_replay = |signal: &str| {
        let exec = format!("swarmctl exec db_postgres.{slot}");
        let query = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'";
        let pid = testbed.shell(&format!("{exec} psql -Atc \"{query}\"")).ok();
        testbed.shell(&format!("{exec} sh -c 'kill -{signal} {pid}'")).ok();
    };
    signal_replay("STOP");
    testbed.s3.disconnect(&testbed.cluster);
    testbed.sql(
        "db",
        "CREATE TABLE large AS SELECT repeat('x', 1000) FROM generate_series(1, 100000)",
    );

    let lag = format!("db_postgres.{slot} does not follow the primary");
    wait_for_problem(&testbed, &lag);
    wait_for_problem(&testbed, "cannot archive its log");
    wait_for_messages(&[&lag, "cannot archive its log"]);

    signal_replay("CONT");
    testbed.s3.connect(&testbed.cluster);
    eventually_within(TIMEOUT, "both problems are resolved", || {
        let received = webhook.text();
        let count = received.matches(r#""event":"resolved""#).count();
        if count >= 2 { Ok(()) } else { Err(received) }
    });

    // The member falls so far behind that the primary removes the log which it needs.
    let members = testbed.cluster.service_containers("db_postgres");
    testbed.inject("power-off", &members[usize::from(slot) - 1].node);
    eventually_within(TIMEOUT, "the primary has closed the member's connection", || match testbed
        .sql("db", "SELECT count(*) FROM pg_stat_replication")
    {
        count if count == "1" => Ok(()),
        count => Err(count),
    });
    let settings = "--pg max_slot_wal_keep_size=16MB --pg wal_keep_size=16MB";
    testbed.exec("db", &format!("patronictl edit-config --force {settings}")).ok();
    for _ in 0..8 {
        testbed.sql("db", "INSERT INTO large VALUES ('x')");
        testbed.exec("db", "postgres-ha flush").ok();
        testbed.sql("db", "CHECKPOINT");
    }
    testbed.heal();
    testbed.wait_healthy("db");
    let log = testbed.shell("swarmctl service logs db_postgres 2>&1 | grep postgres-ha:").ok();
    assert!(log.contains("copying its data"), "{log}");
}

#[test]
#[ignore = "needs root, mmdebstrap, rclone, weed"]
fn rotation_has_no_errors_and_an_upgrade_keeps_all_rows() {
    let testbed = Testbed::new(0);
    testbed.install_with_orders("db", "-e POSTGRES_VERSION=15");
    testbed.deploy_writers("db", "db_postgres", "app", "db_app_password");
    testbed.wait_for_writes_after(0);

    testbed.shell("printf second | swarmctl secret create db_password_2 -").ok();
    testbed.shell("printf second | swarmctl exec -i db_postgres.1 postgres-ha add-login app2").ok();
    testbed.deploy_writers("db", "db_postgres", "app2", "db_password_2");
    testbed.exec("db", "postgres-ha remove-login app").ok();
    testbed.wait_for_writes_after(0);
    assert_eq!(testbed.records().errors, 0);
    let error = testbed.exec("db", "postgres-ha remove-login app2").failure();
    assert!(error.contains("still use app2"), "{error}");

    testbed.install("new", "-e POSTGRES_VERSION=17").ok();
    testbed
        .shell(
            "swarmctl exec db_postgres.1 postgres-ha export | \
             swarmctl exec -i new_postgres.1 postgres-ha import",
        )
        .ok();
    assert_eq!(testbed.sql("new", ORDERS), testbed.sql("db", ORDERS));

    testbed.deploy_writers("new", "new_postgres", "app", "new_app_password");
    testbed.wait_for_writes_after(0);
    let records = testbed.records();
    records.assert_none_lost(&testbed.sql("new", ORDERS));
    assert!(testbed.sql("new", "SHOW server_version").starts_with("17."));
}

/// Asserts that the database has every acknowledged row, and never had two primaries.
/// Does what some sequences of failovers do: the primary gets a segment of an ended timeline to
/// archive, of which the archive has another version.
fn queue_other_version_of_an_old_segment(testbed: &Testbed) {
    let name = "000000010000000000000002";
    let script = format!(
        "pgbackrest archive-get {name} pg_wal/{name} && \
         printf x | dd of=pg_wal/{name} bs=1 seek=16777215 conv=notrunc && \
         rm -f pg_wal/archive_status/{name}.done && touch pg_wal/archive_status/{name}.ready"
    );
    testbed.sql("db", &format!("COPY (SELECT WHERE false) TO PROGRAM '{script}'"));
}

fn assert_all_commits_exist(testbed: &Testbed, stack: &str) {
    let records = testbed.records();
    let count = records.assert_none_lost(&testbed.sql(stack, ORDERS));
    records.assert_one_primary_at_a_time();
    println!("none of {count} acknowledged commits is lost");
}

fn wait_for_problem(testbed: &Testbed, text: &str) {
    eventually_within(TIMEOUT, &format!("doctor reports {text:?}"), || {
        let report = testbed.shell("swarmctl doctor db_postgres").stdout;
        if report.contains(text) { Ok(()) } else { Err(report) }
    });
}

/// Returns a whole second that has passed, and that came after the last insert.
fn wait_for_a_second_without_writes(testbed: &Testbed, stack: &str) -> String {
    eventually("the writers are gone", || {
        let query = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'";
        let is_gone = testbed.cluster.service_containers("writers_writer").is_empty();
        match testbed.sql(stack, query) {
            count if is_gone && count == "0" => Ok(()),
            count => Err(count),
        }
    });

    let next = "date_trunc('second', now() AT TIME ZONE 'UTC') + interval '1 second'";
    let time = testbed.sql(stack, &format!("SELECT {next}"));
    testbed.sql(stack, &format!("SELECT pg_sleep_until('{time}.001Z')"));
    format!("{}Z", time.replace(' ', "T"))
}
