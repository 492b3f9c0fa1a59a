//! Build contexts in the checkout. The process can read no other files, so neither a path nor a link can escape.
#![forbid(unsafe_code)]

use std::io::{self, Write};
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use swarm_client::build::BuildOptions;
use swarm_client::build::context::BuildContext;
use swarm_git::protocol::{Channel, OmittedPath};
use swarm_git_sandbox::confinement::CHECKOUT_DIR;
use swarm_stack_source::SourceError;
use swarm_stack_source::protocol::ArchiveHeader;
use tar::HeaderMode;

/// Maximum length of a frame of an archive, in bytes.
const MAX_CHUNK_LEN: usize = 64 << 10;

/// Returns a digest of the options and of the files in the context, which is independent of the time of the checkout.
pub fn input_digest(options: &BuildOptions, omitted: &[OmittedPath]) -> io::Result<String> {
    let context = BuildContext::open(options)?;
    let is_included =
        |omitted: &&OmittedPath| context.includes(&Path::new(CHECKOUT_DIR).join(&omitted.path));
    if let Some(omitted) = omitted.iter().find(is_included) {
        let remedy = "commit its content, or exclude it from the context in .dockerignore";
        return Err(io::Error::other(format!("{omitted}: {remedy}")));
    }
    let mut digest = DigestWriter(Context::new(&SHA256));
    serde_json::to_writer(&mut digest, options)?;
    context.write(&mut digest, HeaderMode::Deterministic)?;
    Ok(hex::encode(digest.0.finish()))
}

/// Responds with the archive of a context.
pub fn send(channel: &mut Channel, options: &BuildOptions) -> io::Result<()> {
    let context = match BuildContext::open(options) {
        Ok(context) => context,
        Err(error) => return channel.respond::<()>(&Err(SourceError::invalid_content(error))),
    };
    channel.respond(&Ok(ArchiveHeader {
        dockerfile: context.dockerfile.clone(),
        dockerfile_name: context.dockerfile_name.clone(),
    }))?;
    // Keep the modification times, because compilers compare them with the results in a cache mount.
    let result = context.write(FrameWriter(channel), HeaderMode::Complete);
    channel.write_frame(&[])?;
    channel.respond(&result.map_err(SourceError::invalid_content))
}

struct DigestWriter(Context);

impl Write for DigestWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct FrameWriter<'a>(&'a mut Channel);

impl Write for FrameWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        bytes.chunks(MAX_CHUNK_LEN).try_for_each(|chunk| self.0.write_frame(chunk))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
