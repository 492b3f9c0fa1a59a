//! Errors about a SOPS file. They never contain plaintext.

/// A problem at a line of a SOPS file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {kind}")]
pub struct Error {
    /// Line number, starting at 1.
    pub line: usize,
    /// Description of the problem.
    pub kind: ErrorKind,
}

/// The kinds of problems.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ErrorKind {
    /// The file cannot be parsed.
    #[error("invalid SOPS file: {0}")]
    Syntax(String),
    /// A required metadata field is missing.
    #[error("not a SOPS file: the metadata has no {0} field")]
    MissingField(&'static str),
    /// None of the keys is a recipient. Holds the file's recipients.
    #[error(
        "the file is not encrypted to an age key of this cluster or stack (its age recipients: \
         {0}): add the recipient that 'swarmctl secret age-key --stack STACK' prints"
    )]
    WrongKey(String),
    /// The data key is split between several key groups.
    #[error("files with several key groups are not supported")]
    KeyGroups,
    /// A value that the file's rules require to be encrypted is not.
    #[error("the value is not encrypted: edit the file with 'sops edit'")]
    NotEncrypted,
    /// An encrypted value fails authentication.
    #[error("the value cannot be decrypted: it or its key was modified outside of sops")]
    Modified,
    /// The values differ from those that were encrypted.
    #[error("MAC mismatch: values were added, removed, reordered or changed outside of sops")]
    MacMismatch,
    /// A value cannot be written to a text document.
    #[error("the value is not UTF-8 text: extract it, or encrypt it as a binary file")]
    NotText,
    /// The path to extract is malformed.
    #[error("invalid path {0} to extract: expected KEY or [\"KEY\"][\"KEY\"][INDEX]")]
    InvalidPath(String),
    /// The path to extract does not exist.
    #[error("the file has no value at {0}")]
    PathNotFound(String),
    /// The path to extract selects a collection.
    #[error("{0} is a mapping or list: expected a single value")]
    NotScalar(String),
}

impl ErrorKind {
    pub(crate) fn at(self, line: usize) -> Error {
        Error { line, kind: self }
    }
}

pub(crate) fn syntax(line: usize, message: impl Into<String>) -> Error {
    ErrorKind::Syntax(message.into()).at(line)
}
