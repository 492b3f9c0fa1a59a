//! Dockerfile and `.dockerignore` parsing. This crate performs no I/O.
//!
//! Parsing has several phases: `lines` joins continuation lines, `lexer` and `parse` convert them
//! to instructions, and [`Dockerfile::plan`] selects the stages that a target requires. Variables
//! are expanded last, by [`Instruction::expand`], because their values are only available during
//! the build.
#![forbid(unsafe_code)]

mod check;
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

pub use check::check;
pub use error::{ParseError, ParseErrorKind};
pub use expand::{Budget, ExpandError, Lookup, expand};
pub use file::{Dockerfile, Stage, Step, excerpt, parse_trigger};
pub use glob::{Glob, GlobError};
pub use ignore::{Ignore, IgnoreError};
pub use instruction::{Argument, Command, CopySpec, Healthcheck, Instruction, Run, Source};
pub use lines::{Heredoc, is_supported_frontend};
pub use parse::InstructionError;
pub use plan::{Base, Plan, PlannedStage};
