//! `cargo xtask release`: builds a signed release for every architecture, and adds it to the
//! download site in `target/dist`. See `docs/releasing.md` and `docs/adr/0066-release-artifacts.md`.
//!
//! Compiling needs no keys, and signing runs no code of the product or its dependencies, so the two
//! steps can run on different machines: `release build` writes the directories that
//! `release --bin-dir` reads.
//!
//! - [`toolchain`]: installs the cross-compilers and runs the builds.
//! - [`clients`]: `swarmctl` for macOS and Windows.
//! - [`sbom`]: the software bill of materials.
//! - [`site`]: the apt and dnf repositories.
//! - [`next_version`]: binaries for tests of upgrades.

pub mod clients;
pub mod next_version;
mod sbom;
mod site;
pub mod toolchain;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::architecture::Architecture;
use crate::package::dependencies::{self, NOTICES_FILE};
use crate::package::keys::{self, Keys};
use crate::package::manifest::{self, Artifact};
use crate::package::options::{Format, Options, for_each_flag};
use crate::package::{self, Binaries, glibc, manual};
use crate::{process, setup, workspace};
use site::{RELEASES_DIR, Settings};
pub use toolchain::Profile;

/// The glibc of RHEL 9, which is the oldest of the supported distributions.
const OLDEST_GLIBC: glibc::Version = glibc::Version(2, 34);
/// Name of the static `swarmctl` in a directory of binaries.
const STATIC_SWARMCTL: &str = "swarmctl-static";
/// Name of the man pages and shell completions in a directory of binaries.
const MANUAL_DIR: &str = "manual";
const CONFLICTING_FLAGS: &str = "--arch and --profile cannot be combined with --bin-dir";
const MISSING_KEYS: &str = "--keys is required: create them with cargo xtask release keys DIR";

/// The flags that select what to compile.
#[derive(Debug, Default)]
struct BuildFlags {
    architectures: Vec<Architecture>,
    profile: Option<Profile>,
}

impl BuildFlags {
    fn set(&mut self, flag: &str, value: &str) -> Result<()> {
        match flag {
            "--arch" => self.architectures.push(value.parse()?),
            _ => self.profile = Some(value.parse()?),
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.architectures.is_empty() && self.profile.is_none()
    }

    fn profile(&self) -> Profile {
        self.profile.unwrap_or(Profile::Release)
    }

    /// Compiles each selected architecture into a subdirectory of `output`, and returns those.
    fn compile(&self, output: &Path) -> Result<Vec<PathBuf>> {
        setup::run(setup::Purpose::Build)?;
        let profile = self.profile();
        let host_swarmctl = toolchain::build_static_swarmctl(Architecture::host()?, profile)?;

        let mut dirs = Vec::new();
        for architecture in Architecture::ALL {
            if self.architectures.is_empty() || self.architectures.contains(&architecture) {
                dirs.push(compile(architecture, profile, &host_swarmctl, output)?);
            }
        }
        Ok(dirs)
    }
}

/// Runs the command or one of its steps.
pub fn run(args: &[String]) -> Result<()> {
    match args {
        [step, dir] if step == "keys" => keys::generate(Path::new(dir)),
        [step, ..] if step == "keys" => bail!("release keys requires one directory"),
        [step, flags @ ..] if step == "build" => run_build(flags),
        [step, flags @ ..] if step == "clients" => run_clients(flags),
        [step, flags @ ..] if step == "index" => run_index(flags),
        flags => run_release(flags),
    }
}

/// Builds packages in `output`, an absolute path, without a site. `host_swarmctl` generates the man
/// pages and shell completions, so it must run on this machine.
pub fn build(
    architecture: Architecture,
    profile: Profile,
    host_swarmctl: &Path,
    output: &Path,
    options: &Options,
) -> Result<()> {
    let dir = compile(architecture, profile, host_swarmctl, &default_binaries_dir()?)?;
    let artifacts = package_all(&[dir], output, options)?;
    manifest::finish(output, artifacts, options)
}

fn run_build(args: &[String]) -> Result<()> {
    let mut build = BuildFlags::default();
    let mut bin_dir = None;
    let mut output = default_binaries_dir()?;
    for_each_flag(args, &["--arch", "--bin-dir", "--output", "--profile"], |flag, value| {
        match flag {
            "--bin-dir" => bin_dir = Some(PathBuf::from(value)),
            "--output" => output = value.into(),
            _ => build.set(flag, value)?,
        }
        Ok(())
    })?;

    let dirs = match bin_dir {
        Some(built) => {
            ensure!(build.is_empty(), CONFLICTING_FLAGS);
            vec![collect(Architecture::host()?, &built, &built.join("swarmctl"), &output)?]
        }
        None => build.compile(&output)?,
    };
    for dir in dirs {
        println!("{}", dir.display());
    }
    Ok(())
}

fn run_clients(args: &[String]) -> Result<()> {
    let mut profile = Profile::Release;
    let mut output = default_binaries_dir()?;
    for_each_flag(args, &["--output", "--profile"], |flag, value| {
        match flag {
            "--output" => output = value.into(),
            _ => profile = value.parse()?,
        }
        Ok(())
    })?;

    println!("{}", clients::compile(profile, &output)?.display());
    Ok(())
}

fn run_index(args: &[String]) -> Result<()> {
    let mut settings = Settings::default();
    let mut keys = None;
    let mut site = default_site()?;
    let flags = ["--keys", "--output", "--security-contact", "--site-url"];
    for_each_flag(args, &flags, |flag, value| {
        match flag {
            "--keys" => keys = Some(Keys::load(Path::new(value))?),
            "--output" => site = value.into(),
            _ => settings.set(flag, value)?,
        }
        Ok(())
    })?;

    site::index(&std::path::absolute(site)?, &keys.context(MISSING_KEYS)?, &settings)
}

fn run_release(args: &[String]) -> Result<()> {
    let mut build = BuildFlags::default();
    let mut settings = Settings::default();
    let mut bin_dirs = Vec::new();
    let mut client_dir = None;
    let flags = [
        "--arch",
        "--bin-dir",
        "--client-dir",
        "--profile",
        "--security-contact",
        "--site-url",
        "--tag",
    ];
    let mut options = Options::parse(args, &flags, |flag, value| match flag {
        "--arch" | "--profile" => build.set(flag, value),
        "--tag" => check_tag(value),
        "--bin-dir" => {
            bin_dirs.push(PathBuf::from(value));
            Ok(())
        }
        "--client-dir" => {
            client_dir = Some(PathBuf::from(value));
            Ok(())
        }
        _ => settings.set(flag, value),
    })?;
    options.site_url = settings.url.clone();
    if options.formats.is_empty() {
        options.formats = Format::ALL.to_vec();
    }

    // Compiling takes hours, so everything that can be checked is checked first.
    let keys = options.keys.as_ref().context(MISSING_KEYS)?;
    let site = options.create_output(&default_site()?)?;
    let destination = site.join(RELEASES_DIR).join(&options.version);
    ensure!(
        !destination.exists(),
        "{} exists: a published release must not change, so raise the version",
        destination.display()
    );

    if bin_dirs.is_empty() {
        // An upgrade compares the version of the manifest with the one that the daemon reports.
        ensure!(
            options.version == env!("CARGO_PKG_VERSION"),
            "--version does not change the version in the binaries: set it in Cargo.toml"
        );
        let output = default_binaries_dir()?;
        bin_dirs = build.compile(&output)?;
        if client_dir.is_none() && build.architectures.is_empty() {
            client_dir = Some(clients::compile(build.profile(), &output)?);
        }
    } else {
        ensure!(build.is_empty(), CONFLICTING_FLAGS);
    }

    // The release appears in the site only when it is complete.
    let scratch = site.join(".partial");
    let assembled =
        assemble(&bin_dirs, client_dir.as_deref(), &scratch, &options).and_then(|dir| {
            fs::create_dir_all(site.join(RELEASES_DIR))?;
            Ok(fs::rename(dir, &destination)?)
        });
    let _ = fs::remove_dir_all(&scratch);
    assembled?;
    println!("release: wrote {}", destination.display());

    site::index(&site, keys, &settings)
        .context("failed to update the repositories; afterwards, run cargo xtask release index")
}

/// Detects a Git tag that was pushed before the version was raised.
fn check_tag(tag: &str) -> Result<()> {
    let expected = concat!("v", env!("CARGO_PKG_VERSION"));
    ensure!(tag == expected, "the tag {tag} does not match Cargo.toml: expected {expected}");
    Ok(())
}

/// Builds the signed release from existing binaries below `scratch`, and returns its directory.
fn assemble(
    bin_dirs: &[PathBuf],
    client_dir: Option<&Path>,
    scratch: &Path,
    options: &Options,
) -> Result<PathBuf> {
    let [output, lock] = ["release", "lock"].map(|name| scratch.join(name));
    workspace::create_empty_dir(&output)?;
    workspace::create_empty_dir(&lock)?;

    let mut artifacts = package_all(bin_dirs, &output, options)?;

    let components = dependencies::list()?;
    let path = output.join(NOTICES_FILE);
    fs::write(&path, dependencies::notices(&components)?)?;
    artifacts.push(Artifact { path, architecture: None, format: "licenses" });

    match client_dir {
        Some(dir) => {
            artifacts.extend(clients::package(dir, &scratch.join("clients"), &output, options)?)
        }
        None => println!("release: no --client-dir; skipping the clients for macOS and Windows"),
    }

    let path = output.join(format!("sbom-{}.cdx.json", options.version));
    sbom::write(&components, &options.version, &lock, &path)?;
    artifacts.push(Artifact { path, architecture: None, format: "sbom" });

    manifest::finish(&output, artifacts, options)?;
    Ok(output)
}

/// Builds the binaries of an architecture, and returns the subdirectory of `output` that has them.
fn compile(
    architecture: Architecture,
    profile: Profile,
    host_swarmctl: &Path,
    output: &Path,
) -> Result<PathBuf> {
    let built = toolchain::build_binaries(architecture, profile)?;
    let dir = collect(architecture, &built, host_swarmctl, output)?;

    let swarmctl = toolchain::build_static_swarmctl(architecture, profile)?;
    link_or_copy(&swarmctl, &dir.join(STATIC_SWARMCTL))?;
    Ok(dir)
}

/// Puts the binaries in `built` and their manual in a subdirectory of `output`, and returns it.
pub fn collect(
    architecture: Architecture,
    built: &Path,
    host_swarmctl: &Path,
    output: &Path,
) -> Result<PathBuf> {
    let dir = output.join(architecture.to_string());
    // The directory is replaced, which must not delete the input.
    let is_input = dir
        .canonicalize()
        .is_ok_and(|dir| built.canonicalize().is_ok_and(|built| built.starts_with(dir)));
    ensure!(!is_input, "{} is already the output of release build", built.display());
    workspace::create_empty_dir(&dir)?;

    for name in workspace::metadata()?.binaries {
        link_or_copy(&built.join(&name), &dir.join(&name))?;
    }
    manual::generate(host_swarmctl, &dir.join(MANUAL_DIR))?;
    Ok(dir)
}

fn link_or_copy(from: &Path, to: &Path) -> Result<()> {
    let result = fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop));
    result.with_context(|| format!("failed to copy {}", from.display()))
}

/// Builds the packages of each directory of binaries in `output`.
fn package_all(bin_dirs: &[PathBuf], output: &Path, options: &Options) -> Result<Vec<Artifact>> {
    for format in options.formats.iter().filter(|format| !process::is_installed(format.tool())) {
        setup::install(&[format.tool_package()])?;
    }

    let mut artifacts = Vec::<Artifact>::new();
    for dir in bin_dirs {
        let architecture = Architecture::of_binary(&dir.join("swarmd"))?;
        let is_repeated = artifacts.iter().any(|file| file.architecture == Some(architecture));
        ensure!(!is_repeated, "more than one --bin-dir has binaries for {architecture}");
        toolchain::install_binutils(architecture)?;
        check_glibc(architecture, dir)?;

        let manual = dir.join(MANUAL_DIR);
        ensure!(
            manual.is_dir(),
            "{0} is not the output of release build: run cargo xtask release build --bin-dir {0}",
            dir.display()
        );
        let binaries = Binaries { architecture, dir: dir.clone(), manual: Some(manual) };
        artifacts.extend(package::build(&binaries, output, options)?);
        artifacts.extend(add_static_swarmctl(&binaries, output, options)?);
    }
    Ok(artifacts)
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

/// Adds the standalone client, unless the binaries are those of an ordinary `cargo build`.
fn add_static_swarmctl(
    binaries: &Binaries,
    output: &Path,
    options: &Options,
) -> Result<Option<Artifact>> {
    let architecture = binaries.architecture;
    let built = binaries.dir.join(STATIC_SWARMCTL);
    if !built.exists() {
        println!("release: {} does not exist; skipping the standalone client", built.display());
        return Ok(None);
    }

    let path = output.join(format!("swarmctl-{}-{architecture}", options.version));
    package::strip(architecture.tool("objcopy"), &built, &path)?;
    Ok(Some(Artifact { path, architecture: Some(architecture), format: "client" }))
}

fn default_site() -> Result<PathBuf> {
    Ok(workspace::metadata()?.target_dir.join("dist"))
}

fn default_binaries_dir() -> Result<PathBuf> {
    Ok(workspace::metadata()?.target_dir.join("release-binaries"))
}
