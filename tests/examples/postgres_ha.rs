//! Measures the template `postgres-ha`: the pause of writes after a power cut and a drain of the
//! primary's node, and `pgbench` through the service's name against the primary's address. The argument
//! is the number of rounds. Prints one tab-separated line per metric (name, unit, values) for
//! `cargo xtask bench updates/postgres-ha`. Requires root and the binaries in `SWARM_BIN_DIR`.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "benchmarks panic on failure")]

use support::postgres_ha::{Testbed, now};

/// Number of rounds from which the targets apply.
const FULL_ROUNDS: usize = 5;
const PGBENCH_SECONDS: u32 = 10;

fn main() {
    let rounds: usize = std::env::args().nth(1).map_or(FULL_ROUNDS, |text| text.parse().unwrap());
    let testbed = Testbed::new(0);
    testbed.install_with_orders("db", "-e APP_PASSWORD=secret");

    let share = measure_pgbench(&testbed, rounds);

    testbed.deploy_writers("db", "db_postgres", "app", "db_app_password");
    let drains = report("pause after a drain", "s", (0..rounds).map(|_| drain(&testbed)).collect());
    let cuts = report("pause after a power cut", "s", (0..rounds).map(|_| cut(&testbed)).collect());

    if rounds >= FULL_ROUNDS {
        assert!(share >= 0.9, "the service's name reaches {share} of the rate");
        assert!(drains.iter().all(|pause| *pause <= 5.0), "drains paused writes for {drains:?} s");
        assert!(cuts.iter().all(|pause| *pause <= 30.0), "power cuts paused writes for {cuts:?} s");
    }
}

/// Runs `pgbench` in a replica's container, and returns the rate through the service's name as a share
/// of the rate to the primary's address.
fn measure_pgbench(testbed: &Testbed, rounds: usize) -> f64 {
    let primary = testbed.wait_healthy("db").slot;
    let client = primary % 3 + 1;
    let pgbench = |host: &str, flags: &str| {
        let exec = format!("swarmctl exec db_postgres.{client} env PGPASSWORD=secret");
        testbed.shell(&format!("{exec} pgbench -h {host} -U app {flags} app")).ok()
    };
    let rate = |host: &str| {
        let output = pgbench(host, &format!("-n -c 8 -T {PGBENCH_SECONDS}"));
        let line = output.lines().find_map(|line| line.strip_prefix("tps = ")).unwrap();
        line.split(' ').next().unwrap().parse::<f64>().unwrap()
    };
    pgbench("db_postgres", "-iq -s 10");

    let (mut by_name, mut direct) = (Vec::new(), Vec::new());
    let address = format!("member-{primary}");
    for round in 0..rounds {
        // The order alternates, because the rate drifts while the tables grow.
        if round.is_multiple_of(2) {
            by_name.push(rate("db_postgres"));
            direct.push(rate(&address));
        } else {
            direct.push(rate(&address));
            by_name.push(rate("db_postgres"));
        }
    }

    let by_name = report("pgbench through the service's name", "transactions/s", by_name);
    let direct = report("pgbench to the primary's address", "transactions/s", direct);
    by_name.iter().sum::<f64>() / direct.iter().sum::<f64>()
}

fn drain(testbed: &Testbed) -> f64 {
    let primary = testbed.wait_healthy("db");
    let set = |availability: &str| {
        let node = &primary.node;
        testbed.shell(&format!("swarmctl node update --availability {availability} {node}")).ok();
    };

    testbed.wait_for_writes_after(0);
    let start = now();
    set("drain");
    testbed.wait_for_writes_after(primary.timeline);
    let pause = testbed.records().longest_pause(start);
    set("active");
    pause
}

fn cut(testbed: &Testbed) -> f64 {
    let primary = testbed.wait_healthy("db");
    testbed.wait_for_writes_after(0);
    let start = now();
    testbed.inject("power-off", &primary.node);
    testbed.wait_for_writes_after(primary.timeline);
    let pause = testbed.records().longest_pause(start);
    testbed.heal();
    pause
}

fn report(name: &str, unit: &str, values: Vec<f64>) -> Vec<f64> {
    let texts: Vec<String> = values.iter().map(f64::to_string).collect();
    println!("{name}\t{unit}\t{}", texts.join(","));
    values
}
