//! Syntax tree types for Dockerfile instructions.

use std::time::Duration;

use crate::expand::{Budget, ExpandError, Lookup};
use crate::lines::Heredoc;

/// A Dockerfile instruction. `FROM` is represented by [`crate::Stage`] instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Instruction {
    Add(CopySpec),
    Arg(Vec<Argument>),
    Cmd(Command),
    Copy(CopySpec),
    Entrypoint(Command),
    Env(Vec<(String, String)>),
    Expose(Vec<String>),
    /// `None` disables the health check inherited from the base image.
    Healthcheck(Option<Healthcheck>),
    Label(Vec<(String, String)>),
    Maintainer(String),
    /// A trigger that runs when the image is used as a base image.
    Onbuild(String),
    Run(Run),
    Shell(Vec<String>),
    StopSignal(String),
    User(String),
    Volume(Vec<String>),
    Workdir(String),
}

/// A build argument declared with `ARG`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Argument {
    pub name: String,
    pub default: Option<String>,
}

/// A command in exec form or shell form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Exec(Vec<String>),
    Shell(String),
}

/// Arguments and flags of `COPY` and `ADD`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopySpec {
    pub sources: Vec<Source>,
    pub target: String,
    /// Source stage or image. If `None`, sources are read from the build context.
    pub from: Option<String>,
    pub chown: Option<String>,
    pub chmod: Option<String>,
    /// Patterns of files to exclude.
    pub exclude: Vec<String>,
    /// Whether the copy is independent of the existing destination contents (`--link`).
    pub link: bool,
    /// Whether the parent directories of the sources are preserved.
    pub parents: bool,
    /// Expected digest of a remote source.
    pub checksum: Option<String>,
    /// Whether archives are extracted. The default depends on the instruction.
    pub unpack: Option<bool>,
    /// Whether the `.git` directory of a Git source is preserved.
    pub keep_git_dir: bool,
}

/// A source of `COPY` or `ADD`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A path, glob pattern or URL.
    Path(String),
    /// An inline heredoc.
    Heredoc(Heredoc),
}

/// Arguments and flags of `RUN`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    pub command: Command,
    pub heredocs: Vec<Heredoc>,
    /// Values of the `--mount` flags, each in the form `NAME=VALUE,…`.
    pub mounts: Vec<String>,
    pub network: Option<String>,
    pub security: Option<String>,
}

/// Health check configuration of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Healthcheck {
    pub command: Command,
    pub interval: Option<Duration>,
    pub timeout: Option<Duration>,
    pub start_period: Option<Duration>,
    pub start_interval: Option<Duration>,
    pub retries: Option<u32>,
}

impl Instruction {
    /// Expands variables in the arguments. Commands are left unchanged because the shell expands
    /// them.
    pub fn expand(mut self, escape: char, lookup: Lookup<'_>) -> Result<Self, ExpandError> {
        let budget = Budget::default();
        let expand_in_place = |text: &mut String| -> Result<(), ExpandError> {
            *text = budget.expand(text, escape, lookup)?;
            Ok(())
        };

        match &mut self {
            Self::Add(copy) | Self::Copy(copy) => copy.expand(escape, lookup, &budget)?,
            Self::Arg(_) | Self::Cmd(_) | Self::Entrypoint(_) | Self::Healthcheck(_) => {}
            Self::Env(pairs) | Self::Label(pairs) => {
                for (name, value) in pairs {
                    expand_in_place(name)?;
                    expand_in_place(value)?;
                }
            }
            Self::Expose(values) => {
                values.iter_mut().try_for_each(expand_in_place)?;
                // A variable may hold several ports.
                *values = values
                    .iter()
                    .flat_map(|ports| ports.split_whitespace())
                    .map(str::to_owned)
                    .collect();
            }
            Self::Volume(values) => values.iter_mut().try_for_each(expand_in_place)?,
            Self::Run(run) => run.mounts.iter_mut().try_for_each(expand_in_place)?,
            Self::StopSignal(text) | Self::User(text) | Self::Workdir(text) => {
                expand_in_place(text)?
            }
            Self::Maintainer(_) | Self::Onbuild(_) | Self::Shell(_) => {}
        }
        Ok(self)
    }
}

impl Argument {
    /// Returns the default value with variables expanded.
    pub fn expand_default(
        &self,
        escape: char,
        lookup: Lookup<'_>,
        budget: &Budget,
    ) -> Result<Option<String>, ExpandError> {
        self.default.as_ref().map(|text| budget.expand(text, escape, lookup)).transpose()
    }
}

impl CopySpec {
    fn expand(
        &mut self,
        escape: char,
        lookup: Lookup<'_>,
        budget: &Budget,
    ) -> Result<(), ExpandError> {
        let expand_in_place = |text: &mut String| -> Result<(), ExpandError> {
            *text = budget.expand(text, escape, lookup)?;
            Ok(())
        };

        expand_in_place(&mut self.target)?;
        let flags = [&mut self.chown, &mut self.chmod, &mut self.checksum];
        flags.into_iter().flatten().try_for_each(expand_in_place)?;
        self.exclude.iter_mut().try_for_each(expand_in_place)?;

        for source in &mut self.sources {
            match source {
                Source::Path(path) => expand_in_place(path)?,
                Source::Heredoc(heredoc) if heredoc.expands_variables => {
                    heredoc.content = budget.expand_heredoc(&heredoc.content, escape, lookup)?;
                }
                Source::Heredoc(_) => {}
            }
        }
        Ok(())
    }
}
