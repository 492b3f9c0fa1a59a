//! Displays the JSON progress stream of image operations. On a terminal, each layer's line is
//! updated in place.

use std::io::{self, IsTerminal, Write};

use anyhow::Result;
use hyper::Response;
use hyper::body::Incoming;
use parking_lot::Mutex;
use swarm_api::text::sanitize::{escape_control, escape_single_line};
use swarm_client::frontend::Frontend;
use swarm_client::image::ImageError;
use swarm_client::image::transfer::follow_progress;
use swarm_docker_types::progress::{Aux, ProgressMessage, strip_stderr_color};

/// Destination of progress output.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ProgressOutput {
    Quiet,
    Stdout,
    /// Standard error, for commands that use stdout for other output.
    Stderr,
}

impl ProgressOutput {
    fn write(self, text: &str) -> io::Result<()> {
        match self {
            Self::Quiet => Ok(()),
            Self::Stdout => crate::output::write_bytes(text.as_bytes()),
            Self::Stderr => io::stderr().lock().write_all(text.as_bytes()),
        }
    }

    /// Returns the columns and rows, if the destination is a terminal.
    fn terminal_size(self) -> Option<(usize, usize)> {
        let is_terminal = match self {
            Self::Quiet => false,
            Self::Stdout => io::stdout().is_terminal(),
            Self::Stderr => io::stderr().is_terminal(),
        };
        if !is_terminal {
            return None;
        }

        let (width, height) = terminal_size::terminal_size()?;
        Some((width.0.into(), height.0.into()))
    }
}

/// Unwraps the errors whose type determines the message or exit code.
pub fn from_image_error(error: ImageError) -> anyhow::Error {
    match error {
        ImageError::Call(error) => error.into(),
        ImageError::Engine(error) => error.into(),
        ImageError::Output(error) => error.into(),
        other => other.into(),
    }
}

/// Displays the progress stream until EOF and returns its `aux` messages. Fails if the stream
/// reports an error.
pub async fn display_progress(
    response: Response<Incoming>,
    output: ProgressOutput,
) -> Result<Vec<Aux>> {
    follow_progress(response, &ProgressDisplay::new(output)).await.map_err(from_image_error)
}

/// Displays progress messages.
pub struct ProgressDisplay {
    output: ProgressOutput,
    renderer: Mutex<Renderer>,
}

impl ProgressDisplay {
    /// Creates a display that writes to `output`.
    pub fn new(output: ProgressOutput) -> Self {
        let renderer = Renderer { terminal_size: output.terminal_size(), ..Renderer::default() };
        Self { output, renderer: Mutex::new(renderer) }
    }
}

impl Frontend for ProgressDisplay {
    fn progress(&self, message: &ProgressMessage) -> io::Result<()> {
        let mut renderer = self.renderer.lock();
        self.output.write(&renderer.render_message(message))
    }
}

/// Tracks the layer lines that may still be updated.
#[derive(Default)]
struct Renderer {
    /// Columns and rows of the terminal.
    terminal_size: Option<(usize, usize)>,
    /// Layer IDs with their last printed lines, oldest first.
    layers: Vec<(String, String)>,
}

impl Renderer {
    /// Returns the output for one progress message.
    fn render_message(&mut self, message: &ProgressMessage) -> String {
        if let Some(stream) = &message.stream {
            self.layers.clear();
            // The daemon colors a build step's stderr red. Escaping would print those codes as
            // text.
            return escape_control(strip_stderr_color(stream)).into_owned();
        }

        let ProgressMessage { id, status, progress, .. } = message;
        if status.is_empty() || (self.terminal_size.is_none() && !progress.is_empty()) {
            return String::new();
        }
        if id.is_empty() {
            self.layers.clear();
            return format!("{}\n", escape_single_line(status));
        }

        let line = format!("{id}: {status} {progress}");
        let line = escape_single_line(line.trim_end());
        if let Some((width, height)) = self.terminal_size {
            // Leave the last column empty, because some terminals wrap after it.
            let line: String = line.chars().take(width.saturating_sub(1)).collect();
            return self.redraw(id, line, height);
        }

        // Without a terminal, a layer's line is printed whenever it changes.
        if self.layers.iter().any(|(layer, last)| layer == id && *last == line) {
            return String::new();
        }
        self.layers.retain(|(layer, _)| layer != id);
        self.layers.push((id.to_owned(), line.to_string()));
        format!("{line}\n")
    }

    /// Returns the output that overwrites the line of layer `id`, or that appends a line if the
    /// layer is new.
    fn redraw(&mut self, id: &str, line: String, height: usize) -> String {
        let Some(index) = self.layers.iter().position(|(layer, _)| layer == id) else {
            self.layers.push((id.to_owned(), String::new()));
            return format!("{line}\n");
        };

        let lines_up = self.layers.len() - index;
        // Lines that have scrolled off the screen cannot be updated.
        if lines_up >= height {
            String::new()
        } else {
            format!("\x1b[{lines_up}A\x1b[2K{line}\r\x1b[{lines_up}B")
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn render(terminal_size: Option<(usize, usize)>, messages: &[Value]) -> String {
        let mut renderer = Renderer { terminal_size, ..Renderer::default() };
        let decode = |message: &Value| serde_json::from_value(message.clone()).unwrap();
        messages.iter().map(|message| renderer.render_message(&decode(message))).collect()
    }

    #[test]
    fn omits_progress_bars_without_terminal() {
        let messages = [
            json!({"id": "1", "status": "Pulling from library/web"}),
            json!({"id": "ab", "status": "Downloading", "progress": "[=>  ] 1kB/3kB"}),
            json!({"id": "ab", "status": "Download complete"}),
            json!({"id": "ab", "status": "Download complete"}),
            json!({"status": "Digest: sha256:\u{1b}[2J"}),
            json!({"aux": {"Tag": "1"}}),
        ];
        assert_eq!(
            render(None, &messages),
            "1: Pulling from library/web\nab: Download complete\nDigest: sha256:\\u{1b}[2J\n"
        );
    }

    #[test]
    fn strips_stderr_color_and_escapes_other_sequences() {
        let message = json!({"stream": "\x1b[91mwarning\x1b[2J\n\x1b[0m"});
        assert_eq!(render(None, &[message]), "warning\\u{1b}[2J\n");
    }

    #[test]
    fn updates_layer_lines_on_terminal() {
        let messages = [
            json!({"id": "ab", "status": "Waiting"}),
            json!({"id": "cd", "status": "Waiting"}),
            json!({"id": "ab", "status": "Downloading", "progress": "[=>  ] 1kB/3kB"}),
        ];
        assert_eq!(
            render(Some((20, 24)), &messages),
            "ab: Waiting\ncd: Waiting\n\x1b[2A\x1b[2Kab: Downloading [=>\r\x1b[2B"
        );
        assert_eq!(render(Some((20, 2)), &messages), "ab: Waiting\ncd: Waiting\n");
    }
}
