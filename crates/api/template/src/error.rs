//! Errors of the template engine, and their presentation to the authors of services.

use super::blocks::{self, BlockError};

/// Maximum number of placeholder characters included in an error message.
const MAX_EXCERPT_LEN: usize = 80;

/// The cause of a failure to parse or execute a template. Messages of the engine name types and
/// never contain values, which may be secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The parser rejected the text.
    #[error("{0}")]
    Syntax(String),
    /// The blocks are unbalanced.
    #[error(transparent)]
    Blocks(#[from] BlockError),
    /// The template violates a rule that does not depend on the data.
    #[error("{0}")]
    Invalid(String),
    /// The function does not exist.
    #[error("function \"{0}\" not defined")]
    UnknownFunction(String),
    /// The object has no such field.
    #[error("can't evaluate field {0}")]
    UnknownField(String),
    /// An operation failed.
    #[error("{0}")]
    Failed(String),
    /// The execution exceeded its budget, in bytes.
    #[error("exceeded the limit of {0} bytes of work and output")]
    OverBudget(usize),
}

impl Cause {
    /// Creates a [`Cause::Failed`].
    pub fn failed(message: impl Into<String>) -> Self {
        Self::Failed(message.into())
    }
}

/// A failure at a position in a template.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
pub struct Failure {
    /// Offset in the source, in bytes.
    pub offset: usize,
    /// The cause.
    pub cause: Cause,
}

/// Error returned when a template cannot be parsed or expanded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// A `{{` has no matching `}}`.
    #[error("placeholder {{{{ is not closed: write {{{{\"{{{{\"}}}} for a literal {{{{")]
    Unclosed,
    /// The placeholder is unknown.
    #[error(
        "unknown placeholder {{{{{0}}}}}: expected .Service.ID, .Service.Name, .Service.Labels, \
         .Node.ID, .Node.Hostname, .Node.Platform.OS, .Node.Platform.Architecture, .Task.ID, \
         .Task.Name, .Task.Slot or .Task.SlotSuffix; to keep it as literal text, write {hint}",
        hint = escaped(.0)
    )]
    Unknown(String),
    /// The placeholder violates a rule of the language.
    #[error("invalid placeholder {{{{{action}}}}}: {reason}")]
    Invalid {
        /// The start of the placeholder.
        action: String,
        /// The violated rule.
        reason: String,
    },
    /// The placeholder cannot be evaluated with the values of the task.
    #[error("failed to evaluate {{{{{action}}}}}: {reason}")]
    Failed {
        /// The start of the placeholder.
        action: String,
        /// The cause.
        reason: String,
    },
    /// `{{if}}` and `{{end}}` are unbalanced.
    #[error("line {0}")]
    Unbalanced(#[from] BlockError),
    /// The data is not valid UTF-8.
    #[error("data is not valid UTF-8")]
    InvalidUtf8,
    /// The templates exceed their budget, in bytes.
    #[error("the templates of the task exceed their limit of {0} bytes of substituted values")]
    OverBudget(usize),
    /// The template exceeds a limit of the parser.
    #[error("the template is too complex: {scope} can have at most {max} bytes")]
    TooComplex {
        /// The construct that exceeds the limit.
        scope: &'static str,
        /// Maximum size in bytes, excluding string literals.
        max: usize,
    },
}

/// Returns the escaped form of a placeholder, which expands to the placeholder itself.
fn escaped(action: &str) -> String {
    let quote = if action.contains('"') { '`' } else { '"' };
    format!("{{{{{quote}{{{{{action}}}}}{quote}}}}}")
}

impl TemplateError {
    /// Describes a failure of the template `source`.
    pub(super) fn new(source: &str, failure: Failure) -> Self {
        let action = blocks::actions(source).take_while(|a| a.offset <= failure.offset).last();
        let action = excerpt(action.map_or("", |action| action.text));
        match failure.cause {
            Cause::Syntax(_) | Cause::UnknownFunction(_) | Cause::UnknownField(_) => {
                Self::Unknown(action)
            }
            Cause::Blocks(error) => Self::Unbalanced(error),
            Cause::Invalid(reason) => Self::Invalid { action, reason },
            Cause::Failed(reason) => Self::Failed { action, reason },
            Cause::OverBudget(limit) => Self::OverBudget(limit),
        }
    }
}

/// Truncates a string for an error message.
pub(super) fn excerpt(text: &str) -> String {
    text.lines().next().unwrap_or_default().chars().take(MAX_EXCERPT_LEN).collect()
}
