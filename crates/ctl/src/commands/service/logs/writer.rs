//! Writes log lines in batches, in their order across stdout and stderr.

use std::io::{self, Write};

use crate::output;

/// Size in bytes above which a batch is written.
const BATCH_SIZE: usize = 64 << 10;

/// The lines of one stream that have not been written yet.
#[derive(Default)]
pub struct LineWriter {
    batch: Vec<u8>,
    is_stderr: bool,
}

impl LineWriter {
    /// Returns the buffer to which the caller appends one line.
    pub fn start_line(&mut self, is_stderr: bool) -> io::Result<&mut Vec<u8>> {
        if is_stderr != self.is_stderr || self.batch.len() >= BATCH_SIZE {
            self.flush()?;
            self.is_stderr = is_stderr;
        }
        Ok(&mut self.batch)
    }

    /// Writes the batch. Must precede any wait for further lines.
    pub fn flush(&mut self) -> io::Result<()> {
        if self.is_stderr {
            io::stderr().lock().write_all(&self.batch)?;
        } else {
            output::write_bytes(&self.batch)?;
        }
        self.batch.clear();
        Ok(())
    }
}
