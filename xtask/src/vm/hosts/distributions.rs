//! The `distributions` suite: runs the package on Debian's newest kernel, with the settings in which
//! other distributions differ from Debian 12.
//!
//! Each [`Host`] is a new machine. It installs the package, runs the [`tutorial`]'s stack, and
//! restores its own backup and that of the host before it.

mod tutorial;

use std::path::Path;

use anyhow::{Result, ensure};

use self::tutorial::Tutorial;
use super::disk::{self, Image, System};
use super::report::{Report, eventually};
use super::server::Server;
use crate::architecture::Architecture;
use crate::vm::{kernel, prepare};
use crate::{process, setup, workspace};

/// Name of the suite on the command line.
pub const SUITE: &str = "distributions";

const KERNEL_RELEASE: &str = "forky";
const SYSTEM_RELEASE: &str = "trixie";
const SELINUX_PACKAGES: &[&str] = &["selinux-policy-default", "policycoreutils"];
const TOOLS: [&str; 5] = ["curl", "flask", "gunicorn", "postgresql", "psycopg2"];

/// Checks that the commands in a container can be signaled.
const SIGNAL_CHECKS: &str = include_str!("../../../../tests/vm/hosts/signals.sh");
/// The option that the host check and `doctor` name if the memory controller is missing.
const MEMORY_REMEDY: &str = "cgroup_enable=memory";

/// The settings of a distribution.
struct Host {
    name: &'static str,
    kernel_parameters: &'static str,
    /// A script that fails unless the parameters are in effect.
    evidence: &'static str,
    has_memory_controller: bool,
}

/// SELinux is in the middle, so that a backup is restored both into it and out of it.
const HOSTS: [Host; 3] = [
    // As on Ubuntu 26.04: https://github.com/containerd/containerd/issues/12886.
    Host {
        name: "apparmor",
        kernel_parameters: "sysctl.kernel.apparmor_restrict_unprivileged_unconfined=1",
        evidence: "grep -x 1 /proc/sys/kernel/apparmor_restrict_unprivileged_unconfined
            swarmctl run --rm busybox grep -x 'swarmd-default (enforce)' /proc/self/attr/current",
        has_memory_controller: true,
    },
    // Fedora and RHEL have another policy, which Debian does not package. Debian's makes an unused
    // unit of systemd fail.
    Host {
        name: "selinux",
        kernel_parameters: "security=selinux enforcing=1 systemd.mask=systemd-network-generator.service",
        evidence: "getenforce | grep -x Enforcing",
        has_memory_controller: true,
    },
    // As on Raspberry Pi OS: https://github.com/raspberrypi/linux/issues/6980.
    Host {
        name: "no-memory-controller",
        kernel_parameters: "cgroup_disable=memory",
        evidence: "grep -vw memory /sys/fs/cgroup/cgroup.controllers",
        has_memory_controller: false,
    },
];

/// Packages the binaries and runs the suite.
pub fn run(args: &[String]) -> Result<()> {
    let options = super::parse(args)?;
    select(&options.prefixes)?;

    let (bin_dir, package) = super::build_package(&options)?;
    run_on(&package, &bin_dir, &options.prefixes, options.pause)
}

/// Runs the suite on a Debian package, on the named hosts or else on all. The logs of the machines
/// remain in `target/vm/distributions` until the next run.
pub fn run_on(package: &Path, bin_dir: &Path, names: &[String], pause: bool) -> Result<()> {
    let cache = workspace::metadata()?.target_dir.join("vm");
    let image = fetch_image(&cache)?;
    let directory = cache.join(SUITE);
    workspace::create_empty_dir(&directory)?;

    let mut backup = None;
    let mut failed = Vec::new();
    for host in select(names)? {
        println!("\nhost: {}", host.name);
        let network = super::create_network(&directory.join(host.name), &image)?;
        let server =
            Server::create(&network, &image, 1)?.with_aes().with_parameters(host.kernel_parameters);
        let report = Report::new(pause.then(|| network.login_hint()));
        let tutorial = Tutorial { network: &network, server: &server, bin_dir };

        let outcome = install(host, &tutorial, package, &report)
            .and_then(|()| tutorial.run(host.name, backup.as_ref(), &report));
        server.save_journal();
        println!("\nlogs: {}", network.directory.display());
        if report.finish().is_err() {
            failed.push(host.name);
        }
        backup = outcome.ok();
    }

    ensure!(failed.is_empty(), "checks have failed on {}", failed.join(", "));
    Ok(())
}

fn select(names: &[String]) -> Result<Vec<&'static Host>> {
    let known = HOSTS.map(|host| host.name);
    for name in names {
        let expected = known.join(", ");
        ensure!(
            known.contains(&name.as_str()),
            "unknown host {name:?}: expected any of {expected}"
        );
    }

    let is_selected = |host: &&Host| names.is_empty() || names.iter().any(|name| name == host.name);
    Ok(HOSTS.iter().filter(is_selected).collect())
}

fn fetch_image(cache: &Path) -> Result<Image> {
    prepare()?;
    setup::run(setup::Purpose::Test)?;
    setup::tools::install(&TOOLS)?;

    let kernel = kernel::fetch_from_release(KERNEL_RELEASE, Architecture::X86_64, cache)?;
    disk::fetch(
        cache,
        &System { kernel, release: Some(SYSTEM_RELEASE), packages: SELINUX_PACKAGES },
    )
}

/// Creates a cluster on the machine, and checks how the node deals with the host's settings. Every
/// error is also in `report`.
fn install(host: &Host, tutorial: &Tutorial<'_>, package: &Path, report: &Report) -> Result<()> {
    let server = tutorial.server;
    report.require("the machine starts", || server.power_on())?;
    report.require("the machine boots", || {
        server.wait_for_boot()?;
        println!("kernel: {}", server.run("uname -r")?);
        Ok(())
    })?;

    report.require("init checks the host, and installs the package", || {
        // With the default heartbeat, a busy emulator would be considered down.
        let mut init = tutorial.swarmctl("init admin@vm1 --dispatcher-heartbeat 15s --package");
        check_memory_remedy(host, &process::capture(init.arg(package))?)
    })?;

    report.require("the host's settings are in effect", || {
        server.load_image("deploy/demo/busybox.sh")?;
        server.run(host.evidence)
    })?;
    report.check("doctor reports the memory controller only if it is missing", || {
        eventually(|| {
            let output = tutorial.swarmctl("doctor").output()?;
            ensure!(!output.stdout.is_empty(), "doctor failed: {output:?}");
            check_memory_remedy(host, &String::from_utf8_lossy(&output.stdout))
        })
    });
    report.check("a task starts with a memory limit and a reservation", || {
        let create = "service create --name sized --limit-memory 64m --reserve-memory 16m";
        process::capture(&mut tutorial.swarmctl(&format!("{create} busybox sleep 9999")))?;
        process::capture(&mut tutorial.swarmctl("service rm sized")).map(drop)
    });
    report.check("commands and hung health checks are killed", || {
        server.run(SIGNAL_CHECKS).map(drop)
    });
    Ok(())
}

fn check_memory_remedy(host: &Host, output: &str) -> Result<()> {
    let is_reported = output.contains(MEMORY_REMEDY);
    ensure!(is_reported != host.has_memory_controller, "unexpected report:\n{output}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_hosts_by_name() {
        assert_eq!(select(&[]).unwrap().len(), HOSTS.len());
        assert_eq!(select(&["selinux".into()]).unwrap()[0].name, "selinux");
        assert!(select(&["fedora".into()]).is_err());
    }
}
