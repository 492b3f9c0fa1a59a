//! Builds for other architectures, C libraries and operating systems. Missing tools are installed first.

use std::path::PathBuf;
use std::process::Command;
use std::str::FromStr;

use anyhow::{Error, Result, bail};

use crate::architecture::Architecture;
use crate::client_platform::ClientPlatform;
use crate::setup::foreign::ForeignPackages;
use crate::setup::{python, rust_std};
use crate::workspace::{self, cargo};
use crate::{process, setup};

/// Zig provides a C compiler, musl for every architecture, and the interface of the C library of
/// macOS. `cargo-zigbuild` makes Cargo use them.
const ZIG_PACKAGES: [&str; 2] = ["cargo-zigbuild==0.24.1", "ziglang==0.17.1"];

/// A Cargo profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    Dev,
    Release,
}

impl Profile {
    fn name(self) -> &'static str {
        match self {
            Self::Dev => "dev",
            Self::Release => "release",
        }
    }

    /// Returns the directory of the binaries for a Rust target, or of a build without `--target`.
    fn bin_dir(self, target: Option<&str>) -> Result<PathBuf> {
        let mut dir = workspace::metadata()?.target_dir;
        dir.extend(target);
        Ok(dir.join(if self == Self::Dev { "debug" } else { "release" }))
    }
}

impl FromStr for Profile {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "dev" => Ok(Self::Dev),
            "release" => Ok(Self::Release),
            _ => bail!("unknown profile {name:?}: expected release or dev"),
        }
    }
}

/// Builds the binaries of the packages, which link glibc and libseccomp dynamically, and returns
/// their directory.
pub fn build_binaries(architecture: Architecture, profile: Profile) -> Result<PathBuf> {
    let mut command = cargo_build("build", profile);
    command.args(workspace::RELEASE_FLAGS);
    if architecture.is_host() {
        process::run(&mut command)?;
        return profile.bin_dir(None);
    }

    let target = select_foreign_target(&mut command, architecture)?;
    process::run(&mut command)?;
    profile.bin_dir(Some(&target))
}

/// Makes a Cargo command compile and link for another architecture, and returns the target's name.
pub fn select_foreign_target(cargo: &mut Command, architecture: Architecture) -> Result<String> {
    let target = format!("{architecture}-unknown-linux-gnu");
    let linker = format!("CARGO_TARGET_{}_LINKER", target.to_uppercase().replace('-', "_"));
    cargo.env(linker, install_gcc(architecture)?);
    cargo.env("LIBSECCOMP_LIB_PATH", fetch_libseccomp(architecture)?);
    rust_std::select_target(cargo, &target)?;
    Ok(target)
}

/// Builds `swarmctl` with musl and returns its path. A static glibc would still load the NSS
/// modules of the machine on which it runs, and those work only with the same glibc version.
pub fn build_static_swarmctl(architecture: Architecture, profile: Profile) -> Result<PathBuf> {
    let target = format!("{architecture}-unknown-linux-musl");
    Ok(build_swarmctl(zigbuild(profile)?, &target, profile)?.join("swarmctl"))
}

/// Builds `swarmctl` for another operating system and returns its path.
pub fn build_client(platform: ClientPlatform, profile: Profile) -> Result<PathBuf> {
    let mut command = match platform {
        ClientPlatform::MacOs => zigbuild(profile)?,
        ClientPlatform::Windows => {
            install_mingw()?;
            cargo_build("build", profile)
        }
    };

    // No archive has the debug symbols of these clients.
    command.env("CARGO_PROFILE_RELEASE_DEBUG", "false");
    Ok(build_swarmctl(command, platform.target(), profile)?.join(platform.binary_name()))
}

/// Runs a build command for only `swarmctl`, and returns the directory of the binary.
fn build_swarmctl(mut command: Command, target: &str, profile: Profile) -> Result<PathBuf> {
    command.args(workspace::CLIENT_FLAGS);
    rust_std::select_target(&mut command, target)?;
    process::run(&mut command)?;
    profile.bin_dir(Some(target))
}

fn zigbuild(profile: Profile) -> Result<Command> {
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let dirs = [install_zig()?].into_iter().chain(std::env::split_paths(&inherited));

    let mut command = cargo_build("zigbuild", profile);
    command.env("PATH", std::env::join_paths(dirs)?);
    Ok(command)
}

fn cargo_build(subcommand: &str, profile: Profile) -> Command {
    let mut command = cargo();
    command.args([subcommand, "--locked", "--profile", profile.name()]);
    command.env("CARGO_INCREMENTAL", "0");
    command
}

/// Installs the programs that inspect and strip the binaries of an architecture.
pub fn install_binutils(architecture: Architecture) -> Result<()> {
    if process::is_installed(&architecture.tool_name("objcopy")) {
        return Ok(());
    }
    setup::install(&[&format!("binutils-{architecture}-linux-gnu").replace('_', "-")])
}

/// Installs Debian's cross-compiler and returns its name.
fn install_gcc(architecture: Architecture) -> Result<String> {
    let gcc = architecture.tool_name("gcc");
    let headers = PathBuf::from(format!("/usr/{architecture}-linux-gnu/include/stdlib.h"));
    if !process::is_installed(&gcc) || !headers.exists() {
        let compiler = format!("gcc-{architecture}-linux-gnu").replace('_', "-");
        setup::install(&[&compiler, &format!("libc6-dev-{}-cross", architecture.debian_name())])?;
    }
    Ok(gcc)
}

/// Installs the cross-compiler for Windows, and the assembler that AWS-LC needs for it.
fn install_mingw() -> Result<()> {
    if process::is_installed("x86_64-w64-mingw32-gcc") && process::is_installed("nasm") {
        return Ok(());
    }
    setup::install(&["gcc-mingw-w64-x86-64-win32", "nasm"])
}

/// Downloads libseccomp and returns its library directory.
fn fetch_libseccomp(architecture: Architecture) -> Result<PathBuf> {
    let dir = tools_dir()?.join(format!("libseccomp-{}", architecture.debian_name()));
    if !dir.exists() {
        let packages = ForeignPackages::fetch_lists(architecture.debian_name())?;
        packages.extract(&["libseccomp-dev", "libseccomp2"], &dir)?;
    }
    Ok(dir.join(format!("usr/lib/{architecture}-linux-gnu")))
}

/// Installs Zig in a Python environment and returns the directory of its programs.
fn install_zig() -> Result<PathBuf> {
    let environment = tools_dir()?.join("zig");
    let installed = process::capture(python::pip(&environment).arg("freeze")).unwrap_or_default();
    if !ZIG_PACKAGES.iter().all(|package| installed.lines().any(|line| line == *package)) {
        python::create_venv(&environment, &ZIG_PACKAGES)?;
    }
    Ok(environment.join("bin"))
}

fn tools_dir() -> Result<PathBuf> {
    Ok(workspace::metadata()?.target_dir.join("tools"))
}
