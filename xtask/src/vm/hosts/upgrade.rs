//! The `upgrade` suite: installs two servers from the apt repository, deploys the stack of the
//! tutorial, and runs `cluster upgrade` under traffic. Unlike the tests in a lab, it involves dpkg,
//! the installer's systemd unit and a power failure that loses the page cache.
//!
//! - [`site`]: the releases.
//! - [`notes`]: the stack and its clients.

mod notes;
mod site;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use self::notes::Notes;
use self::site::Site;
use super::cluster::Cluster;
use super::report::{Report, eventually};
use crate::process;

/// Name of the suite on the command line.
pub const SUITE: &str = "upgrade";

/// Returns while dpkg is writing the new daemon.
const WAIT_FOR_UNPACKING: &str = "until [ -e /usr/bin/swarmd.dpkg-new ]; do sleep 0.1; done";
/// Prints the ID and the process of each running container.
const LIST_CONTAINERS: &str = "swarmctl container ls -q | sort \
    | xargs swarmctl container inspect --format '{{.Id}} {{.State.Pid}}'";
/// Succeeds if the installer has finished, and will not run at the next boot.
const INSTALLER_IS_GONE: &str = "test ! -e /etc/systemd/system/swarmd-installer.service";
/// Succeeds if only the installed file of the proxy is running.
const PROXY_IS_CURRENT: &str =
    r#"test "/proc/$(pgrep -x swarmd-proxy)/exe" -ef /usr/bin/swarmd-proxy"#;

/// The upgrades that a run performs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Upgrades {
    /// To a patch release, and back.
    PatchOnly,
    /// Also to a release that crashes, and to a minor release, once with a power failure.
    All,
}

/// Runs the suite on the binaries that `args` select.
pub fn run(args: &[String]) -> Result<()> {
    let mut args = args.to_vec();
    let new_bin_dir = take_new_bin_dir(&mut args)?;
    let options = super::parse_flags(&args)?;

    let bin_dir = super::build_binaries(&options)?;
    run_on(&bin_dir, new_bin_dir.as_ref().unwrap_or(&bin_dir), Upgrades::All, options.pause)
}

/// Removes `--new-bin-dir DIR`, which the other suites do not accept, and returns its value.
fn take_new_bin_dir(args: &mut Vec<String>) -> Result<Option<PathBuf>> {
    let Some(index) = args.iter().position(|arg| arg == "--new-bin-dir") else { return Ok(None) };
    let dir = args.get(index + 1).context("--new-bin-dir requires a value")?;
    let dir = Path::new(dir).canonicalize().with_context(|| format!("{dir} not found"))?;

    args.drain(index..=index + 1);
    Ok(Some(dir))
}

/// Upgrades from the binaries in `bin_dir` to those in `new_bin_dir`. Both must be built with the
/// version of this checkout. The logs of the machines remain in `target/vm/upgrade` until the next run.
pub fn run_on(bin_dir: &Path, new_bin_dir: &Path, upgrades: Upgrades, pause: bool) -> Result<()> {
    super::with_cluster(SUITE, bin_dir, pause, |cluster, report| {
        run_checks(cluster, new_bin_dir, upgrades, report)
    })
}

fn run_checks(
    cluster: &Cluster,
    new_bin_dir: &Path,
    upgrades: Upgrades,
    report: &Report,
) -> Result<()> {
    let site =
        report.require("the releases are published", || Site::publish(cluster, new_bin_dir))?;
    report.require("the machines boot", || cluster.boot())?;
    report.require("apt installs the old release", || cluster.on_both(|s| site.install_old(s)))?;
    report.require("the machines form a cluster", || {
        let release = site.release_dir(&site.old_version);
        cluster.init(&release)?;
        cluster.add_worker(&release)
    })?;
    let notes = report.require("the tutorial's stack deploys", || Notes::deploy(cluster))?;

    let suite = Suite { cluster, report, site: &site, notes: &notes };
    let Site { old_version, patch_version, .. } = &site;
    suite.step("patch", patch_version, || process::run(&mut suite.upgrade_to(patch_version)))?;
    suite.step("patch rollback", old_version, || suite.swarmctl("cluster upgrade rollback"))?;

    if upgrades == Upgrades::All {
        check_minor_upgrades(&suite)?;
    }

    report.check("no acknowledged note is lost", || notes.verify());
    Ok(())
}

fn check_minor_upgrades(suite: &Suite<'_>) -> Result<()> {
    let Suite { cluster, report, site, notes } = suite;
    let Site { old_version, new_version, .. } = site;

    suite.step("crashing release", old_version, || suite.attempt_crashing_release())?;
    suite.step("upgrade", new_version, || process::run(&mut suite.upgrade_to(new_version)))?;
    suite.step("rollback", old_version, || suite.swarmctl("cluster upgrade rollback"))?;

    report
        .require("power failure: the upgrade completes", || suite.upgrade_with_power_failure())?;
    report
        .require("power failure: the packages are intact", || suite.check_version(new_version))?;
    report.require("power failure: the stack returns", || notes.wait_until_serving())?;

    suite.step("finalize", new_version, || suite.swarmctl("cluster upgrade finalize"))?;
    report.check("a finalized upgrade cannot be rolled back", || {
        expect_failure(&mut cluster.swarmctl("cluster upgrade rollback"), "finalized")
    });
    Ok(())
}

struct Suite<'a> {
    cluster: &'a Cluster,
    report: &'a Report,
    site: &'a Site,
    notes: &'a Notes<'a>,
}

impl Suite<'_> {
    /// Runs `action` under traffic. It must leave `version` installed, and disrupt nothing.
    fn step(&self, title: &str, version: &str, action: impl Fn() -> Result<()>) -> Result<()> {
        let report = self.report;
        let before = self.containers()?;

        let (traffic, outcome) = self.notes.under_traffic(|| {
            report.require(&format!("{title}: the command has the expected result"), action)?;
            report.require(&format!("{title}: the nodes run {version}"), || {
                self.check_version(version)
            })
        });
        outcome?;

        report.check(&format!("{title}: none of {} requests failed", traffic.count), || {
            ensure!(traffic.failures.is_empty(), "{}", traffic.failures.join("\n"));
            Ok(())
        });
        report.check(&format!("{title}: no container restarted"), || {
            let after = self.containers()?;
            ensure!(after == before, "expected {before:#?}, but got {after:#?}");
            Ok(())
        });
        Ok(())
    }

    fn attempt_crashing_release(&self) -> Result<()> {
        let mut upgrade = self.upgrade_to(&self.site.crashing_version);
        expect_failure(&mut upgrade, "vm1: the daemon failed to start")
    }

    /// Cuts the power of the database's node while its package is half installed.
    fn upgrade_with_power_failure(&self) -> Result<()> {
        process::run(self.upgrade_to(&self.site.new_version).arg("--detach"))?;

        let worker = self.cluster.worker();
        worker.run(WAIT_FOR_UNPACKING)?;
        worker.cut_power();
        worker.power_on()?;
        worker.wait_for_boot()?;

        let status = eventually(|| {
            let status = process::capture(&mut self.cluster.swarmctl("cluster upgrade status"))?;
            ensure!(!status.contains(": running"), "{status}");
            Ok(status)
        })?;
        ensure!(status.contains(": completed"), "{status}");
        Ok(())
    }

    /// Checks that dpkg, the files on disk and the running processes agree on `version`.
    fn check_version(&self, version: &str) -> Result<()> {
        self.cluster.on_both(|server| {
            eventually(|| server.run(INSTALLER_IS_GONE))?;
            eventually(|| server.run(PROXY_IS_CURRENT))?;

            let package = server.run("dpkg-query -W -f '${Status} ${Version}' swarmd")?;
            ensure!(
                package == format!("hold ok installed {version}"),
                "{}: {package}",
                server.name
            );
            let damaged = server.run("dpkg --verify swarmd | grep /usr/bin/ || :")?;
            ensure!(damaged.is_empty(), "{}: {damaged}", server.name);

            let running = server.run("swarmctl version --format '{{.Server.Version}}'")?;
            let suffix = format!("+swarmd-{}", version.replace('.', "-"));
            ensure!(running.ends_with(&suffix), "{} runs {running}", server.name);
            Ok(())
        })?;
        self.cluster.wait_until_ready()
    }

    fn containers(&self) -> Result<Vec<String>> {
        self.cluster.servers.iter().map(|server| server.run(LIST_CONTAINERS)).collect()
    }

    fn upgrade_to(&self, version: &str) -> Command {
        let mut command = self.cluster.swarmctl("cluster upgrade");
        command.arg(self.site.release_dir(version));
        command
    }

    fn swarmctl(&self, args: &str) -> Result<()> {
        process::run(&mut self.cluster.swarmctl(args))
    }
}

fn expect_failure(command: &mut Command, expected: &str) -> Result<()> {
    let output = command.output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    println!("{}", error.trim());

    ensure!(!output.status.success(), "the command succeeded");
    ensure!(error.contains(expected), "expected an error with {expected:?}");
    Ok(())
}
