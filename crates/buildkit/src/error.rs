//! Why something could not be done for a build client, and how that is told: with the line of the Dockerfile where there is one.

use std::io;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use serde_json::json;
use swarm_builder::BuildError;
use swarm_dockerfile::ParseError;
use swarm_engine::image::ImageError;
use tonic::{Code, Status};

use crate::proto::{Any, rpc};

#[derive(Debug, thiserror::Error)]
pub enum BuildkitError {
    #[error("{}", error_message(.0))]
    Build(#[from] BuildError),
    /// The client asks for something that is not built.
    #[error("{0} is not supported by this daemon")]
    Unsupported(String),
    #[error("invalid {name} \"{value}\": want {expected}")]
    Invalid { name: &'static str, value: String, expected: &'static str },
    /// What the client names is not there, or was not there in time.
    #[error("no {0}")]
    NotFound(String),
    #[error(transparent)]
    Receive(#[from] ReceiveError),
    /// The client does not give what the build needs.
    #[error("{}", .0.message())]
    Client(#[from] Status),
    #[error("write the client's output: {0}")]
    Output(String),
    #[error("read the files of the image: {0}")]
    Read(#[from] io::Error),
    #[error("the build was interrupted")]
    Interrupted,
}

pub type Result<T, E = BuildkitError> = std::result::Result<T, E>;

/// Why a folder is refused.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    #[error("the client sends {path:?}: {reason}")]
    UnsafePath { path: String, reason: &'static str },
    #[error("the client sends more than {0} files")]
    TooManyFiles(u32),
    #[error("the client sends what was not asked for")]
    UnexpectedPacket,
    #[error("the client cannot send its files: {0}")]
    Client(String),
    #[error("the client has not sent all of its files")]
    Incomplete,
    #[error("write {path:?}: {source}")]
    Write { path: PathBuf, source: io::Error },
}

impl From<ImageError> for BuildkitError {
    fn from(error: ImageError) -> Self {
        Self::Build(error.into())
    }
}

impl From<ParseError> for BuildkitError {
    fn from(error: ParseError) -> Self {
        Self::Build(error.into())
    }
}

/// What has failed. People and tools know commands that fail by these words.
fn error_message(error: &BuildError) -> String {
    match error.cause() {
        BuildError::Command { command, code } => {
            format!("process \"{command}\" did not complete successfully: exit code: {code}")
        }
        cause => cause.to_string(),
    }
}

/// The type of a detail by which clients show lines of a file.
const SOURCE_TYPE_URL: &str = "github.com/moby/buildkit/errdefs.Source+json";

/// A Dockerfile as people know it.
#[derive(Debug, Clone, Default)]
pub struct SourceFile {
    pub name: String,
    pub text: String,
}

impl BuildkitError {
    /// The answer to a call that has failed while this file was built.
    pub fn status(&self, file: &SourceFile) -> Status {
        let code = match self {
            // Clients show these without a word before them.
            Self::Build(_) | Self::Receive(_) | Self::Output(_) | Self::Read(_) => Code::Unknown,
            Self::Unsupported(_) => Code::Unimplemented,
            Self::Invalid { .. } => Code::InvalidArgument,
            Self::NotFound(_) => Code::NotFound,
            Self::Client(status) => status.code(),
            Self::Interrupted => Code::Aborted,
        };
        let lines = match self {
            Self::Build(error) => error.lines(),
            _ => None,
        };
        let detail = lines.map(|(first, last)| {
            let info = json!({ "filename": file.name, "data": STANDARD.encode(&file.text) });
            let range = json!({ "start": { "line": first }, "end": { "line": last } });
            let value = json!({ "info": info, "ranges": [range] }).to_string().into_bytes();
            Any { type_url: SOURCE_TYPE_URL.to_owned(), value }
        });
        let details = detail.into_iter().collect();
        status(&rpc::Status { code: code.into(), message: self.to_string(), details })
    }
}

impl From<BuildkitError> for Status {
    fn from(error: BuildkitError) -> Self {
        error.status(&SourceFile::default())
    }
}

/// An error with all its details.
pub fn status(error: &rpc::Status) -> Status {
    let code = match Code::from_i32(error.code) {
        Code::Ok => Code::Unknown,
        code => code,
    };
    Status::with_details(code, error.message.clone(), error.encode_to_vec().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_includes_source_lines() {
        let source = Box::new(BuildError::Command { command: "sh -c x".into(), code: 3 });
        let error = BuildkitError::Build(BuildError::Step { lines: (2, 4), source });
        let status = error.status(&SourceFile { name: "Dockerfile".into(), text: "FROM a".into() });
        assert_eq!(
            status.message(),
            "process \"sh -c x\" did not complete successfully: exit code: 3"
        );
        let details = rpc::Status::decode(status.details()).unwrap().details;
        assert_eq!(details[0].type_url, SOURCE_TYPE_URL);
        let detail: serde_json::Value = serde_json::from_slice(&details[0].value).unwrap();
        assert_eq!(detail["info"]["data"], "RlJPTSBh");
        assert_eq!(detail["ranges"][0]["end"]["line"], 4);
    }
}
