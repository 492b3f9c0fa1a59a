//! Power loss simulation for tests: captures the possible disk states at each step of a write.
//!
//! [`write_atomic_with`](crate::write_atomic_with) and [`rename`](crate::rename) report their steps
//! to this module. While a directory is being recorded, each step copies it in the state that a
//! power loss could produce, with unsynced files empty or truncated. Requires the `power-loss`
//! feature.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// Active recordings of all tests in this process.
static RECORDINGS: Mutex<Vec<Recording>> = Mutex::new(Vec::new());

struct Recording {
    dir: PathBuf,
    output_dir: PathBuf,
    /// Paths of the directory copies made so far, in step order.
    copies: Vec<PathBuf>,
    error: Option<io::Error>,
}

/// Records the writes to one directory.
#[must_use]
pub struct PowerLossRecorder {
    dir: PathBuf,
}

impl PowerLossRecorder {
    /// Starts recording. Each step of a write under `dir` creates a copy of `dir` in `output_dir`.
    pub fn start(dir: &Path, output_dir: &Path) -> Self {
        RECORDINGS.lock().push(Recording {
            dir: dir.to_owned(),
            output_dir: output_dir.to_owned(),
            copies: Vec::new(),
            error: None,
        });
        Self { dir: dir.to_owned() }
    }

    /// Stops recording and returns the paths of the copies in step order.
    pub fn finish(self) -> io::Result<Vec<PathBuf>> {
        let mut recordings = RECORDINGS.lock();
        let index = recordings.iter().position(|recording| recording.dir == self.dir);
        let Some(index) = index else { return Ok(Vec::new()) };

        let recording = recordings.swap_remove(index);
        match recording.error {
            Some(error) => Err(error),
            None => Ok(recording.copies),
        }
    }
}

/// Records a step of a write to `path`. `unsynced` is the file that a power loss would truncate.
pub(crate) fn record_step(path: &Path, unsynced: Option<&Path>) {
    let mut recordings = RECORDINGS.lock();
    for recording in recordings.iter_mut().filter(|recording| path.starts_with(&recording.dir)) {
        if let Err(error) = recording.copy_step(unsynced) {
            recording.error = Some(error);
        }
    }
}

impl Recording {
    fn copy_step(&mut self, unsynced: Option<&Path>) -> io::Result<()> {
        let Some(unsynced) = unsynced else { return self.copy_current_state().map(drop) };

        let length = unsynced.metadata()?.len();
        for truncated_len in [0, length / 2] {
            let copy = self.copy_current_state()?;
            let name = unsynced.strip_prefix(&self.dir).map_err(io::Error::other)?;
            File::options().write(true).open(copy.join(name))?.set_len(truncated_len)?;
        }
        Ok(())
    }

    fn copy_current_state(&mut self) -> io::Result<PathBuf> {
        let copy = self.output_dir.join(self.copies.len().to_string());
        copy_dir(&self.dir, &copy)?;
        self.copies.push(copy.clone());
        Ok(copy)
    }
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        let kind = entry.file_type()?;

        let result = if kind.is_dir() {
            copy_dir(&entry.path(), &target)
        } else if kind.is_file() {
            fs::copy(entry.path(), &target).map(drop)
        } else {
            Ok(())
        };
        match result {
            // Another thread removed the entry concurrently.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{rename, write_atomic};

    #[test]
    fn power_loss_leaves_old_or_new_content() {
        let (dir, copies) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = dir.path().join("record");
        write_atomic(&path, 0o600, b"old").unwrap();
        let recorder = PowerLossRecorder::start(dir.path(), copies.path());
        write_atomic(&path, 0o600, b"new").unwrap();
        rename(&path, &dir.path().join("renamed")).unwrap();
        let content = |copy: &PathBuf| {
            let read = |name: &str| fs::read_to_string(copy.join(name));
            read("record").or_else(|_| read("renamed")).unwrap()
        };
        let contents: Vec<String> = recorder.finish().unwrap().iter().map(content).collect();
        assert_eq!(contents, ["old", "old", "old", "new", "new"]);
    }
}
