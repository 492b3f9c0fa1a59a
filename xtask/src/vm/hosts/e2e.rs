//! The `e2e` suite: runs end-to-end tests against the installed Debian package, on a server with
//! systemd and cgroup v2.
//!
//! The tests start their daemons in labs, which manage cgroups directly. The `hosts` suite covers
//! the systemd cgroup driver.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::report::Report;
use super::server::Server;
use crate::compiler::Compiler;
use crate::libtest::{RUN_FLAGS, TestBinary};
use crate::{process, setup, workspace};

/// Name of the suite on the command line.
pub const SUITE: &str = "e2e";

/// Prefixes of the core tests. The server has the BusyBox image, but no third-party clients.
pub const CORE_TESTS: &[&str] = &[
    "cluster::",
    "dns::",
    "engine::",
    "failover::",
    "ingress::",
    "lifecycle::",
    "logs::",
    "network::",
    "resources::",
    "secrets::",
    "service::",
    "stack::deploy_",
    "teardown::",
    "update::",
];

/// Prefix of the tests for which the server also gets [`DOCKER_TOOLS`].
const MIGRATION_TESTS: &str = "migration::";
const DOCKER_TOOLS: [&str; 2] = ["docker", "docker-engine"];

/// Packages the binaries and runs the suite.
pub fn run(args: &[String]) -> Result<()> {
    let options = super::parse(args)?;
    let mut prefixes: Vec<&str> = options.prefixes.iter().map(String::as_str).collect();
    if prefixes.is_empty() {
        prefixes = CORE_TESTS.to_vec();
    }

    let (_, package) = super::build_package(&options)?;
    run_on(&package, &prefixes, options.pause)
}

/// Installs a Debian package and runs the tests whose names have one of the prefixes. The logs of
/// the machine remain in `target/vm/e2e` until the next run.
pub fn run_on(package: &Path, prefixes: &[&str], pause: bool) -> Result<()> {
    let binary = TestBinary::build_integration_test(Compiler::Rustc, "e2e")?;
    let tests = binary.select(prefixes)?;

    let (network, image) = super::create_network_and_image(SUITE)?;
    let server = Server::create(&network, &image, 1)?.with_cpus(2);
    let report = Report::new(pause.then(|| network.login_hint()));
    server.power_on()?;

    let installed = report.require("the machine boots and installs the package", || {
        server.wait_for_boot()?;
        server.run("test -e /sys/fs/cgroup/cgroup.controllers")?;
        // The image lacks this file, which several tests use as their input.
        server.run("uname -n >/etc/hostname")?;
        server.upload(package)?;
        server.run("dpkg --install /srv/*.deb; systemctl is-active swarmd")?;
        if tests.iter().any(|test| test.starts_with(MIGRATION_TESTS)) {
            upload_docker(&server, &network.directory)?;
        }
        upload_tests(&server, &binary, &network.directory)
    });
    if installed.is_ok() {
        for test in &tests {
            report.check(test, || run_test(&server, test));
        }
    }

    server.save_journal();
    println!("\nlogs: {}", network.directory.display());
    report.finish()
}

/// Copies the test binary and the image of its containers to the server.
fn upload_tests(server: &Server, binary: &TestBinary, staging: &Path) -> Result<()> {
    let stripped = staging.join("e2e");
    process::capture(Command::new("strip").arg("-o").args([&stripped, &binary.path]))?;
    server.upload(&stripped)?;
    server.run("chmod +x /srv/e2e")?;
    fs::remove_file(stripped)?;

    let root = workspace::root();
    let archive = staging.join("busybox.tar");
    process::capture(Command::new("sh").arg(root.join("deploy/demo/busybox.sh")).arg(&archive))?;
    server.upload(&archive)?;

    let cached = quote_in_repository("target/images/busybox.tar");
    server.run(&format!("install -D /srv/busybox.tar {cached}")).map(drop)
}

/// Copies Docker to the server, and loads IPVS, with which the tests use Docker's routing mesh.
fn upload_docker(server: &Server, staging: &Path) -> Result<()> {
    setup::tools::install(&DOCKER_TOOLS)?;

    let archive = staging.join("docker.tar");
    let mut tar = Command::new("tar");
    tar.current_dir(workspace::root().join("target/clients"));
    process::capture(tar.arg("-cf").arg(&archive).args(DOCKER_TOOLS))?;
    server.upload(&archive)?;
    fs::remove_file(archive)?;

    let clients = quote_in_repository("target/clients");
    server.run(&format!("mkdir -p {clients}; tar -xf /srv/docker.tar -C {clients}"))?;

    // Docker's load balancers inherit this setting from the initial network namespace, where a
    // `dockerd` on a lab host does not enable it.
    server.run("rm /srv/docker.tar; modprobe ip_vs; sysctl -w net.ipv4.ip_forward=1").map(drop)
}

/// Quotes a path for a shell. The tests look for files in the repository in which they were compiled.
fn quote_in_repository(path: &str) -> String {
    let path = workspace::root().join(path);
    format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"))
}

fn run_test(server: &Server, name: &str) -> Result<()> {
    let flags = RUN_FLAGS.join(" ");
    // The error of a failed command includes only its standard error.
    server.run(&format!("SWARM_BIN_DIR=/usr/bin /srv/e2e {flags} {name} >&2")).map(drop)
}
