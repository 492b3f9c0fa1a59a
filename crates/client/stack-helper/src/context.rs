//! Build contexts in the checkout. The process can read no other files, so neither a path nor a
//! link can escape.
#![forbid(unsafe_code)]

use std::io::{self, BufWriter, Write};
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use swarm_build_context::scan::read_error;
use swarm_build_context::{Entry, Kind};
use swarm_client::build::context::BuildContext;
use swarm_client::build::{BuildOptions, FileRequest};
use swarm_git::protocol::{Channel, OmittedPath};
use swarm_git_sandbox::confinement::CHECKOUT_DIR;
use swarm_stack_source::SourceError;
use swarm_stack_source::protocol::{ContextHeader, ContextRequest};

use crate::digests::Digests;

/// Maximum length of a frame with file contents, in bytes.
const MAX_CHUNK_LEN: usize = 64 << 10;

/// The build contexts of the checkout.
///
/// Files are identified by their digests, which unlike timestamps are the same in a new checkout and
/// on another leader.
pub struct Contexts {
    digests: Digests,
    /// The most recent listing that was sent.
    listed: Option<(BuildContext, Vec<Entry>)>,
}

impl Contexts {
    /// Starts with the digests that the previous commit has saved.
    pub fn load() -> Self {
        Self { digests: Digests::load(), listed: None }
    }

    /// Saves the digests of the files that were listed, for the next commit.
    pub fn save_digests(&self) {
        self.digests.save();
    }

    /// Returns a digest of the options and of the files in the context, which is independent of the
    /// time of the checkout.
    pub fn input_digest(
        &mut self,
        options: &BuildOptions,
        omitted: &[OmittedPath],
    ) -> io::Result<String> {
        let context = BuildContext::open(options)?;

        // An image that is built without an omitted file would be incomplete.
        for entry in omitted {
            if context.includes(&Path::new(CHECKOUT_DIR).join(&entry.path)) {
                let remedy = "commit its content, or exclude it from the context in .dockerignore";
                return Err(io::Error::other(format!("{entry}: {remedy}")));
            }
        }

        let mut entries = self.list(&context)?;
        for entry in &mut entries {
            entry.mtime = 0;
            // Git stores only whether a file is executable. The other bits depend on the umask.
            entry.mode &= 0o100;
        }

        let mut digest = Context::new(&SHA256);
        digest.update(&serde_json::to_vec(options)?);
        digest.update(&context.encode_listing(&entries)?);
        Ok(hex::encode(digest.finish()))
    }

    /// Responds to a request of the daemon.
    pub fn serve(&mut self, channel: &mut Channel, request: ContextRequest) -> io::Result<()> {
        match request {
            ContextRequest::List(options) => match self.open(&options) {
                Ok((header, listing)) => {
                    channel.respond(&Ok(header))?;
                    channel.write_frame(&listing)
                }
                Err(error) => channel.respond::<()>(&Err(SourceError::invalid_content(error))),
            },
            ContextRequest::Send(request) => {
                channel.respond(&Ok(()))?;
                let result = self.write_files(channel, &request);

                // An empty frame ends the files, and the response reports whether they are
                // complete.
                channel.write_frame(&[])?;
                channel.respond(&result.map_err(SourceError::invalid_content))
            }
        }
    }

    /// Returns the Dockerfile and the encoded listing of a context.
    fn open(&mut self, options: &BuildOptions) -> io::Result<(ContextHeader, Vec<u8>)> {
        let context = BuildContext::open(options)?;
        let entries = self.list(&context)?;
        let listing = context.encode_listing(&entries)?;

        let header = ContextHeader {
            dockerfile: context.dockerfile.clone(),
            dockerfile_name: context.dockerfile_name.clone(),
        };
        self.listed = Some((context, entries));
        Ok((header, listing))
    }

    fn write_files(&self, channel: &mut Channel, request: &FileRequest) -> io::Result<()> {
        let (Some((context, entries)), Some(requested)) = (&self.listed, request.files()) else {
            return Err(io::Error::other("invalid request for the files of a build context"));
        };

        let mut output = BufWriter::with_capacity(MAX_CHUNK_LEN, FrameWriter(channel));
        context.write_files(&mut output, entries, &requested)
    }

    /// Lists the files of a context with their digests.
    fn list(&mut self, context: &BuildContext) -> io::Result<Vec<Entry>> {
        let Some(dir) = context.dir() else { return Ok(Vec::new()) };

        let mut entries = context.list()?;
        for entry in entries.iter_mut().filter(|entry| entry.kind() == Kind::File) {
            entry.version.clear();
            let path = dir.join(entry.relative_path());
            entry.digest = self.digests.get(&path).map_err(read_error(&path))?;
        }
        Ok(entries)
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
