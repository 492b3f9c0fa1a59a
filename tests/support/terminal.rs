//! Pseudo-terminal for testing interactive commands.

use std::fs::File;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use nix::pty::{Winsize, openpty};
use nix::unistd::ttyname;
use parking_lot::Mutex;

use crate::command::Outcome;
use crate::wait::eventually;

/// A command running on a pseudo-terminal. The command is killed on drop.
pub struct Terminal {
    child: Child,
    pty_master: File,
    slave_path: PathBuf,
    output_text: Arc<Mutex<String>>,
    /// Number of output bytes already consumed by [`Self::wait_for`].
    consumed: usize,
}

impl Terminal {
    /// Runs `command` on a terminal with 24 rows and 80 columns.
    pub fn run(command: &Command) -> Self {
        let size = Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        let pty = openpty(&size, None).expect("failed to open pty");
        let slave_path = ttyname(&pty.slave).expect("failed to get pty name");
        let slave = || Stdio::from(pty.slave.try_clone().expect("failed to duplicate pty slave"));

        // Make the pty the controlling terminal of a new session, so that keys such as Ctrl-C
        // generate signals.
        let mut setsid = Command::new("setsid");
        setsid.args(["--ctty", "--wait"]).arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => setsid.env(name, value),
                None => setsid.env_remove(name),
            };
        }
        let child = setsid.stdin(slave()).stdout(slave()).stderr(slave()).spawn();

        let output_text = Arc::<Mutex<String>>::default();
        let pty_master = File::from(pty.master);
        let mut output = pty_master.try_clone().expect("failed to duplicate pty master");
        let screen = output_text.clone();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            // The read fails once the command has closed the slave side. The first failure can
            // precede the last output.
            while let Ok(count @ 1..) =
                output.read(&mut buffer).or_else(|_| output.read(&mut buffer))
            {
                screen.lock().push_str(&String::from_utf8_lossy(&buffer[..count]));
            }
        });

        Self {
            child: child.expect("failed to start setsid"),
            pty_master,
            slave_path,
            output_text,
            consumed: 0,
        }
    }

    /// Writes `keys` to the terminal as keyboard input.
    pub fn type_keys(&mut self, keys: &str) {
        self.pty_master.write_all(keys.as_bytes()).expect("failed to write to terminal");
    }

    /// Waits for `text` to appear after the previous match. Returns the new output up to and
    /// including `text`.
    pub fn wait_for(&mut self, text: &str) -> String {
        let end = eventually(&format!("the terminal shows {text:?}"), || {
            let screen = self.output_text.lock();
            let new = &screen[self.consumed..];
            new.find(text)
                .map(|offset| self.consumed + offset + text.len())
                .ok_or_else(|| new.to_owned())
        });
        let start = std::mem::replace(&mut self.consumed, end);
        self.output_text.lock()[start..end].to_owned()
    }

    /// Resizes the terminal.
    pub fn resize(&self, rows: u16, columns: u16) {
        let size = ["rows", &rows.to_string(), "columns", &columns.to_string()];
        Outcome::run(Command::new("stty").arg("-F").arg(&self.slave_path).args(size)).ok();
    }

    /// Waits for the command to exit and returns its exit code.
    pub fn wait(mut self) -> Option<i32> {
        eventually("the command on the terminal exits", || {
            let status = self.child.try_wait().expect("failed to poll child process");
            status.map(|status| status.code()).ok_or_else(|| self.output_text.lock().clone())
        })
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
