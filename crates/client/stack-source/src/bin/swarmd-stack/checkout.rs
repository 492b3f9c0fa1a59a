//! The `checkout` subcommand, which converts the Compose files of a commit and archives its build contexts.
#![forbid(unsafe_code)]

use std::io;
use std::path::Path;

use swarm_git::limits::FETCH_TIMEOUT;
use swarm_git::protocol::{Channel, OmittedPath};
use swarm_git_sandbox::confinement::{self, CHECKOUT_DIR};
use swarm_git_sandbox::fetch;
use swarm_stack_source::protocol::{LoadRequest, respond_stack};
use swarm_stack_source::{ConvertedStack, SourceError, convert};

use crate::context;

/// Serves requests until the daemon closes the connection.
pub fn serve() -> io::Result<()> {
    fetch::run(FETCH_TIMEOUT)?;
    confinement::enter_checkout()?;
    let mut channel = Channel::open()?;
    let request: LoadRequest = channel.read()?;
    respond_stack(&mut channel, &load(&request))?;
    loop {
        let options = channel.read()?;
        context::send(&mut channel, &options)?;
    }
}

fn load(LoadRequest { options, omitted }: &LoadRequest) -> Result<ConvertedStack, SourceError> {
    let mut stack = convert::load_directory(Path::new(CHECKOUT_DIR), options).map_err(|error| {
        let lines: Vec<_> =
            [error.message.clone()].into_iter().chain(notes(&error.message, omitted)).collect();
        SourceError::new(error.kind, lines.join("\n"))
    })?;
    let notes = notes(&stack.warnings.join("\n"), omitted);
    stack.warnings.extend(notes);
    for build in &mut stack.builds {
        let digest = context::input_digest(&build.options, omitted);
        let located = |error| SourceError::invalid_content(format!("{}: {error}", build.location));
        build.input_digest = Some(digest.map_err(located)?);
    }
    Ok(stack)
}

/// Explains the omitted paths that `diagnostics` may refer to.
fn notes(diagnostics: &str, omitted: &[OmittedPath]) -> Vec<String> {
    let is_mentioned = |omitted: &&OmittedPath| {
        omitted.path.file_name().is_some_and(|name| diagnostics.contains(&*name.to_string_lossy()))
    };
    omitted.iter().filter(is_mentioned).map(OmittedPath::to_string).collect()
}
