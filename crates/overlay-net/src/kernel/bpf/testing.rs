//! Runs a program on a packet without a link, and checks the embedded objects.

use std::path::Path;
use std::process::Command;

use super::*;

const PROG_TEST_RUN: u32 = 10;

#[derive(IntoBytes, FromBytes)]
#[repr(C)]
struct TestRun {
    program: RawFd,
    verdict: i32,
    input_len: u32,
    output_len: u32,
    input: u64,
    output: u64,
    repeat: u32,
    duration: u32,
}

impl Program {
    /// Returns the program's verdict and the resulting frame, or `None` if the kernel refuses to
    /// make a packet of `frame`.
    pub fn run(&self, frame: &[u8]) -> Option<(i32, Vec<u8>)> {
        let mut output = vec![0; 4096];
        let mut request = TestRun {
            program: self.0.as_raw_fd(),
            verdict: 0,
            input_len: frame.len() as u32,
            output_len: output.len() as u32,
            input: frame.as_ptr() as u64,
            output: output.as_mut_ptr() as u64,
            repeat: 1,
            duration: 0,
        };
        // SAFETY: Both buffers have the given lengths and outlive the call.
        unsafe { bpf(PROG_TEST_RUN, &mut request) }.ok()?;
        output.truncate(request.output_len as usize);
        Some((request.verdict, output))
    }
}

#[test]
#[ignore = "needs clang-14"]
fn embedded_objects_match_their_sources() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("bpf");
    let output = tempfile::tempdir().unwrap();
    assert!(Command::new(sources.join("build.sh")).arg(output.path()).status().unwrap().success());

    let objects: Vec<_> = std::fs::read_dir(output.path()).unwrap().flatten().collect();
    assert!(!objects.is_empty());
    for object in objects {
        let name = object.file_name();
        let committed = std::fs::read(sources.join(&name)).unwrap();
        let is_current = committed == std::fs::read(object.path()).unwrap();
        assert!(is_current, "{name:?} is outdated: run crates/overlay-net/bpf/build.sh");
    }
}
