//! `cargo xtask VERB`: the commands for work on this repository, for people and for `.ci/run`. They use the product only by its
//! programs.
#![forbid(unsafe_code)]

mod bench;
mod chaos;
mod conformance;
mod crash;
mod docker_py;
mod fix;
mod fuzz;
mod lab;
mod package;
mod process;
mod quickstart;
mod setup;
mod sim;
mod test;
mod tidy;
mod verify;
mod vm;
mod workspace;

use std::process::ExitCode;

use anyhow::{Result, bail};

const USAGE: &str = "\
usage: cargo xtask VERB

  setup              install what building, running, testing and verifying need (apt, as root)
  quickstart         three nodes on this machine with a real stack on them
  test [FILTER…]     setup, then every test (or those whose names match)
  verify             format, lints, house rules, tests: changes nothing, what CI runs
  fix                the same, mending what can be mended; runs no tests
  tidy               the house rules alone
  package            what users install, in target/package: a Debian package and an archive
  bench [--peer SCRIPT]  speed and memory; with a script that makes hosts with Docker, also theirs
  bench store [WHAT…]  the store alone: durable writes, failover, reopening, tables
  bench net [WHAT…]  the data plane alone
  bench fleet [AGENTS] [TASKS]  the leader alone, with simulated agents that get tasks all at once
  bench scale [SERVICES]  whether services start as fast when there are hundreds (minutes)
  bench containers|images [--peer SCRIPT]  Docker's command line here and with Docker behind it
  bench names        how soon the resolvers of all nodes know of a change
  bench page         how soon the web page is painted, and what a hundred open ones cost (minutes)
  bench api          Docker's API: its memory, and how long clients wait for its long lists
  bench flood [SECONDS]  a manager's memory, sessions and latency while it is flooded
  bench rolling [UPDATES]  what clients notice of updates, a drained and a lost node (minutes)
  breaker [--services N] [--updates N]
                     updates under load, cuts and kills: no request lost, no wrong entry (minutes)
  conformance FILE…  compares how the same inputs are read and checked here and by Docker
  docker-py [AREA…]  the tests of Docker's Python library, against a daemon of ours
  crash [--cycles N] [--seed S] [--backend redb|sled]
                     kill the store and cut its power so often: nothing may be lost
  fuzz [TARGET|all] [SECONDS]  has parsers read what libFuzzer makes up (nightly compiler)
  sim [--seed S] [--seeds N] [--scenario NAME] [--verbose]  managers on a simulated network
  vm [SUITE…]        test the daemon and the engine in a VM with cgroup v2 (minutes); suites:
                     smoke, limits, delegation, security, engine";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[String]) -> Result<()> {
    let Some((command, wait_converged)) = args.split_first() else { bail!("{USAGE}") };
    let takes_args = matches!(
        command.as_str(),
        "test"
            | "package"
            | "bench"
            | "breaker"
            | "conformance"
            | "crash"
            | "docker-py"
            | "fuzz"
            | "sim"
            | "vm"
    );
    if !takes_args && let Some(arg) = wait_converged.first() {
        bail!("{command} takes no arguments, but got {arg}\n\n{USAGE}");
    }
    match command.as_str() {
        "setup" => {
            setup::run()?;
            setup::install_cargo_deny()?;
            setup::clients::fetch()
        }
        "quickstart" => quickstart::run(),
        "test" => test::run(wait_converged),
        "verify" => verify::run(),
        "fix" => fix::run(),
        "tidy" => tidy::run(),
        "package" => package::run(wait_converged),
        "bench" => bench::run(wait_converged),
        "breaker" => chaos::run(wait_converged),
        "conformance" => conformance::run(wait_converged),
        "crash" => crash::run(wait_converged),
        "docker-py" => docker_py::run(wait_converged),
        "fuzz" => fuzz::run(wait_converged),
        "sim" => sim::run(wait_converged),
        "vm" => vm::run(wait_converged),
        "help" | "-h" | "--help" => {
            println!("{USAGE}");
            Ok(())
        }
        _ => bail!("there is no verb {command}\n\n{USAGE}"),
    }
}
