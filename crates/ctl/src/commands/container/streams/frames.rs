//! Splits a multiplexed stream into its output streams. See the Docker API's documentation for
//! `/containers/{id}/attach`. Performs no I/O.

/// Length of a frame header. The first byte is the stream ID, and the last four bytes are the
/// payload length.
const HEADER_LEN: usize = 8;
const STDOUT_STREAM_ID: u8 = 1;

/// Consecutive output of one stream.
#[derive(Debug, PartialEq, Eq)]
pub struct Run {
    pub is_stderr: bool,
    pub data: Vec<u8>,
}

/// Position in a multiplexed stream.
#[derive(Default)]
pub struct Frames {
    /// The start of the next header.
    header: Vec<u8>,
    /// Payload bytes of the current frame that have not arrived.
    remaining: usize,
    is_stderr: bool,
}

impl Frames {
    /// Returns the output in the next bytes of the stream. A log has one frame per line, so frames
    /// are joined to save a write for each.
    pub fn split(&mut self, mut input: &[u8]) -> Vec<Run> {
        let mut runs = Vec::<Run>::new();
        while !input.is_empty() {
            if self.remaining == 0 {
                input = self.read_header(input);
                continue;
            }

            let payload;
            (payload, input) = input.split_at(self.remaining.min(input.len()));
            self.remaining -= payload.len();
            match runs.last_mut() {
                Some(run) if run.is_stderr == self.is_stderr => run.data.extend_from_slice(payload),
                _ => runs.push(Run { is_stderr: self.is_stderr, data: payload.to_vec() }),
            }
        }
        runs
    }

    /// Returns whether the stream may end here.
    pub fn is_between_frames(&self) -> bool {
        self.header.is_empty() && self.remaining == 0
    }

    /// Consumes the part of `input` that belongs to the header, and returns the rest.
    fn read_header<'a>(&mut self, input: &'a [u8]) -> &'a [u8] {
        let (part, rest) = input.split_at(input.len().min(HEADER_LEN - self.header.len()));
        self.header.extend_from_slice(part);

        if let Some(&[stream_id, _, _, _, length @ ..]) = self.header.first_chunk::<HEADER_LEN>() {
            self.is_stderr = stream_id > STDOUT_STREAM_ID;
            self.remaining = u32::from_be_bytes(length) as usize;
            self.header.clear();
        }
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &[u8] =
        b"\x01\0\0\0\0\0\0\x02a\n\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\x01b\x02\0\0\0\0\0\0\x03err";

    #[test]
    fn joins_consecutive_frames_of_a_stream() {
        let run = |is_stderr, text: &str| Run { is_stderr, data: text.into() };
        assert_eq!(Frames::default().split(STREAM), [run(false, "a\nb"), run(true, "err")]);
    }

    #[test]
    fn output_does_not_depend_on_the_size_of_reads() {
        for size in 1..STREAM.len() {
            let mut frames = Frames::default();
            let mut output = [Vec::new(), Vec::new()];
            for run in STREAM.chunks(size).flat_map(|chunk| frames.split(chunk)) {
                output[usize::from(run.is_stderr)].extend(run.data);
            }
            assert_eq!(output, [b"a\nb", b"err"]);
            assert!(frames.is_between_frames());
        }
    }

    #[test]
    fn notices_a_truncated_frame() {
        for len in [3, HEADER_LEN, HEADER_LEN + 1] {
            let mut frames = Frames::default();
            frames.split(&STREAM[..len]);
            assert!(!frames.is_between_frames());
        }
    }
}
