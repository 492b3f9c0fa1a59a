//! The receiving side of a transfer: validates and applies the sender's requests.

mod file;
mod progress;
mod space;

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};

use self::file::QueuedFile;
use self::progress::Progress;
use self::space::Space;
use super::block::{self, Hash};
use super::destination::{Destination, Slot};
use super::error::{Context, Error, Result};
use super::protocol::{
    CHUNK_SIZE, Close, Data, Entry, Extent, FILE_WINDOW, Kind, MAX_REQUEST_LEN, Request,
    RequestFrame, Response, ResponseFrame, Round, Status, VERSION,
};
use super::root::Root;
use super::stream;
use super::walk::Liveness;
use super::walk::{self, PAGE_SIZE, Usage};
use crate::control::Control;
use crate::job::Event;

/// Maximum number of stored stamps, which take 52 MB. Every round compares the contents of the
/// remaining files.
const MAX_STAMPS: usize = 1_800_000;
/// Maximum number of characters of the sender's error message.
const MAX_MESSAGE_CHARS: usize = 1000;

const UNEXPECTED: Error = Error::Protocol("unexpected request");

/// Receives rounds until the final one is on disk.
pub fn run(root: &Root, min_free_bytes: u64, control: &Control) -> Result<()> {
    let mut connection = Connection::open()?;
    let present = walk::measure(root)?;

    let Request::Announce(source) = connection.receive()? else { return Err(UNEXPECTED) };
    if source.version != VERSION {
        return Err(Error::Version { actual: source.version, expected: VERSION });
    }

    let required = Usage { bytes: source.bytes, inodes: source.inodes };
    let space = Space::new(root, min_free_bytes, required, present)?;

    let mut receiver = Receiver {
        root,
        control,
        connection,
        space,
        progress: Progress::start(control, source.bytes),
        round: None,
        files: VecDeque::new(),
        stamps: HashMap::new(),
        has_converged: false,
        has_unsynced_files: false,
        buffer: vec![0; CHUNK_SIZE as usize],
    };
    receiver.serve().map_err(|error| receiver.space.explain(error))
}

/// The receiver's end of the stream.
struct Connection(BufReader<Duplex>);

/// Input that flushes the output before it blocks, which batches responses without delaying them.
struct Duplex {
    input: File,
    output: BufWriter<File>,
}

impl Read for Duplex {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.output.flush()?;
        self.input.read(buffer)
    }
}

impl Connection {
    fn open() -> Result<Self> {
        let (input, output) = stream::open()?;
        let duplex = Duplex { input, output: BufWriter::new(output) };
        Ok(Self(BufReader::with_capacity(stream::BUFFER_SIZE, duplex)))
    }

    /// Returns the next request, or the sender's error.
    fn receive(&mut self) -> Result<Request> {
        match stream::read::<RequestFrame>(&mut self.0, MAX_REQUEST_LEN)?.request {
            Some(Request::Failure(message)) => {
                let printable = message.chars().filter(|c| !c.is_control());
                Err(Error::Sender(printable.take(MAX_MESSAGE_CHARS).collect()))
            }
            request => request.ok_or(UNEXPECTED),
        }
    }

    fn respond(&mut self, response: Response) -> Result<()> {
        let frame = ResponseFrame { response: Some(response) };
        stream::write(&mut self.0.get_mut().output, &frame).map(drop)
    }

    fn flush(&mut self) -> Result<()> {
        self.0.get_mut().output.flush().map_err(Error::Disconnected)
    }
}

struct Receiver<'a> {
    root: &'a Root,
    control: &'a Control,
    connection: Connection,
    space: Space<'a>,
    progress: Progress<'a>,
    round: Option<(Round, Destination<'a>)>,
    /// Files that await their contents, oldest first.
    files: VecDeque<QueuedFile>,
    /// Stamps of the source files that local inodes are exact copies of. Removed before an inode is
    /// written.
    stamps: HashMap<u64, Hash>,
    has_converged: bool,
    has_unsynced_files: bool,
    buffer: Vec<u8>,
}

impl<'a> Receiver<'a> {
    fn serve(&mut self) -> Result<()> {
        loop {
            match self.connection.receive()? {
                Request::Begin(round) => self.begin(round)?,
                Request::Entry(entry) => self.apply(&entry)?,
                Request::Leave(metadata) => self.destination()?.leave(&metadata)?,
                Request::Hash(extent) => self.send_hashes(extent)?,
                Request::Data(data) => self.write(&data)?,
                Request::Hole(extent) => {
                    let extent = validate(extent, u64::MAX)?;
                    self.files.front().ok_or(UNEXPECTED)?.punch_hole(extent)?;
                }
                Request::Close(close) => self.close(&close)?,
                Request::End(converged) => {
                    if self.end(converged)?.is_final {
                        return Ok(());
                    }
                }
                Request::Announce(_) | Request::Failure(_) => return Err(UNEXPECTED),
            }
        }
    }

    fn destination(&mut self) -> Result<&mut Destination<'a>> {
        self.round.as_mut().map(|(_, destination)| destination).ok_or(UNEXPECTED)
    }

    fn begin(&mut self, round: Round) -> Result<()> {
        self.files.clear();
        self.progress.restart();
        let liveness = if round.is_final { Liveness::Idle } else { Liveness::Live };
        self.round = Some((round, Destination::new(self.root, liveness)?));
        self.connection.respond(Response::Started(round.number))
    }

    fn apply(&mut self, entry: &Entry) -> Result<()> {
        self.space.reserve(PAGE_SIZE)?;
        let slot = self.destination()?.apply(entry)?;
        let (Some(slot), Some(Kind::File(stamp))) = (slot, &entry.kind) else { return Ok(()) };

        let stored = self.stamps.get(&slot.stat.stx_ino);
        let is_current = slot.is_reused() && stored.is_some_and(|stored| stored[..] == stamp[..]);
        let status = if is_current {
            self.progress.advance(walk::allocated_bytes(&slot.stat));
            Status { is_current: true, ..Status::default() }
        } else {
            self.enqueue(slot)?
        };
        self.connection.respond(Response::Status(status))
    }

    /// Queues a file for its contents, and returns the hashes of its first chunk.
    fn enqueue(&mut self, slot: Slot) -> Result<Status> {
        if self.files.len() >= FILE_WINDOW {
            return Err(Error::Protocol("too many files without contents"));
        }

        let is_reused = slot.is_reused();
        let mut file = QueuedFile::open(self.root, slot)?;
        self.stamps.remove(&file.inode);

        // A changing directory can list a file twice. The first transfer would invalidate the
        // hashes for the second.
        if is_reused {
            for earlier in self.files.iter_mut().filter(|earlier| earlier.inode == file.inode) {
                earlier.is_superseded = true;
                file.comparable_size = 0;
            }
        }

        let first_chunk = Extent { start: 0, end: file.comparable_size.min(CHUNK_SIZE) };
        let hashes = file.hashes(first_chunk, &mut self.buffer)?;
        self.progress.advance(first_chunk.size());
        let status = Status { is_current: false, size: file.comparable_size, hashes };
        self.files.push_back(file);
        Ok(status)
    }

    fn send_hashes(&mut self, extent: Extent) -> Result<()> {
        let file = self.files.front().ok_or(UNEXPECTED)?;
        let hashes = file.hashes(validate(extent, CHUNK_SIZE)?, &mut self.buffer)?;
        self.progress.advance(extent.size());
        self.connection.respond(Response::Hashes(hashes))?;
        self.connection.flush()
    }

    fn write(&mut self, header: &Data) -> Result<()> {
        let extent = validate(header.extent, CHUNK_SIZE)?;
        let file = self.files.front_mut().ok_or(UNEXPECTED)?;
        let data = &mut self.buffer[..extent.size() as usize];
        self.connection.0.read_exact(data).map_err(Error::Disconnected)?;
        if block::hash(data)[..] != header.hash[..] {
            return Err(Error::Protocol("file contents do not match their hash"));
        }

        self.space.reserve(extent.size())?;
        file.write(extent, data)?;
        self.has_unsynced_files = true;

        // Bytes within the old size were counted when they were compared.
        if extent.start >= file.comparable_size {
            self.space.record_growth(extent.size());
            self.progress.advance(extent.size());
        }
        Ok(())
    }

    fn close(&mut self, close: &Close) -> Result<()> {
        let file = self.files.pop_front().ok_or(UNEXPECTED)?;
        let Some(metadata) = &close.metadata else {
            // The file has disappeared from the source, which must not happen in the final round.
            let is_live = self.round.as_ref().is_some_and(|(round, _)| !round.is_final);
            return if is_live { Ok(()) } else { Err(UNEXPECTED) };
        };

        file.finish(close.size, metadata)?;
        if let Ok(stamp) = Hash::try_from(close.stamp.as_slice())
            && self.stamps.len() < MAX_STAMPS
            && !file.is_superseded
        {
            self.stamps.insert(file.inode, stamp);
        }
        Ok(())
    }

    /// Completes the round and returns it.
    fn end(&mut self, converged: bool) -> Result<Round> {
        let (round, destination) = self.round.take().ok_or(UNEXPECTED)?;
        if !destination.is_complete() || !self.files.is_empty() {
            return Err(Error::Protocol("incomplete round"));
        }
        self.progress.complete();

        // After convergence, keep the copy on disk, so that the final sync has little to write.
        let is_first_convergence = converged && !self.has_converged;
        if round.is_final || is_first_convergence || (converged && self.has_unsynced_files) {
            rustix::fs::syncfs(self.root).context("sync", "")?;
            self.has_unsynced_files = false;
        }
        if is_first_convergence && !round.is_final {
            self.has_converged = true;
            self.control.emit(&Event::Converged);
        }

        let ended = Response::Ended(round.number);
        match self.connection.respond(ended).and_then(|()| self.connection.flush()) {
            // After the final round, the copy is complete even if the sender is gone.
            Err(error) if !round.is_final => Err(error),
            _ => Ok(round),
        }
    }
}

fn validate(extent: Extent, max_size: u64) -> Result<Extent> {
    if extent.start >= extent.end || extent.size() > max_size || i64::try_from(extent.end).is_err()
    {
        return Err(Error::Protocol("invalid file range"));
    }
    Ok(extent)
}
