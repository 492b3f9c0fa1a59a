//! The sending side of a transfer: live rounds until the daemon finalizes, and then the final
//! round.

mod connection;
mod contents;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use self::connection::Connection;
use super::error::{Error, Result};
use super::protocol::{
    Announcement, CHUNK_SIZE, Close, FILE_WINDOW, Kind, Request, Round, VERSION,
};
use super::quiet;
use super::root::Root;
use super::source::{Item, Source, SourceFile};
use super::stamp::{self, Reliability, Writeback};
use super::walk::Liveness;
use super::walk::{self, PAGE_SIZE};
use crate::control::Control;
use crate::job::{Event, Moment};

/// A round with at most this backlog, in bytes, has converged.
const SMALL_BACKLOG: u64 = 64 << 20;
/// Number of rounds after which the copy has converged regardless of the backlog.
const MAX_INITIAL_ROUNDS: u64 = 5;
/// Minimum pause between rounds after convergence.
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// Ratio of that pause to the duration of the previous round, which limits the load on the source.
const PAUSE_FACTOR: u32 = 3;
/// Maximum time that the first round waits for reliable stamps, without which the second round
/// reads the files again.
const FIRST_SYNC_TIMEOUT: Duration = Duration::from_millis(100);
/// Number of files after which entries are flushed, so that the receiver works in parallel.
const FLUSH_INTERVAL: usize = FILE_WINDOW / 8;

/// State of the source's writers during the final round.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Writers {
    Stopped,
    /// They can be thawed at any time, so the daemon must confirm the round afterwards.
    Frozen(Moment),
}

/// Sends the tree, and reports a failure to the receiver too.
pub fn run(root: &Root, writers: Writers, bandwidth_limit: u64, control: &Control) -> Result<()> {
    let mut sender = Sender {
        root,
        writers,
        control,
        writeback: Writeback::start(root)?,
        connection: Connection::open(bandwidth_limit, control.clone())?,
        round: Round::default(),
        backlog: 0,
        buffer: vec![0; CHUNK_SIZE as usize],
    };
    sender.transfer().inspect_err(|error| sender.connection.report(error))
}

struct Sender<'a> {
    root: &'a Root,
    writers: Writers,
    control: &'a Control,
    writeback: Writeback,
    connection: Connection,
    round: Round,
    /// Work of this round that another round would save the final round, in bytes.
    backlog: u64,
    buffer: Vec<u8>,
}

impl Sender<'_> {
    fn transfer(&mut self) -> Result<()> {
        let walk::Usage { bytes, inodes } = walk::measure(self.root)?;
        let announcement = Announcement { version: VERSION, bytes, inodes };
        self.connection.send(Request::Announce(announcement))?;

        match self.send_live_rounds() {
            Ok(()) => return self.connection.end(self.round, true),
            Err(Error::Canceled) => {}
            Err(error) => return Err(error),
        }

        self.connection.set_live(false);
        self.send_tree(true)?;
        if matches!(self.writers, Writers::Frozen(_)) {
            self.control.emit(&Event::Captured);
            self.connection.idle(Duration::MAX, || self.control.is_confirmed())?;
        }
        self.connection.end(self.round, true)
    }

    /// Repeats rounds until [`Error::Canceled`], or until a quiet source has allowed a final one.
    fn send_live_rounds(&mut self) -> Result<()> {
        self.connection.set_live(true);
        self.connection.idle(FIRST_SYNC_TIMEOUT, || !self.writeback.is_starting())?;

        let mut converged = false;
        let mut previous_backlog = u64::MAX;

        loop {
            let start = Instant::now();
            self.send_tree(false)?;
            let was_converged = converged;
            converged |= has_converged(self.round.number, self.backlog, previous_backlog);
            previous_backlog = self.backlog;

            self.connection.end(self.round, converged)?;
            if converged && !was_converged && self.send_quiet_round()? {
                return Ok(());
            }
            if converged && matches!(self.writers, Writers::Frozen(_)) {
                self.control.emit(&Event::Converged);
            }
            if converged {
                self.connection.idle(MIN_PAUSE.max(start.elapsed() * PAUSE_FACTOR), || false)?;
            }
        }
    }

    /// Tries the final round without a pause, and returns whether it is exact. Otherwise the next
    /// round cancels it.
    fn send_quiet_round(&mut self) -> Result<bool> {
        let root = self.root;
        let may_finish = self.writers == Writers::Frozen(Moment::Any);
        Ok(may_finish && quiet::attempt(root, || self.send_tree(true))?)
    }

    fn send_tree(&mut self, is_final: bool) -> Result<()> {
        self.round = Round { number: self.round.number + 1, is_final };
        self.backlog = 0;
        self.connection.begin(self.round)?;

        // Entries run up to `FILE_WINDOW` files ahead of the contents, which hides the round trip
        // for each file's status.
        let liveness = if is_final { Liveness::Idle } else { Liveness::Live };
        let mut source = Source::new(self.root, liveness)?;
        let mut files = VecDeque::<PathBuf>::new();
        let mut file_count = 0usize;
        while let Some(item) = source.next_item()? {
            let (entry, path) = match item {
                Item::Entry(entry, path) => (entry, path),
                Item::Leave(metadata) => {
                    self.connection.send(Request::Leave(metadata))?;
                    continue;
                }
            };

            let is_file = matches!(entry.kind, Some(Kind::File(_)));
            self.connection.send(Request::Entry(entry))?;
            if is_file {
                files.push_back(path);
                file_count += 1;
                if file_count.is_multiple_of(FLUSH_INTERVAL) {
                    self.connection.flush()?;
                }
            }

            if files.len() == FILE_WINDOW
                && let Some(path) = files.pop_front()
            {
                self.send_file(&path)?;
            }
        }

        for path in files {
            self.send_file(&path)?;
        }
        Ok(())
    }

    /// Sends the differences of the oldest file whose entry was sent.
    fn send_file(&mut self, path: &Path) -> Result<()> {
        let status = self.connection.next_status()?;
        if status.is_current {
            return Ok(());
        }

        let source = match SourceFile::open(self.root, path) {
            Err(error) if !self.round.is_final && error.is_race() => {
                return self.connection.send(Request::Close(Close::default()));
            }
            result => result?,
        };

        let size = source.stat.stx_size;
        let reliability = self.writeback.reliability(&source.stat);
        let sent = contents::send(&mut self.connection, &source, &status, &mut self.buffer)?;
        if self.round.is_final {
            source.ensure_unmodified()?;
        }

        // Without a stamp, the next round reads the file again. If a sync would make the stamp
        // reliable, another round saves the final one from reading the whole file.
        let (stamp, backlog) = match reliability {
            Reliability::Reliable => (stamp::of(&source.stat).into(), sent),
            Reliability::AwaitingSync => (Vec::new(), walk::allocated_bytes(&source.stat)),
            Reliability::Unreliable => (Vec::new(), sent),
        };
        self.backlog += backlog.next_multiple_of(PAGE_SIZE);
        self.connection.send(Request::Close(Close { metadata: Some(source.metadata), size, stamp }))
    }
}

/// Returns whether further rounds would not shorten the final round much: the backlog is small or
/// no longer shrinks.
fn has_converged(rounds: u64, backlog: u64, previous_backlog: u64) -> bool {
    backlog <= SMALL_BACKLOG || backlog > previous_backlog / 4 * 3 || rounds >= MAX_INITIAL_ROUNDS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converges_unless_large_backlog_is_shrinking() {
        const GIB: u64 = 1 << 30;
        assert!(has_converged(1, SMALL_BACKLOG, u64::MAX));
        assert!(!has_converged(1, GIB, u64::MAX));
        assert!(!has_converged(2, GIB, 2 * GIB));
        assert!(has_converged(2, GIB, GIB));
        assert!(has_converged(MAX_INITIAL_ROUNDS, GIB, 2 * GIB));
    }
}
