//! `cargo xtask bench`: measures how fast services start and how much memory they need, and prints JSON lines and a table. With
//! `--peer SCRIPT`, which makes hosts with Docker, both systems are measured in the same run.
//!
//! - [`system`]: what is measured: this project in a lab, or Docker in one.
//! - [`measure`]: the measurements, the same for both.
//! - [`containers`]: containers by hand, through Docker's command line.
//! - [`images`]: `bench images`: builds, and the way to a registry and back.
//! - [`memory`]: the share of memory that processes really use.
//! - [`report`]: lines and table; pure.
//! - [`store`]: `bench store`: the managers' store alone.
//! - [`net`]: `bench net`: the data plane and the resolver alone.
//! - [`rolling`]: `bench rolling`: updates, a drained and a lost node under a thousand requests a second.
//! - [`scheduler`]: `bench scheduler`: placement alone, and one change among a million tasks.
//! - [`fleet`]: `bench fleet`: a thousand simulated agents that are given tasks all at once.
//! - [`flood`]: `bench flood`: a manager under attack by callers without admin rights.
//! - [`scale`]: `bench scale`: one network with hundreds of services.
//! - [`transfer`]: `bench transfer`: a GiB over a bad wire.
//! - [`example`]: runs the programs of the packages that measure. `bench names`, how soon all nodes know of a change, is one of
//!   them alone, and so is `bench page`, how soon the web page is painted and what it costs a manager.

mod containers;
mod example;
mod fleet;
mod flood;
mod images;
mod measure;
mod memory;
mod net;
mod peer;
mod report;
mod rolling;
mod scale;
mod scheduler;
mod store;
mod system;
mod transfer;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use crate::{setup, workspace};
use peer::Docker;
use report::Report;
use system::{Swarmd, System};

const USAGE: &str =
    "usage: cargo xtask bench [--peer SCRIPT] | containers|images [--peer SCRIPT] | store [WHAT…] |
       net [WHAT…] | names | api | page |
       scheduler [TASKS] | fleet [AGENTS] [TASKS] | scale [SERVICES] | transfer [MIB] |
       rolling [UPDATES] | flood [SECONDS]";

/// The programs of this project in release mode.
fn prepare() -> Result<Swarmd> {
    setup::run()?;
    workspace::build_release()?;
    Swarmd::new(&workspace::metadata()?.target)
}

/// Measures everything and prints the results.
pub fn run(args: &[String]) -> Result<()> {
    let script = match args {
        [] => None,
        [command, names @ ..] if command == "store" => return store::run(names),
        [command, names @ ..] if command == "net" => return net::run(names),
        [command, size @ ..] if command == "transfer" => return transfer::run(size),
        [command, tasks @ ..] if command == "scheduler" && tasks.len() < 2 => {
            return scheduler::run(tasks);
        }
        [command, sizes @ ..] if command == "fleet" && sizes.len() < 3 => return fleet::run(sizes),
        [command] if command == "names" || command == "page" => {
            return example::measure_labs(command, Report::default());
        }
        [command, seconds @ ..] if command == "flood" && seconds.len() < 2 => {
            return flood::run(seconds);
        }
        [command] if command == "api" => return api(),
        [command] if command == "rolling" => return rolling::run(None),
        [command, updates] if command == "rolling" => return rolling::run(Some(updates)),
        [command, size @ ..] if command == "scale" => return scale::run(size, &mut prepare()?),
        [command] if command == "containers" => return containers(None),
        [command, flag, path] if command == "containers" && flag == "--peer" => {
            return containers(Some(Path::new(path)));
        }
        [command] if command == "images" => return images(None),
        [command, flag, path] if command == "images" && flag == "--peer" => {
            return images(Some(Path::new(path)));
        }
        [flag, path] if flag == "--peer" => Some(PathBuf::from(path)),
        _ => bail!("{USAGE}"),
    };
    let (mut swarmd, mut report) = (prepare()?, Report::default());
    measure::run_all(&mut swarmd, &mut report)?;
    drop(swarmd);
    if let Some(script) = script {
        match Docker::find(&script)? {
            Ok(mut docker) => measure::run_all(&mut docker, &mut report)?,
            Err(reason) => println!("skipped: no figures of the peer: {reason}"),
        }
    }
    println!("\n{}", report.table());
    Ok(())
}

/// `bench containers`: only those that people run by hand.
fn containers(script: Option<&Path>) -> Result<()> {
    let mut report = Report::default();
    for_each_system(prepare()?, script, |system| containers::measure(system, &mut report))?;
    println!("\n{}", report.table());
    Ok(())
}

/// `bench images`: also against programs that need no daemon.
fn images(script: Option<&Path>) -> Result<()> {
    let (swarmd, dir, mut report) = (prepare()?, images::WorkDir::new()?, Report::default());
    let base = swarmd.image.display().to_string();
    for_each_system(swarmd, script, |system| images::measure(system, &dir, &mut report))?;
    images::measure_daemonless(&base, &dir, &mut report)?;
    println!("\n{}", report.table());
    Ok(())
}

/// Measures one node of this project, and one of the peer that the script brings up.
fn for_each_system(
    swarmd: Swarmd,
    script: Option<&Path>,
    mut measure: impl FnMut(&dyn System) -> Result<()>,
) -> Result<()> {
    let mut systems: Vec<Box<dyn System>> = vec![Box::new(swarmd)];
    match script.map(Docker::find).transpose()? {
        Some(Ok(docker)) => systems.push(Box::new(docker)),
        Some(Err(reason)) => println!("skipped: no figures of the peer: {reason}"),
        None => {}
    }
    for mut system in systems {
        system.up(1)?;
        measure(&*system)?;
        system.down();
    }
    Ok(())
}

/// `bench api`: what Docker's API costs a daemon where nobody uses it, and how long its clients wait for long lists.
fn api() -> Result<()> {
    let mut report = Report::default();
    example::measure("swarm-docker-api", "memory", &mut report, |_| {})?;
    example::measure_labs("api", report)
}
