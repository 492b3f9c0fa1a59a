//! The daemon's reader of the access log. The proxy owns the directory, so its contents are not
//! trusted. All functions are blocking.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::protocol::ACCESS_LOG_FILES;

/// Maximum length of a line in bytes. Longer ones are skipped.
const MAX_LINE_BYTES: u64 = 16 << 10;
/// Maximum number of bytes that are examined to find the last lines. Exceeds the size of both
/// files.
const MAX_SCAN_BYTES: usize = 64 << 20;
/// Number of bytes that one call of [`LogReader::read`] examines.
const BATCH_BYTES: usize = 128 << 10;

/// Selection of records.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Names of the services. If empty, all requests are selected.
    pub services: Vec<String>,
    /// Earliest time, in nanoseconds since the Unix epoch.
    pub since: Option<i64>,
    /// Number of records to read from the end of the log. `None` selects all.
    pub tail: Option<u64>,
    /// Whether files that are created later are read.
    pub follow: bool,
}

/// One record.
#[derive(Debug)]
pub struct Line {
    /// Start of the request, in nanoseconds since the Unix epoch.
    pub time: i64,
    /// The JSON object.
    pub data: Vec<u8>,
}

#[derive(serde::Deserialize)]
struct Fields {
    time: String,
    service: String,
}

/// Reads the selected records in the order in which they were written.
pub struct LogReader {
    dir: PathBuf,
    selection: Selection,
    /// The files that have not been read completely, oldest first.
    files: VecDeque<BufReader<File>>,
    /// Start of a line that is still being written.
    partial: Vec<u8>,
    /// Number of selected records that precede the tail.
    skip: u64,
}

impl LogReader {
    /// Opens the log in `dir`, which may not exist yet.
    pub fn open(dir: PathBuf, selection: Selection) -> io::Result<Self> {
        let mut files = VecDeque::new();
        for name in ACCESS_LOG_FILES {
            if let Some(file) = open_file(&dir.join(name))? {
                files.push_back(file);
            }
        }

        let mut reader = Self { dir, selection, files, partial: Vec::new(), skip: 0 };
        match reader.selection.tail {
            Some(0) => reader.seek(SeekFrom::End(0))?,
            Some(tail) => reader.skip = reader.count()?.saturating_sub(tail),
            None => {}
        }
        Ok(reader)
    }

    /// Returns the next records, of which there may be none, or `None` at the end of the log.
    pub fn read(&mut self) -> io::Result<Option<Vec<Line>>> {
        // Checked before reading, so that the last lines of a rotated file are not missed.
        if self.selection.follow && self.files.len() <= 1 {
            self.open_successor()?;
        }

        let Some(file) = self.files.front_mut() else { return Ok(None) };
        let (size, mut lines) = read_batch(file, &mut self.partial, &self.selection)?;
        if size == 0 {
            // The last file stays open, because the proxy may append to it.
            if self.files.len() == 1 {
                return Ok(None);
            }
            self.files.pop_front();
            self.partial.clear();
        }

        let skipped = self.skip.min(lines.len() as u64);
        self.skip -= skipped;
        Ok(Some(lines.split_off(skipped as usize)))
    }

    /// Appends the current file to `files`, unless it is already the last one.
    fn open_successor(&mut self) -> io::Result<()> {
        let [_, name] = ACCESS_LOG_FILES;
        let Some(current) = open_file(&self.dir.join(name))? else { return Ok(()) };

        let last_inode = self.files.back().map(inode).transpose()?;
        if last_inode != Some(inode(&current)?) {
            self.files.push_back(current);
        }
        Ok(())
    }

    /// Counts the selected records and returns to the start.
    fn count(&mut self) -> io::Result<u64> {
        let mut count = 0;
        let mut scanned = 0;

        for file in &mut self.files {
            let mut partial = Vec::new();
            while scanned < MAX_SCAN_BYTES {
                let (size, lines) = read_batch(file, &mut partial, &self.selection)?;
                if size == 0 {
                    break;
                }
                scanned += size;
                count += lines.len() as u64;
            }
        }

        self.seek(SeekFrom::Start(0))?;
        Ok(count)
    }

    fn seek(&mut self, position: SeekFrom) -> io::Result<()> {
        for file in &mut self.files {
            file.seek(position)?;
        }
        Ok(())
    }
}

fn inode(file: &BufReader<File>) -> io::Result<u64> {
    Ok(file.get_ref().metadata()?.ino())
}

/// Returns the number of bytes read, and the selected records among them.
fn read_batch(
    file: &mut BufReader<File>,
    partial: &mut Vec<u8>,
    selection: &Selection,
) -> io::Result<(usize, Vec<Line>)> {
    let mut size = 0;
    let mut lines = Vec::new();

    while size < BATCH_BYTES {
        let limit = MAX_LINE_BYTES - partial.len() as u64;
        let read = file.by_ref().take(limit).read_until(b'\n', partial)?;
        if read == 0 {
            break;
        }

        size += read;
        if partial.pop_if(|byte| *byte == b'\n').is_some() {
            lines.extend(selection.select(std::mem::take(partial)));
        } else if partial.len() as u64 == MAX_LINE_BYTES {
            partial.clear();
        }
    }
    Ok((size, lines))
}

impl Selection {
    fn select(&self, data: Vec<u8>) -> Option<Line> {
        let fields: Fields = serde_json::from_slice(&data).ok()?;
        let time: jiff::Timestamp = fields.time.parse().ok()?;
        let time = i64::try_from(time.as_nanosecond()).ok()?;

        let is_selected = self.services.is_empty() || self.services.contains(&fields.service);
        (is_selected && self.since.is_none_or(|since| time >= since)).then_some(Line { time, data })
    }
}

/// Opens a regular file without following a symbolic link or waiting for a FIFO.
fn open_file(path: &Path) -> io::Result<Option<BufReader<File>>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match rustix::fs::open(path, flags, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(None),
        result => File::from(result?),
    };

    if !file.metadata()?.is_file() {
        return Err(io::Error::other(format!("{} is not a regular file", path.display())));
    }
    Ok(Some(BufReader::new(file)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn records(entries: &[(u32, &str)]) -> String {
        let record = |(second, service): &(u32, &str)| {
            format!("{{\"time\":\"1970-01-01T00:00:{second:02}Z\",\"service\":\"{service}\"}}\n")
        };
        entries.iter().map(record).collect()
    }

    fn seconds(reader: &mut LogReader) -> Vec<i64> {
        let batches = std::iter::from_fn(|| reader.read().unwrap());
        batches.flatten().map(|line| line.time / 1_000_000_000).collect()
    }

    #[test]
    fn selects_by_service_time_and_count() {
        let dir = tempfile::tempdir().unwrap();
        let oversized = "x".repeat(40_000) + "\n";
        let older = oversized + &records(&[(1, "a"), (2, "b"), (3, "a")]);
        fs::write(dir.path().join("access.log.1"), older).unwrap();
        fs::write(dir.path().join("access.log"), records(&[(4, "b"), (5, "a")])).unwrap();
        let read = |selection| seconds(&mut LogReader::open(dir.path().into(), selection).unwrap());
        let all = Selection::default;
        assert_eq!(read(all()), [1, 2, 3, 4, 5]);
        assert_eq!(read(Selection { services: vec!["a".into()], tail: Some(2), ..all() }), [3, 5]);
        assert_eq!(read(Selection { since: Some(4_000_000_000), ..all() }), [4, 5]);
        assert!(read(Selection { tail: Some(0), ..all() }).is_empty());
    }

    #[test]
    fn follows_the_creation_and_rotation_of_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let [previous, current] = ACCESS_LOG_FILES.map(|name| dir.path().join(name));
        let selection = Selection { follow: true, ..Selection::default() };
        let mut reader = LogReader::open(dir.path().into(), selection).unwrap();
        assert!(seconds(&mut reader).is_empty());
        let text = records(&[(1, "a"), (2, "a")]);
        fs::write(&current, &text[..text.len() - 5]).unwrap();
        assert_eq!(seconds(&mut reader), [1]);
        fs::write(&current, text).unwrap();
        fs::rename(&current, previous).unwrap();
        fs::write(&current, records(&[(3, "a")])).unwrap();
        assert_eq!(seconds(&mut reader), [2, 3]);
    }

    #[test]
    fn rejects_a_symbolic_link() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("access.log")).unwrap();
        assert!(LogReader::open(dir.path().into(), Selection::default()).is_err());
    }
}
