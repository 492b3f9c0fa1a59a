//! Dockerfiles: which stages they have, what each instruction says, and which files of a folder they never see. Pure.
//!
//! A file is read in steps, each of which has a module: `lines` joins what belongs together, `words` and `read` take it apart,
//! and [`Dockerfile::plan`] says which stages a target needs. Variables are filled in last, by [`Instruction::expand`], because
//! their values are known only while an image is built.
#![forbid(unsafe_code)]

mod error;
mod expand;
mod file;
mod glob;
mod ignore;
mod instruction;
mod lexer;
mod lines;
mod parse;
mod plan;
#[cfg(test)]
mod properties;

pub use error::ParseError;
pub use expand::{Budget, Lookup, expand};
pub use file::{Dockerfile, Stage, Step, excerpt, parse_trigger};
pub use glob::Glob;
pub use ignore::Ignore;
pub use instruction::{Argument, Command, CopySpec, Healthcheck, Instruction, Run, Source};
pub use lines::Heredoc;
pub use plan::{Base, Plan, PlannedStage};
