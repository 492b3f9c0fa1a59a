//! The messages about stacks between the daemon and `swarmd-stack`. [`swarm_git::protocol`] defines
//! the frames.
//!
//! | Subcommand | Request | Response |
//! |---|---|---|
//! | `convert` | `ConvertRequest` | `ConvertedStack`, then a frame with the spec |
//! | or | `SettingsRequest` | `ServiceSettings` |
//! | or | A blueprint and its settings | `swarm_blueprint::Rendered` |
//! | `age-key` | `()` | `sops::KeyPair` |
//! | `decrypt` | `sops::DecryptRequest` | `sops::DecryptResponse` |
//! | `checkout`, after the Git request | [`LoadRequest`] | `ConvertedStack`, then a frame with the spec |
//! | then repeatedly | [`ContextRequest::List`] | [`ContextHeader`], then a frame with the listing |
//! | | [`ContextRequest::Send`] | `()`, frames with the files, an empty frame, and `()` |
//! | or, after the Git request | [`CheckoutRequest::Catalog`] | `Catalog`, then a frame with each logo |

use std::io;

use prost::Message;
use serde::{Deserialize, Serialize};
use swarm_api::StackSpec;
use swarm_blueprint::{Blueprint, Settings};
use swarm_client::build::{BuildOptions, FileRequest};
use swarm_git::limits::RESPONSE_TIMEOUT;
use swarm_git::protocol::{Channel, OmittedPath};
use swarm_git::{Process, SourceError};

use crate::stack::{ConvertRequest, ConvertedStack, LoadOptions, SettingsRequest};

/// The request of the subcommand `convert`.
#[derive(Serialize, Deserialize)]
pub(crate) enum FilesRequest {
    Convert(ConvertRequest),
    Settings(SettingsRequest),
    Template(Box<Blueprint>, Settings),
}

/// The first request to a process that has checked out a commit.
#[derive(Debug, Serialize, Deserialize)]
pub enum CheckoutRequest {
    Load(Box<LoadRequest>),
    Catalog,
}

/// A request to convert the Compose files of a checkout.
#[derive(Debug, Serialize, Deserialize)]
pub struct LoadRequest {
    pub options: LoadOptions,
    pub omitted: Vec<OmittedPath>,
}

/// A request for a part of the upload of a build context.
#[derive(Debug, Serialize, Deserialize)]
pub enum ContextRequest {
    List(Box<BuildOptions>),
    /// Requests files of the most recent listing.
    Send(FileRequest),
}

/// The Dockerfile of a build context.
#[derive(Debug, Serialize, Deserialize)]
pub struct ContextHeader {
    pub dockerfile: String,
    pub dockerfile_name: String,
}

/// Sends a request whose response is a stack.
pub(crate) async fn request_stack(
    process: &mut Process,
    request: &impl Serialize,
) -> Result<ConvertedStack, SourceError> {
    let stack: ConvertedStack = process.call(request, RESPONSE_TIMEOUT).await?;
    let spec = process.read_with(RESPONSE_TIMEOUT, decode_spec).await?;
    Ok(ConvertedStack { spec, ..stack })
}

fn decode_spec(frame: &[u8]) -> io::Result<StackSpec> {
    StackSpec::decode(frame).map_err(io::Error::other)
}

/// Writes the result of a conversion.
pub fn respond_stack(
    channel: &mut Channel,
    stack: &Result<ConvertedStack, SourceError>,
) -> io::Result<()> {
    channel.respond(stack)?;
    if let Ok(stack) = stack {
        channel.write_frame(&stack.spec.encode_to_vec())?;
    }
    Ok(())
}
