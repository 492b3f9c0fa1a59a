//! Installing the Debian package, upgrading it while containers run, and removing it.

use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Cluster, Outcome, binary, cases, eventually};
use tempfile::TempDir;

/// Temporary directory that dpkg uses as the filesystem root.
struct DpkgRoot(TempDir);

impl DpkgRoot {
    fn new() -> Self {
        let root = TempDir::with_prefix_in("swarm-package-", "/var/tmp")
            .expect("failed to create temp directory");
        let database = root.path().join("var/lib/dpkg");
        for dir in ["info", "updates", "triggers"] {
            std::fs::create_dir_all(database.join(dir)).expect("failed to create dpkg directory");
        }
        // dpkg defers the triggers of a package whose dependencies are missing.
        let libraries = "Package: libraries\nStatus: install ok installed\nVersion: 1\n\
             Architecture: all\nMaintainer: a\nDescription: b\n\
             Provides: libc6 (= 99), libgcc-s1, libseccomp2\n";
        std::fs::write(database.join("status"), libraries)
            .expect("failed to create dpkg status file");
        Self(root)
    }

    fn dpkg(&self, args: &[&str]) -> String {
        let mut dpkg = Command::new("dpkg");
        dpkg.arg("--root").arg(self.0.path());
        // The root directory has no installed system, so dpkg cannot chroot into it.
        dpkg.arg("--force-script-chrootless").args(args);
        Outcome::run(&mut dpkg).ok()
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }
}

/// Copies the binaries under test without symbols, which would be slow to compress.
fn copy_stripped(dir: &Path) {
    for name in [
        "swarmctl",
        "swarmd",
        "swarmd-dns",
        "swarmd-shim",
        "swarmd-sockets",
        "swarmd-volume",
        "swarmd-wireguard",
    ] {
        let mut strip = Command::new("strip");
        Outcome::run(strip.arg("-o").arg(dir.join(name)).arg(binary(name))).ok();
    }
}

#[test]
fn packages_can_be_installed() {
    let staging = TempDir::with_prefix_in("swarm-package-", "/var/tmp")
        .expect("failed to create temp directory");
    copy_stripped(staging.path());
    let mut package = Command::new(binary("xtask"));
    package
        .args(["package", "--version", "1.2.3", "--compression", "1", "--bin-dir"])
        .arg(staging.path());
    Outcome::run(package.arg("--output").arg(staging.path().join("out"))).ok();
    cases!(
        staging,
        [archive_installs_under_custom_prefix, package_upgrade_and_removal_keep_containers_running]
    );
}

fn package_upgrade_and_removal_keep_containers_running(staging: &TempDir) {
    let files = std::fs::read_dir(staging.path().join("out"))
        .expect("failed to read output directory")
        .flatten();
    let deb =
        files.map(|file| file.path()).find(|path| path.extension().is_some_and(|e| e == "deb"));
    let deb = deb.expect("a Debian package should have been built").display().to_string();

    let root = DpkgRoot::new();
    root.dpkg(&["--install", &deb]);
    let unit = std::fs::read_to_string(root.path("usr/lib/systemd/system/swarmd.service"));
    assert!(unit.expect("failed to read unit file").contains("ExecStart=/usr/bin/swarmd"));
    assert!(root.path("usr/share/man/man1/swarmctl-service-create.1").exists());
    assert!(root.path("usr/share/bash-completion/completions/swarmctl").exists());

    check_docker_stub_yields_to_docker_package(&root, staging.path());

    let cluster = Cluster::with_binaries(1, 0, &root.path("usr/bin"));
    cluster.create_service("m1", &["--name", "s", "busybox", "sleep", "1000"]);
    cluster.wait_running("m1", "s", 1);
    let shims = cluster.shim_pids();
    root.dpkg(&["--install", &deb]);
    cluster.lab_command("kill", &["m1"]).ok();
    cluster.lab_command("start", &["m1"]).ok();
    eventually("the new daemon has adopted the task", || {
        let output = cluster.ctl("m1", &["service", "ls", "--format", "{{.Replicas}}"]);
        if output.stdout.trim() == "1/1" { Ok(()) } else { Err(format!("{output:?}")) }
    });
    assert_eq!(cluster.shim_pids(), shims, "the container should not have restarted");

    std::fs::create_dir_all(root.path("var/lib/swarmd")).expect("failed to create state directory");
    let output = root.dpkg(&["--remove", "swarmd"]);
    assert!(output.contains("containers keep running"), "{output}");
    assert!(!root.path("usr/bin/docker").exists(), "the stub should be removed");
    assert!(!root.path("usr/bin/swarmd").exists() && root.path("var/lib/swarmd").exists());
    assert_eq!(cluster.shim_pids(), shims, "the container should keep running");
}

/// Installs and removes a package that owns `/usr/bin/docker`.
fn check_docker_stub_yields_to_docker_package(root: &DpkgRoot, staging: &Path) {
    let build = "mkdir -p cli/DEBIAN cli/usr/bin && echo real > cli/usr/bin/docker \
         && printf 'Package: cli\\nVersion: 1\\nArchitecture: all\\n\
         Maintainer: a\\nDescription: b\\n' \
         > cli/DEBIAN/control && dpkg-deb --build cli cli.deb";
    Outcome::run(Command::new("sh").args(["-c", build]).current_dir(staging)).ok();
    let docker = || std::fs::read_to_string(root.path("usr/bin/docker")).expect("missing docker");
    assert!(docker().contains("dial-stdio"));
    // This also triggers the `postinst` script of `swarmd` while the Docker CLI is present.
    root.dpkg(&["--install", &staging.join("cli.deb").display().to_string()]);
    assert_eq!(docker(), "real\n");
    root.dpkg(&["--remove", "cli"]);
    assert!(docker().contains("dial-stdio"), "the stub should be restored");
}

fn archive_installs_under_custom_prefix(staging: &TempDir) {
    let script = "tar -xzf out/swarm-1.2.3-$(uname -m).tar.gz \
         && DESTDIR=$PWD/host PREFIX=/opt/swarm swarm-1.2.3-*/install.sh \
         && test -x host/opt/swarm/bin/docker \
         && host/opt/swarm/bin/swarmctl --version && cat host/etc/systemd/system/swarmd.service";
    let output =
        Outcome::run(Command::new("sh").args(["-c", script]).current_dir(staging.path())).ok();
    assert!(output.contains("ExecStart=/opt/swarm/bin/swarmd"), "{output}");
}
