//! Installing each package format, upgrading while containers run, and removing the package.

mod install_script;
mod repositories;
mod rpm;

use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Cluster, Outcome, binary, cases, eventually};
use tempfile::TempDir;

/// Temporary directory that dpkg uses as the filesystem root.
struct DpkgRoot(TempDir);

impl DpkgRoot {
    fn new() -> Self {
        let root = create_staging_dir();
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
        dpkg.args(["--force-script-chrootless", "--force-unsafe-io"]).args(args);
        Outcome::run(&mut dpkg).ok()
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }
}

/// The installed binaries other than `swarmctl`.
const DAEMON_BINARIES: [&str; 8] = [
    "swarmd",
    "swarmd-dns",
    "swarmd-proxy",
    "swarmd-shim",
    "swarmd-sockets",
    "swarmd-stack",
    "swarmd-volume",
    "swarmd-wireguard",
];

/// Packages the binaries in `bin_dir` with as little compression as possible.
fn build_packages(bin_dir: &Path, output: &Path, formats: &[&str], keys: Option<&Path>) {
    let mut package = Command::new(binary("xtask"));
    package.args(["package", "--version", "1.2.3", "--compression", "0"]);
    package.args(formats.iter().flat_map(|format| ["--format", *format]));
    if let Some(keys) = keys {
        package.arg("--keys").arg(keys);
    }
    Outcome::run(package.arg("--bin-dir").arg(bin_dir).arg("--output").arg(output)).ok();
}

/// Creates a directory with a small program in place of each binary.
fn create_small_binaries(dir: &Path) {
    std::fs::create_dir(dir).expect("failed to create directory");

    // Packaging runs `swarmctl` for its manual, and accepts no script in its place.
    let source = dir.join("swarmctl.c");
    let launcher = format!(
        "#include <unistd.h>\nint main(int argc, char **argv) {{ return execv({:?}, argv); }}\n",
        binary("swarmctl")
    );
    std::fs::write(&source, launcher).expect("failed to write the launcher");
    Outcome::run(Command::new("cc").arg("-o").arg(dir.join("swarmctl")).arg(source)).ok();

    for name in DAEMON_BINARIES {
        std::fs::copy("/bin/true", dir.join(name)).expect("failed to copy /bin/true");
    }
}

fn create_staging_dir() -> TempDir {
    TempDir::with_prefix_in("swarm-package-", "/var/tmp").expect("failed to create temp directory")
}

/// Runs a shell script in the staging directory.
fn run_script(staging: &TempDir, script: &str) -> Outcome {
    Outcome::run(Command::new("sh").args(["-ec", script]).current_dir(staging.path()))
}

#[test]
#[ignore = "needs root, gpg, openssl, rpmbuild"]
fn packages_can_be_installed() {
    use install_script::{accepts_spare_key, installs_archive_from_url, rejects_invalid_releases};
    use rpm::rpm_installs_upgrades_and_uninstalls;

    let staging = create_staging_dir();
    // All formats contain the same tree, so only the package from which a cluster runs needs the
    // real binaries.
    let small = staging.path().join("small");
    create_small_binaries(&small);
    let keys = staging.path().join("keys");
    Outcome::run(Command::new(binary("xtask")).args(["release", "keys"]).arg(&keys)).ok();
    let keys = keys.join("keys.pem");
    build_packages(&small, &staging.path().join("out"), &["rpm", "tar"], Some(&keys));
    cases!(
        staging,
        [
            installs_archive_from_url,
            accepts_spare_key,
            rejects_invalid_releases,
            rpm_installs_upgrades_and_uninstalls,
        ]
    );
}

#[test]
#[ignore = "needs root"]
fn package_upgrade_and_removal_keep_containers_running() {
    let staging = &create_staging_dir();
    let swarmd = binary("swarmd");
    let bin_dir = swarmd.parent().expect("binary should be in a directory");
    build_packages(bin_dir, &staging.path().join("debian"), &["deb"], None);
    let deb = run_script(staging, "ls $PWD/debian/*.deb").ok();

    let root = DpkgRoot::new();
    root.dpkg(&["--install", &deb]);
    let unit = std::fs::read_to_string(root.path("usr/lib/systemd/system/swarmd.service"));
    assert!(unit.expect("failed to read unit file").contains("ExecStart=/usr/bin/swarmd"));
    let version =
        Outcome::run(Command::new(root.path("usr/bin/swarmd-restic")).arg("version")).ok();
    assert!(version.starts_with("restic 0.18") && !root.path("usr/bin/restic").exists());
    let notices =
        std::fs::read_to_string(root.path("usr/share/doc/swarm/THIRD-PARTY-LICENSES.txt"));
    assert!(notices.expect("failed to read the notices").contains("github.com/restic/restic"));
    assert!(root.path("usr/share/man/man1/swarmctl-service-create.1").exists());
    assert!(root.path("usr/share/bash-completion/completions/swarmctl").exists());

    let notices =
        std::fs::read_to_string(root.path("usr/share/doc/swarm/THIRD-PARTY-LICENSES.txt"));
    let notices = notices.expect("failed to read the license notices");
    // The notices of a crate, of a C library in a crate, and of the web UI's JavaScript.
    for holder in ["Tokio Contributors", "Jason Evans", "xterm.js authors"] {
        assert!(notices.contains(holder), "the notice of {holder} is missing");
    }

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
