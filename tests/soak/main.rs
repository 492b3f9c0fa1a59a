//! Soak test: a cluster of real daemons runs a mixed workload while daemons are killed, nodes are
//! partitioned and hosts are rebooted. Invoked by `cargo xtask soak`. Requires root and the
//! binaries in `SWARM_BIN_DIR`.
//!
//! - [`https`], [`database`], [`ledger`], [`release`]: the workloads.
//! - [`fault`]: the fault injector.
//! - [`timeline`]: outages, and the failures that they explain.
//! - [`usage`], [`trend`]: resource usage and its growth.
//! - [`audit`]: the checks after the run.
//! - [`run`], [`options`], [`report`]: shared state, command line and results.
#![forbid(unsafe_code)]
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "tests fail by panicking")]

mod audit;
mod database;
mod fault;
mod https;
mod ledger;
mod options;
mod release;
mod report;
mod run;
mod timeline;
mod trend;
mod usage;

use std::process::ExitCode;

use support::{Cluster, busybox, workspace};
use swarm_lab::Lab;

use crate::https::HttpsClient;
use crate::options::Options;
use crate::release::Releases;
use crate::run::Run;

const USAGE_EXIT_CODE: u8 = 2;
const INTERRUPTED_EXIT_CODE: i32 = 130;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let options = match Options::parse(&args) {
        Ok(options) => options,
        Err(error) => {
            eprintln!("soak: {error}");
            return ExitCode::from(USAGE_EXIT_CODE);
        }
    };

    println!("soak {options}");
    let cluster = Cluster::new(3, options.nodes - 3);
    println!("lab: {}", cluster.lab().dir().display());
    remove_on_interrupt(cluster.lab().clone());

    let mut run = Run::new(cluster, options);
    soak(&mut run);

    let dir = workspace().join("target/soak").join(options.seed.to_string());
    let report = run.report.lock();
    report.save(&dir, run.cluster.lab()).expect("failed to save the report");
    println!("\nsoak {options}\n{report}\nReport, samples and logs: {}", dir.display());
    if report.has_passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn soak(run: &mut Run) {
    // The first container creates the node's default network, which then remains.
    for node in run.nodes() {
        run.load_image(node, &busybox(), "busybox");
    }

    // With the default interval, the Raft log would be compacted once or twice per hour.
    run.ctl("m1", "update --snapshot-interval 1000").unwrap();
    let baseline = usage::measure_all(run);

    run.ctl("m1", "network create net").unwrap();
    let idle = "--stop-signal KILL busybox sleep 1000000";
    run.ctl("m1", &format!("service create -d --name client --network net --mode global {idle}"))
        .unwrap();
    database::deploy(run);
    let releases = Releases::deploy(run);
    let client = HttpsClient::new(run);

    run.begin();
    let run = &*run;
    let (rows, samples) = std::thread::scope(|scope| {
        for index in 0..https::CLIENTS {
            let client = &client;
            scope.spawn(move || client.send_requests(run, index));
        }
        scope.spawn(|| fault::inject(run, &client));
        scope.spawn(|| ledger::write(run));
        scope.spawn(|| database::move_volume(run));
        scope.spawn(|| releases.build_and_update(run, &client));
        scope.spawn(|| releases.push_commits(run, &client));
        let writer = scope.spawn(|| database::write(run));
        let samples = usage::sample(run);
        (writer.join().expect("the database writer panicked"), samples)
    });

    run.log("checking the final state");
    run.judge_requests();
    database::verify(run, &rows);
    trend::judge(run, &samples);
    audit::check(run, &baseline);
}

/// Removes the lab on Ctrl-C, because its daemons would outlive this process.
fn remove_on_interrupt(lab: Lab) {
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(tokio::signal::ctrl_c()).expect("failed to handle SIGINT");
        if let Err(error) = lab.down(&|_| {}) {
            eprintln!("soak: {error}");
        }
        std::process::exit(INTERRUPTED_EXIT_CODE);
    });
}
