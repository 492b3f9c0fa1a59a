//! Build contexts in the checkout. The process can read no other files, so neither a path nor a
//! link can escape.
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

/// Returns a digest of the options and of the files in the context, which is independent of the
/// time of the checkout.
pub fn input_digest(options: &BuildOptions, omitted: &[OmittedPath]) -> io::Result<String> {
    let context = BuildContext::open(options)?;

    // An image that is built without an omitted file would be incomplete.
    for entry in omitted {
        if context.includes(&Path::new(CHECKOUT_DIR).join(&entry.path)) {
            let remedy = "commit its content, or exclude it from the context in .dockerignore";
            return Err(io::Error::other(format!("{entry}: {remedy}")));
        }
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

    // Keep the modification times, because compilers compare them with the results in a cache
    // mount.
    let result = context.write(FrameWriter(channel), HeaderMode::Complete);

    // An empty frame ends the archive, and the response after it reports whether it is complete.
    channel.write_frame(&[])?;
    channel.respond(&result.map_err(SourceError::invalid_content))
}

/// Adds the written bytes to a digest.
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

/// Sends the written bytes as frames, none of which is empty.
struct FrameWriter<'a>(&'a mut Channel);

impl Write for FrameWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for chunk in bytes.chunks(MAX_CHUNK_LEN) {
            self.0.write_frame(chunk)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
