//! Benchmarks that are programs of other packages, because they use the product's libraries.
//!
//! A program prints each metric as a line with its name, unit and samples. It finds the binaries of
//! a lab in `SWARM_BIN_DIR`, and fails if it misses a target.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::case::Settings;
use super::releases;
use super::report::{Metric, Report};
use crate::{process, setup, workspace};

/// A program and its arguments.
#[derive(Clone, Copy)]
pub struct Program {
    package: &'static str,
    name: &'static str,
    is_example: bool,
    input: Option<Input>,
    /// The arguments after the input, for a quick and a full run. `None` if it has only one size.
    sizes: Option<[&'static [&'static str]; 2]>,
    tools: &'static [&'static str],
    packages: &'static [&'static str],
}

/// The path that a program receives as its first argument.
#[derive(Clone, Copy)]
pub enum Input {
    /// A directory on a disk that does not exist yet.
    DataDir,
    /// An archive of the demo's nginx image.
    NginxImage,
    /// A directory with the output of [`releases::build`], and the demo's images in `images`.
    Releases,
}

impl Program {
    pub const fn example(package: &'static str, name: &'static str) -> Self {
        Self {
            package,
            name,
            is_example: true,
            input: None,
            sizes: None,
            tools: &[],
            packages: &[],
        }
    }

    /// Defines a binary.
    pub const fn binary(package: &'static str, name: &'static str) -> Self {
        Self { is_example: false, ..Self::example(package, name) }
    }

    pub const fn with_input(self, input: Input) -> Self {
        Self { input: Some(input), ..self }
    }

    pub const fn with_sizes(
        self,
        quick: &'static [&'static str],
        full: &'static [&'static str],
    ) -> Self {
        Self { sizes: Some([quick, full]), ..self }
    }

    /// Adds the names of [`setup::tools`] to install.
    pub const fn with_tools(self, tools: &'static [&'static str]) -> Self {
        Self { tools, ..self }
    }

    /// Adds system packages that no test needs. They are installed unless each has a program of
    /// the same name.
    pub const fn with_packages(self, packages: &'static [&'static str]) -> Self {
        Self { packages, ..self }
    }

    pub fn accepts_args(&self) -> bool {
        self.sizes.is_some()
    }

    /// Runs the program and adds its metrics to `report`. Other output is printed unchanged.
    pub fn run(&self, settings: &Settings, report: &mut Report) -> Result<()> {
        setup::tools::install(self.tools)?;
        if !self.packages.iter().copied().all(process::is_installed) {
            setup::install(self.packages)?;
        }

        let mut command = Command::new(self.find_or_build(settings)?);
        command.env("SWARM_BIN_DIR", &settings.bin_dir).stdout(Stdio::piped());

        if let Some(input) = self.input {
            command.arg(input.prepare(settings)?);
        }
        match self.sizes {
            Some([quick, full]) if settings.args.is_empty() => {
                command.args(settings.size(quick, full));
            }
            Some(_) => {
                command.args(&settings.args);
            }
            None if settings.is_quick => println!("{} has no quick size", self.name),
            None => {}
        }

        println!("$ {}", process::display(&command));
        let mut child = command.spawn().context("failed to start benchmark")?;
        let output = child.stdout.take().context("benchmark stdout is not piped")?;
        for line in BufReader::new(output).lines() {
            let line = line.context("failed to read benchmark output")?;
            match Metric::parse(&line) {
                Some(metric) => report.add(metric),
                None => println!("{line}"),
            }
        }

        let status = child.wait().context("failed to wait for benchmark")?;
        ensure!(status.success(), "{} failed ({status})", self.name);
        Ok(())
    }

    /// Returns the program in the directory of `--bin-dir`, or else builds it in release mode.
    fn find_or_build(&self, settings: &Settings) -> Result<PathBuf> {
        let metadata = workspace::metadata()?;
        let release_dir = metadata.target_dir.join("release");
        let prebuilt = settings.bin_dir.join(self.name);
        if settings.bin_dir != release_dir && prebuilt.is_file() {
            return Ok(prebuilt);
        }

        let mut build = workspace::cargo();
        build.args(["build", "--release", "--locked", "--package", self.package]);
        if self.is_example {
            process::run(build.args(["--example", self.name]))?;
            return Ok(release_dir.join("examples").join(self.name));
        }

        // The flags of the release select the same features, so that its libraries are reused.
        process::run(build.args(workspace::RELEASE_FLAGS))?;
        Ok(release_dir.join(self.name))
    }

    /// Returns whether the workspace has the program.
    #[cfg(test)]
    pub fn exists(&self, metadata: &workspace::Metadata) -> bool {
        if !self.is_example {
            return metadata.targets.iter().any(|target| target.name == self.name);
        }

        let mut packages = metadata.packages.iter();
        let package = packages.find(|package| package.name == self.package).unwrap();
        let path = workspace::root().join(&package.dir).join("examples").join(self.name);
        path.is_dir() || path.with_extension("rs").is_file()
    }
}

impl Input {
    fn prepare(self, settings: &Settings) -> Result<PathBuf> {
        match self {
            Self::DataDir => {
                let parent = settings.work_dir.join("program");
                workspace::create_empty_dir(&parent)?;
                Ok(parent.join("data"))
            }
            Self::NginxImage => Ok(build_demo_images(&settings.bin_dir)?.join("nginx.tar")),
            Self::Releases => {
                let dir = settings.work_dir.join("releases");
                workspace::create_empty_dir(&dir)?;
                releases::build(&settings.bin_dir, &dir)?;
                symlink(build_demo_images(&settings.bin_dir)?, dir.join("images"))?;
                Ok(dir)
            }
        }
    }
}

/// Builds the archives of the demo's images, and returns their directory.
fn build_demo_images(bin_dir: &Path) -> Result<PathBuf> {
    let images = workspace::metadata()?.target_dir.join("demo");
    let mut script = Command::new("deploy/demo/images.sh");
    script.current_dir(workspace::root()).arg(&images);
    process::run(script.arg(bin_dir.join("demo-web")))?;
    Ok(images)
}
