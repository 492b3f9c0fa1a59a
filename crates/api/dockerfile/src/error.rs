//! Dockerfile parse errors.

use crate::expand::ExpandError;
use crate::file::{MAX_STAGES, MAX_STEPS};
use crate::lines::{MAX_FILE_SIZE, MAX_HEREDOCS};
use crate::parse::InstructionError;

/// A Dockerfile that cannot be parsed or planned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("dockerfile parse error on line {line}: {kind}")]
pub struct ParseError {
    /// Line on which the instruction starts (1-based).
    pub line: usize,
    pub kind: ParseErrorKind,
}

impl ParseError {
    pub(crate) fn new(line: usize, kind: impl Into<ParseErrorKind>) -> Self {
        Self { line, kind: kind.into() }
    }
}

/// The cause of a [`ParseError`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseErrorKind {
    #[error(transparent)]
    Instruction(#[from] InstructionError),
    #[error(transparent)]
    Expand(#[from] ExpandError),

    #[error("file is longer than {MAX_FILE_SIZE} bytes")]
    FileTooLarge,
    #[error("too many instructions: more than {MAX_STEPS}")]
    TooManySteps,
    #[error("too many build stages: more than {MAX_STAGES}")]
    TooManyStages,
    #[error("too many heredocs: more than {MAX_HEREDOCS}")]
    TooManyHeredocs,

    #[error("only one {0} parser directive can be used")]
    DuplicateDirective(String),
    #[error("invalid escape token '{0}' does not match ` or \\")]
    InvalidEscape(String),
    #[error("syntax {0} is not supported: only the docker/dockerfile frontend is available")]
    UnsupportedFrontend(String),
    #[error("unterminated heredoc {0}")]
    UnterminatedHeredoc(String),
    #[error("file with no instructions")]
    NoInstructions,
    #[error("no build stage in current context: the first instruction must be FROM")]
    NoStage,
    #[error("invalid ONBUILD trigger: {0}")]
    InvalidTrigger(String),

    #[error("lint violation found for rules: {name}: {remedy}, or add skip={name} to '# check='")]
    FailedCheck { name: &'static str, remedy: &'static str },

    #[error("target stage \"{0}\" could not be found")]
    TargetNotFound(String),
    #[error("base name ({0}) should not be blank")]
    BlankBase(String),
    #[error("invalid from flag value {0}: refers to current build stage (circular dependency)")]
    SelfReference(String),
    #[error("circular dependency detected on stage: {0}")]
    Cycle(String),
}
