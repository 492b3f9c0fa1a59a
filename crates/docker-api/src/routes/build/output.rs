//! Formats build events as text.

use swarm_builder::EventKind;
use swarm_docker_types::progress::color_stderr;
use swarm_engine::LogStream;

/// Maximum length of a UTF-8 character in bytes.
const MAX_UTF8_LEN: usize = 4;

/// Build event formatter. Handles UTF-8 characters that are split across two events.
#[derive(Debug, Default)]
pub struct OutputFormatter {
    /// Incomplete trailing UTF-8 sequence of each stream.
    incomplete_utf8: [Vec<u8>; 2],
}

impl OutputFormatter {
    /// Formats an event like Docker's classic builder. The result may be empty.
    pub fn format(&mut self, event: EventKind) -> String {
        match event {
            EventKind::Started { number, total, text } => {
                format!("Step {number}/{total} : {text}\n")
            }
            EventKind::BaseImage(id) => format!(" ---> {}\n", short_id(&id)),
            EventKind::Pulling(name) => format!("Pulling {name}\n"),
            EventKind::OnbuildTriggers(1) => "# Executing 1 build trigger\n".to_owned(),
            EventKind::OnbuildTriggers(count) => format!("# Executing {count} build triggers\n"),
            EventKind::ContainerCreated(id) => format!(" ---> Running in {}\n", short_id(&id)),
            EventKind::ContainerRemoved(id) => {
                format!(" ---> Removed intermediate container {}\n", short_id(&id))
            }
            EventKind::StepKey(key) => format!(" ---> {}\n", short_id(&key)),
            EventKind::Cached => " ---> Using cache\n".to_owned(),
            EventKind::Warning(text) => format!("[Warning] {text}\n"),
            EventKind::Done | EventKind::Failed(_) | EventKind::StageImage(_) => String::new(),
            EventKind::Output(stream, bytes) => {
                let is_stderr = stream == LogStream::Stderr;
                let text = self.decode(usize::from(is_stderr), &bytes);
                if is_stderr && !text.is_empty() { color_stderr(&text) } else { text }
            }
        }
    }

    /// Decodes output as UTF-8, buffering an incomplete trailing character until the next call.
    /// `stream` is 0 for stdout and 1 for stderr.
    fn decode(&mut self, stream: usize, bytes: &[u8]) -> String {
        let mut buffer = std::mem::take(&mut self.incomplete_utf8[stream]);
        buffer.extend_from_slice(bytes);

        // An error without a length means that the input ends in the middle of a character.
        let end = match std::str::from_utf8(&buffer) {
            Err(error)
                if error.error_len().is_none()
                    && buffer.len() - error.valid_up_to() < MAX_UTF8_LEN =>
            {
                error.valid_up_to()
            }
            _ => buffer.len(),
        };
        self.incomplete_utf8[stream] = buffer.split_off(end);
        String::from_utf8_lossy(&buffer).into_owned()
    }
}

/// Truncates an ID for display.
pub fn short_id(id: &str) -> &str {
    swarm_api::id::short(id.trim_start_matches("sha256:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reassembles_split_utf8_and_colors_stderr() {
        let mut formatter = OutputFormatter::default();
        let mut text = |stream, bytes: &'static [u8]| {
            formatter.format(EventKind::Output(stream, bytes.into()))
        };
        assert_eq!(text(LogStream::Stdout, b"a\xc3"), "a");
        assert_eq!(text(LogStream::Stderr, b"x\n"), "\x1b[91mx\n\x1b[0m");
        assert_eq!(text(LogStream::Stdout, b"\xa4b"), "\u{e4}b");
        assert_eq!(text(LogStream::Stdout, b"\xff!"), "\u{fffd}!");
    }
}
