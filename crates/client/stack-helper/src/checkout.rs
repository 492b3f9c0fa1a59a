//! The `checkout` subcommand, which converts the Compose files of a commit and sends its build
//! contexts, or sends its templates.
#![forbid(unsafe_code)]

use std::io;
use std::path::Path;

use swarm_git::limits::FETCH_TIMEOUT;
use swarm_git::protocol::Channel;
use swarm_git_sandbox::confinement::{self, CHECKOUT_DIR};
use swarm_git_sandbox::fetch;
use swarm_stack_source::protocol::{CheckoutRequest, LoadRequest, respond_stack};
use swarm_stack_source::{ConvertedStack, SourceError, catalog, convert};

use crate::context::Contexts;

/// Serves requests until the daemon closes the connection. `tmpfs` is a mount of the daemon, which may
/// contain an earlier commit.
pub fn serve(tmpfs: Option<&Path>) -> io::Result<()> {
    fetch::run(tmpfs, FETCH_TIMEOUT)?;
    confinement::enter_checkout()?;

    let mut channel = Channel::open()?;
    let request = match channel.read::<CheckoutRequest>()? {
        CheckoutRequest::Load(request) => request,
        CheckoutRequest::Catalog => return catalog::respond(&mut channel, Path::new(CHECKOUT_DIR)),
    };

    let mut contexts = Contexts::load();
    respond_stack(&mut channel, &load(&request, &mut contexts))?;

    loop {
        let request = channel.read()?;
        contexts.serve(&mut channel, request)?;
    }
}

fn load(
    LoadRequest { options, omitted }: &LoadRequest,
    contexts: &mut Contexts,
) -> Result<ConvertedStack, SourceError> {
    let mut stack = convert::load_checkout(Path::new(CHECKOUT_DIR), options, omitted)?;

    for build in &mut stack.builds {
        let digest = contexts.input_digest(&build.options, omitted).map_err(|error| {
            SourceError::invalid_content(format!("{}: {error}", build.location))
        })?;
        build.input_digest = Some(digest);
    }

    contexts.save_digests();
    Ok(stack)
}
