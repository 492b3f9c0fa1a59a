//! The `hosts` suite: installs the Debian package on two emulated servers with systemd, and tests what a lab cannot:
//! the service manager, a host firewall, reboots and power failures. It requires root, and does not run in CI.
//!
//! - [`disk`]: builds and caches the machines' disk image.
//! - [`network`]: the private network, with the operator's workstation and an external server.
//! - [`server`]: one emulated machine.
//! - [`report`]: runs checks and counts their results.
//! - [`cluster`]: installs and uninstalls the nodes.
//! - [`probes`] and [`database`]: the workloads.
//! - [`systemd`] and [`outage`]: the checks.

mod cluster;
mod database;
mod disk;
mod network;
mod outage;
mod probes;
mod report;
mod server;
mod systemd;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};

use self::cluster::Cluster;
use self::network::Network;
use self::report::Report;
use self::server::Server;
use crate::compiler::Compiler;
use crate::{package, setup, workspace};

/// Name of the suite on the command line.
pub const SUITE: &str = "hosts";

/// Command-line options.
#[derive(Debug, Default, PartialEq)]
struct Options {
    /// Directory of prebuilt binaries. If unset, the binaries are built.
    bin_dir: Option<PathBuf>,
    /// Whether to wait for input after a failed check, so that the machines can be inspected.
    pause: bool,
}

/// Runs the suite. The logs of the machines remain in `target/vm/hosts` until the next run.
pub fn run(args: &[String]) -> Result<()> {
    let options = parse(args)?;
    if !setup::is_root()? {
        bail!("the {SUITE} suite requires root");
    }
    setup::run(setup::Purpose::Test)?;
    let bin_dir = match options.bin_dir {
        Some(dir) => dir.canonicalize().with_context(|| format!("{} not found", dir.display()))?,
        None => Compiler::Rustc.build("--bins")?,
    };
    let cache = workspace::metadata()?.target_dir.join("vm");
    let image = disk::fetch(&cache)?;
    let directory = cache.join(SUITE);
    workspace::create_empty_dir(&directory)?;
    let package = build_package(&bin_dir, &directory.join("package"))?;

    let network = Arc::new(Network::create(&directory, &image.key())?);
    let servers = [Server::create(&network, &image, 1)?, Server::create(&network, &image, 2)?];
    let report = Report::new(options.pause.then(|| network.login_hint()));
    let cluster = Cluster { network, servers, bin_dir, package };
    let outcome = run_checks(&cluster, &report);
    cluster.servers.iter().for_each(Server::save_journal);
    println!("\nlogs: {}", directory.display());
    report.finish().and(outcome)
}

fn run_checks(cluster: &Cluster, report: &Report) -> Result<()> {
    report.require("the machines boot", || cluster.boot())?;
    report.require("init installs the first manager over SSH", || cluster.init())?;
    report.require("node add installs a worker over SSH", || cluster.add_worker())?;
    report.require("the stack deploys", || cluster.deploy_stack())?;
    report.require("standalone containers start", || probes::start_standalone(cluster))?;
    report.require("the database accepts writes", || database::create_tables(cluster))?;
    probes::check_traffic(cluster, report, "without a firewall");
    report.require("ufw blocks other ports", || cluster.enable_firewall())?;
    probes::check_traffic(cluster, report, "under ufw");
    systemd::check(cluster, report);
    for server in &cluster.servers {
        outage::reboot(cluster, server, report)?;
        outage::cut_power(cluster, server, report)?;
    }
    report.require("node rm --uninstall removes the worker", || cluster.remove_worker())
}

fn parse(args: &[String]) -> Result<Options> {
    let mut options = Options::default();
    let mut args = args.iter();
    while let Some(flag) = args.next() {
        match flag.as_str() {
            "--bin-dir" => {
                options.bin_dir = Some(args.next().context("--bin-dir requires a value")?.into());
            }
            "--pause" => options.pause = true,
            _ => bail!("expected --bin-dir or --pause, but got {flag}"),
        }
    }
    Ok(options)
}

/// Builds the Debian package in `output` and returns its path.
fn build_package(bin_dir: &Path, output: &Path) -> Result<PathBuf> {
    let (from, to) = (bin_dir.to_string_lossy(), output.to_string_lossy());
    let args = ["--bin-dir", &from, "--output", &to, "--format", "deb", "--compression", "1"];
    package::run(&args.map(str::to_owned))?;
    let mut files = fs::read_dir(output)?.flatten().map(|entry| entry.path());
    let package = files.find(|path| path.extension().is_some_and(|extension| extension == "deb"));
    package.context("no Debian package was built")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_flags_and_rejects_unknown() {
        let parse = |text: &str| parse(&text.split(' ').map(str::to_owned).collect::<Vec<_>>());
        let expected = Options { bin_dir: Some("here".into()), pause: true };
        assert_eq!(parse("--bin-dir here --pause").unwrap(), expected);
        assert!(parse("--bin-dir").is_err());
        assert!(parse("engine").unwrap_err().to_string().ends_with("got engine"));
    }
}
