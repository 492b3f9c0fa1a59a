//! `cargo xtask release`: builds the packages and a static `swarmctl` for every architecture in
//! `target/dist/VERSION`. See `docs/adr/0066-release-artifacts.md`.
//!
//! - [`toolchain`]: installs the cross-compilers and runs the builds.

mod toolchain;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use crate::architecture::Architecture;
use crate::package::options::{Format, Options};
use crate::package::{self, Binaries, checksums, glibc};
use crate::{process, setup, workspace};
pub use toolchain::Profile;

/// The glibc of RHEL 9, which is the oldest of the supported distributions.
const OLDEST_GLIBC: glibc::Version = glibc::Version(2, 34);

/// Builds a release and prints its files.
pub fn run(args: &[String]) -> Result<()> {
    let mut architectures = Vec::<Architecture>::new();
    let mut profile = Profile::Release;
    let mut options = Options::parse(args, &["--arch", "--profile"], |flag, value| {
        match flag {
            "--arch" => architectures.push(value.parse()?),
            _ => profile = value.parse()?,
        }
        Ok(())
    })?;

    if architectures.is_empty() {
        architectures = Architecture::ALL.to_vec();
    }
    architectures.sort();
    architectures.dedup();
    if options.formats.is_empty() {
        options.formats = Format::ALL.to_vec();
    }
    let default_output = workspace::metadata()?.target_dir.join("dist").join(&options.version);
    let output = options.create_output(&default_output)?;

    setup::run(setup::Purpose::Build)?;
    let host_swarmctl = toolchain::build_static_swarmctl(Architecture::host()?, profile)?;
    build(&architectures, profile, &host_swarmctl, &output, &options)
}

/// Builds a release in `output`, an absolute path. `host_swarmctl` generates the man pages and
/// shell completions, so it must run on this machine.
pub fn build(
    architectures: &[Architecture],
    profile: Profile,
    host_swarmctl: &Path,
    output: &Path,
    options: &Options,
) -> Result<()> {
    for format in options.formats.iter().filter(|format| !process::is_installed(format.tool())) {
        setup::install(&[format.tool_package()])?;
    }

    let mut artifacts = Vec::new();
    for &architecture in architectures {
        let dir = toolchain::build_binaries(architecture, profile)?;
        check_glibc(architecture, &dir)?;
        let binaries = Binaries { architecture, dir, host_swarmctl: host_swarmctl.to_owned() };
        artifacts.extend(package::build(&binaries, output, options)?);
        artifacts.push(add_static_swarmctl(architecture, profile, output, options)?);
    }
    checksums::finish(output, artifacts)
}

fn check_glibc(architecture: Architecture, bin_dir: &Path) -> Result<()> {
    let required = glibc::required(architecture, bin_dir)?;
    if required > OLDEST_GLIBC {
        bail!(
            "the {architecture} binaries require glibc {required}, but a release must run with \
             glibc {OLDEST_GLIBC}: build it on Debian 12"
        );
    }
    Ok(())
}

fn add_static_swarmctl(
    architecture: Architecture,
    profile: Profile,
    output: &Path,
    options: &Options,
) -> Result<PathBuf> {
    let built = toolchain::build_static_swarmctl(architecture, profile)?;
    let stripped = output.join(format!("swarmctl-{}-{architecture}", options.version));
    let mut objcopy = architecture.tool("objcopy");
    process::capture(objcopy.arg("--strip-all").args([&built, &stripped]))?;
    Ok(stripped)
}
