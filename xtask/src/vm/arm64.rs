//! The `arm64` suite: installs the aarch64 release in an emulated arm64 machine, and runs
//! containers there.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::{kernel, machine};
use crate::architecture::Architecture;
use crate::compiler::Compiler;
use crate::package::options::{Format, Options};
use crate::release::{self, Profile};
use crate::setup::foreign::ForeignPackages;
use crate::{process, setup, workspace};

/// Name of the suite on the command line.
pub const SUITE: &str = "arm64";

const EMULATOR: &str = "qemu-system-aarch64";
const KERNEL_METAPACKAGE: &str = "linux-image-cloud-arm64";
/// The guest's programs, and the libraries on which the packages depend.
const SYSTEM_PACKAGES: [&str; 4] = ["busybox-static", "libc6", "libgcc-s1", "libseccomp2"];
/// `install`, which busybox lacks, and its libraries.
const INSTALL_PACKAGES: [&str; 5] =
    ["coreutils", "libacl1", "libattr1", "libpcre2-8-0", "libselinux1"];
/// The scripts that the guest runs. The first one installs the release.
const GUEST_SUITES: &str = "arm64,smoke";

/// Builds the release and the VM, and runs the checks.
pub fn run() -> Result<()> {
    setup::run(setup::Purpose::Build)?;

    let directory = workspace::metadata()?.target_dir.join("vm/arm64");
    let options = Options { compression: 1, formats: vec![Format::Tar], ..Options::default() };
    let release = options.create_output(&directory.join("release"))?;
    let swarmctl = Compiler::Rustc.build("--bin=swarmctl")?.join("swarmctl");
    release::build(Architecture::Aarch64, Profile::Dev, &swarmctl, &release, &options)?;

    let system = directory.join("system");
    if !system.exists() {
        fetch_system(&system)?;
    }
    let armhf = directory.join("armhf");
    if !armhf.exists() {
        ForeignPackages::fetch_lists("armhf")?.extract(&["busybox-static"], &armhf)?;
    }

    let mut pack = Command::new("sh");
    pack.current_dir(workspace::root()).arg("tests/vm/arm64/pack.sh");
    process::run(pack.args([&release, &system, &armhf, &directory]))?;

    let result = boot(&directory, GUEST_SUITES);
    fs::remove_file(directory.join("initramfs")).context("failed to remove the initramfs")?;
    result
}

/// Extracts Debian's arm64 kernel and the system packages into `dir`.
fn fetch_system(dir: &Path) -> Result<()> {
    let packages = ForeignPackages::fetch_lists("arm64")?;
    let depends = packages.dependencies(KERNEL_METAPACKAGE)?;
    let kernel = kernel::package_name(&depends).context("the package lists contain no kernel")?;
    packages.extract(&[&SYSTEM_PACKAGES[..], &INSTALL_PACKAGES, &[kernel]].concat(), dir)
}

/// Like [`machine::run`], for an arm64 machine. `suites` are separated by commas.
pub(super) fn boot(directory: &Path, suites: &str) -> Result<()> {
    if !process::is_installed(EMULATOR) {
        setup::install(&["qemu-system-arm"])?;
    }

    let mut command = Command::new(EMULATOR);
    // This CPU also runs 32-bit programs, and has no pointer authentication, which is slow to
    // emulate.
    command.args(["-accel", "tcg,thread=multi", "-machine", "virt", "-cpu", "cortex-a72"]);
    let parameters = "console=ttyAMA0 panic=-1 quiet TIMEOUT_FACTOR=4";
    command.arg("-append").arg(format!("{parameters} SUITES={suites}"));
    machine::add_boot_options(&mut command, directory);
    machine::run_emulator(command)
}
