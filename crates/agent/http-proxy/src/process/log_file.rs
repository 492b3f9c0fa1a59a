//! Writes the access log to two files of limited size.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::mpsc;

use crate::protocol::ACCESS_LOG_FILES;

/// Size in bytes at which the current file replaces the previous one.
const MAX_FILE_BYTES: u64 = 20 << 20;
/// Size in bytes after which the collected lines are written.
const MAX_BATCH_BYTES: usize = 256 << 10;
/// Time for which lines are collected after a small batch, so that requests rarely wake the thread.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// The files of the access log. Two processes write to them during an upgrade.
pub(super) struct LogFile {
    dir: PathBuf,
    max_bytes: u64,
}

impl LogFile {
    pub fn new(dir: PathBuf) -> Self {
        Self { dir, max_bytes: MAX_FILE_BYTES }
    }

    /// Writes `lines` until the channel is closed. Lines that cannot be written are dropped.
    pub fn run(self, mut lines: mpsc::Receiver<String>) {
        let mut is_failing = false;
        while let Some(first) = lines.blocking_recv() {
            let mut batch = first + "\n";
            while batch.len() < MAX_BATCH_BYTES
                && let Ok(line) = lines.try_recv()
            {
                batch.extend([line.as_str(), "\n"]);
            }

            let result = self.append(&batch);
            if !is_failing && let Err(error) = &result {
                tracing::warn!(%error, "failed to write the access log");
            }
            is_failing = result.is_err();

            if batch.len() < MAX_BATCH_BYTES {
                std::thread::sleep(BATCH_INTERVAL);
            }
        }
    }

    /// Opens the file for each batch, because the other process may have rotated it.
    fn append(&self, batch: &str) -> io::Result<()> {
        let [previous, current] = ACCESS_LOG_FILES.map(|name| self.dir.join(name));
        if fs::metadata(&current).is_ok_and(|metadata| metadata.len() >= self.max_bytes) {
            fs::rename(&current, previous)?;
        }

        let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(current)?;
        let len = file.metadata()?.len();

        // If the disk is full, the write may end in the middle of a line.
        let result = file.write_all(batch.as_bytes());
        if result.is_err() {
            let _ = file.set_len(len);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_only_the_two_latest_files() {
        let dir = tempfile::tempdir().unwrap();
        let log = LogFile { dir: dir.path().to_owned(), max_bytes: 4 };
        (1..=5).for_each(|number| log.append(&format!("{number}\n")).unwrap());
        let contents = ACCESS_LOG_FILES.map(|name| fs::read_to_string(dir.path().join(name)));
        assert_eq!(contents.map(Result::unwrap), ["3\n4\n", "5\n"]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
