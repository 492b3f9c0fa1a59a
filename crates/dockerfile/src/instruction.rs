//! What instructions say.

use std::time::Duration;

use crate::expand::{Budget, Lookup};
use crate::lines::Heredoc;

/// One instruction. `FROM` is a [`crate::Stage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Instruction {
    Add(CopySpec),
    Arg(Vec<Argument>),
    Cmd(Command),
    Copy(CopySpec),
    Entrypoint(Command),
    Env(Vec<(String, String)>),
    Expose(Vec<String>),
    /// `None` takes the base's check away.
    Healthcheck(Option<Healthcheck>),
    Label(Vec<(String, String)>),
    Maintainer(String),
    /// An instruction for images that are built on this one.
    Onbuild(String),
    Run(Run),
    Shell(Vec<String>),
    StopSignal(String),
    User(String),
    Volume(Vec<String>),
    Workdir(String),
}

/// A variable that whoever builds may set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Argument {
    pub name: String,
    pub default: Option<String>,
}

/// A program with its arguments, or a line for the shell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Exec(Vec<String>),
    Shell(String),
}

/// `COPY` and `ADD`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopySpec {
    pub sources: Vec<Source>,
    pub target: String,
    /// The stage or image that has the sources. Without one, they are in the folder that is built.
    pub from: Option<String>,
    pub chown: Option<String>,
    pub chmod: Option<String>,
    /// Patterns of what is left out.
    pub exclude: Vec<String>,
    /// Whether the target has nothing to do with what was there.
    pub link: bool,
    /// Whether sources keep the folders above them.
    pub parents: bool,
    /// The digest that a source from the net must have.
    pub checksum: Option<String>,
    /// Whether archives are unpacked. Each instruction has a default of its own.
    pub unpack: Option<bool>,
    /// Whether the files of a git repository come with their history.
    pub keep_git_dir: bool,
}

/// Something to copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A path, a pattern or an address.
    Path(String),
    /// A document of the Dockerfile.
    Heredoc(Heredoc),
}

/// `RUN`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    pub command: Command,
    pub heredocs: Vec<Heredoc>,
    /// Each one is `NAME=VALUE,…`.
    pub mounts: Vec<String>,
    pub network: Option<String>,
    pub security: Option<String>,
}

/// How containers of the image are checked.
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
    /// Fills in variables. In commands, the shell does that.
    pub fn expand(mut self, escape: char, lookup: Lookup<'_>) -> Result<Self, String> {
        let budget = Budget::default();
        let expand_in_place = |text: &mut String| -> Result<(), String> {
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
                *values =
                    values.iter().flat_map(|t| t.split_whitespace()).map(str::to_owned).collect();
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
    /// The default with its variables.
    pub fn value(
        &self,
        escape: char,
        lookup: Lookup<'_>,
        budget: &Budget,
    ) -> Result<Option<String>, String> {
        self.default.as_ref().map(|text| budget.expand(text, escape, lookup)).transpose()
    }
}

impl CopySpec {
    fn expand(&mut self, escape: char, lookup: Lookup<'_>, budget: &Budget) -> Result<(), String> {
        let expand_in_place = |text: &mut String| -> Result<(), String> {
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
                Source::Heredoc(heredoc) if heredoc.is_expanded => {
                    heredoc.content = budget.expand_heredoc(&heredoc.content, escape, lookup)?;
                }
                Source::Heredoc(_) => {}
            }
        }
        Ok(())
    }
}
