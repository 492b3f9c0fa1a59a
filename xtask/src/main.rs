//! `cargo xtask COMMAND`: development tasks for this repository, also used by `.ci/run`. The tasks
//! interact with the product only through its binaries.
#![forbid(unsafe_code)]

mod architecture;
mod baseline;
mod bench;
mod book;
mod chaos;
mod client_platform;
mod compiler;
mod conformance;
mod crash;
mod docker_py;
mod fix;
mod fuzz;
mod lab;
mod libtest;
mod package;
mod process;
mod qualify;
mod quickstart;
mod release;
mod setup;
mod sim;
mod soak;
mod test;
mod tidy;
mod verify;
mod vm;
mod workspace;

use std::process::ExitCode;

use anyhow::{Result, bail};

const USAGE: &str = "\
usage: cargo xtask COMMAND

  setup [restic]     Install build, runtime and test dependencies (apt; requires root),
                     or only add restic to target/debug
  quickstart         Start a local three-node cluster with an example stack
  test               Run the tests that need no cluster, and the core end-to-end tests
  test --all         Run all tests except the slow suites of qualify
  test FILTER…       Run the tests whose name or package matches a filter; builds and installs
                     only what they need
  verify             Check formatting, lints, repository rules, links and all tests (as in CI)
  qualify [--force] [SUITE…]
                     Run the release gate or the named slow suites, and record the results in
                     target/qualify/results.md; --force also runs those that have passed
  qualify --list [COMMIT]
                     Print the weekly jobs, or the suites whose subject has changed since COMMIT,
                     as the output of a GitHub Actions step
  audit              Check the dependencies against the current security advisories
  fix                Apply formatting and lint fixes; does not run tests
  tidy               Check only the repository rules
  book               Build the documentation in target/book, and check its links
  package            Build deb, rpm and tar packages for this machine in target/package
                     [--bin-dir DIR] [--format deb|rpm|tar|image] [--compression 0-9]
                     [--output DIR] [--version VERSION] [--maintainer 'NAME <EMAIL>']
                     [--keys FILE [--oldest-compatible VERSION]]
  release --keys FILE
                     Build a signed release for x86_64 and aarch64, and add it to the download
                     site in target/dist; takes the flags of package, and [--arch ARCH]
                     [--profile release|dev] [--site-url URL] [--security-contact URI];
                     --bin-dir, once for each architecture, takes the output of release build,
                     --client-dir that of release clients,
                     and --tag TAG fails unless TAG names the version in Cargo.toml
  release keys DIR   Generate the signing keys
  release build      Only compile, in target/release-binaries; requires no keys
                     [--arch ARCH] [--profile release|dev] [--output DIR];
                     --bin-dir DIR takes existing binaries for this machine instead
  release clients    Only compile swarmctl for macOS and Windows, in target/release-binaries
                     [--profile release|dev] [--output DIR]
  release index --keys FILE
                     Only regenerate the apt and dnf repositories of a site
                     [--output DIR] [--site-url URL] [--security-contact URI]
  baseline [--bin-dir DIR]
                     Record the schema, state, helper messages and interface of a release,
                     which later commits must remain compatible with (requires root)
  interface DIR      List the commands and flags of the binaries in DIR, the Compose keys and
                     the labels
  bench [CASE…] [-- ARGUMENT…]
                     Compare speed and memory with Docker, and update docs/benchmarks.md; or
                     run only some of the cases and groups that --list shows (requires root)
                     [--quick] [--runs N] [--bin-dir DIR] [--peer SCRIPT]
                     [--no-peer | --only-peer] [--save FILE] [--results FILE]
                     [--baseline FILE | --baseline-bin-dir DIR]
  chaos [--services N] [--updates N]
                     Run updates under load with partitions and kills (slow)
  conformance FILE…  Compare input parsing and validation with Docker
  docker-py [AREA…]  Run the Docker SDK for Python tests against swarmd
  crash [--cycles N] [--seed S] [--backend redb|sled]
                     Test store durability across kills and power failures
  fuzz [TARGET|all] [SECONDS]
                     Fuzz the parsers with libFuzzer (requires root)
  sim [--seed S] [--seeds N] [--scenario NAME] [--verbose]
                     Run managers in the simulator
  soak [--nodes N] [--duration D] [--seed S] [--faults combined|single]
                     Run a mixed workload with faults, and check for lost writes, failed
                     requests, wrong diagnoses and leaks (default: 10 nodes, 2h)
  vm [SUITE…]        Test the daemon and engine in a cgroup v2 VM (slow); suites:
                     smoke, limits, delegation, security, apparmor, lan, engine, arm64, kernels
  vm e2e [--bin-dir DIR] [--pause] [PREFIX…]
                     Run the core end-to-end tests, or those whose names have a prefix, in a
                     VM with systemd (slow; requires root)
  vm upgrade [--bin-dir DIR] [--new-bin-dir DIR] [--pause]
                     Install two VMs with systemd from the apt repository, and upgrade them
                     under traffic, optionally to another build (slow; requires root)
  vm fast-path [--bin-dir DIR] [--pause]
                     Test the fast path on the virtio links of two VMs (slow; requires root)
  vm distributions [--bin-dir DIR] [--pause] [HOST…]
                     Install the package and run the tutorial's stack on a current kernel (slow;
                     requires root); hosts: apparmor, selinux, no-memory-controller
  vm hosts [--bin-dir DIR] [--pause]
                     Test installation, ufw, reboots and power failures on two VMs with
                     systemd (slow; requires root); --pause waits after a failed check";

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
    let Some((command, rest)) = args.split_first() else { bail!("{USAGE}") };
    let takes_args = matches!(
        command.as_str(),
        "test"
            | "package"
            | "qualify"
            | "release"
            | "baseline"
            | "bench"
            | "chaos"
            | "conformance"
            | "crash"
            | "docker-py"
            | "fuzz"
            | "interface"
            | "sim"
            | "soak"
            | "vm"
    );
    if !takes_args && let Some(arg) = rest.first() {
        bail!("{command} takes no arguments, but got {arg}\n\n{USAGE}");
    }

    match command.as_str() {
        "setup" => setup::command(rest),
        "quickstart" => quickstart::run(),
        "test" => test::run(rest),
        "verify" => verify::run(),
        "audit" => verify::audit(),
        "fix" => fix::run(),
        "tidy" => tidy::run(),
        "book" => book::run(),
        "package" => package::run(rest),
        "qualify" => qualify::run(rest),
        "release" => release::run(rest),
        "baseline" => baseline::run(rest),
        "interface" => baseline::print_interface(rest),
        "bench" => bench::run(rest),
        "chaos" => chaos::run(rest),
        "conformance" => conformance::run(rest),
        "crash" => crash::run(rest),
        "docker-py" => docker_py::run(rest),
        "fuzz" => fuzz::run(rest),
        "sim" => sim::run(rest),
        "soak" => soak::run(rest),
        "vm" => vm::run(rest),
        "help" | "-h" | "--help" => {
            println!("{USAGE}");
            Ok(())
        }
        _ => bail!("unknown command {command}\n\n{USAGE}"),
    }
}
