//! Explains why exec reports "No such file or directory" for a file that exists.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use swarm_logging::excerpt;

/// Number of bytes in which Linux looks for the interpreter of a script (`BINPRM_BUF_SIZE`).
const HEADER_LEN: u64 = 256;

/// Returns what the executable at `path` lacks, or `None` if it cannot be read.
pub(super) fn explain_missing(path: &Path) -> Option<String> {
    let mut header = Vec::new();
    File::open(path).ok()?.take(HEADER_LEN).read_to_end(&mut header).ok()?;
    explain_header(&header)
}

fn explain_header(header: &[u8]) -> Option<String> {
    if header.starts_with(b"\x7fELF") {
        return Some(
            "the image lacks its dynamic loader: build it for the image's C library".into(),
        );
    }

    // As in the kernel, a carriage return is part of the name.
    let line = header.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let interpreter = line.split(|byte| b" \t".contains(byte)).find(|word| !word.is_empty())?;
    if interpreter.ends_with(b"\r") {
        return Some("the script has Windows line endings (CRLF): convert them to LF".into());
    }
    Some(format!("the image cannot run its interpreter \"{}\"", excerpt(interpreter)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_what_is_missing() {
        for (header, expected) in [
            ("#!/bin/sh\r\nexec app\r\n", "Windows line endings"),
            ("#! /bin/bash -e\nexec app\n", "interpreter \"/bin/bash\""),
            ("\x7fELF\x02", "dynamic loader"),
        ] {
            let explanation = explain_header(header.as_bytes()).unwrap();
            assert!(explanation.contains(expected), "{explanation}");
        }
        assert_eq!(explain_header(b"#!\n"), None);
    }
}
