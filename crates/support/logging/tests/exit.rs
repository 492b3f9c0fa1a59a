//! The last lines of a process. The test runs its own binary as that process.

use std::io;
use std::process::{Command, Stdio};

/// Set in the child process to the way in which it fails.
const FAILURE_VARIABLE: &str = "LOGGING_TEST_FAILURE";

fn log_and_fail(failure: &str) -> io::Result<()> {
    // The total exceeds the buffer of a pipe.
    for number in 0..2000 {
        tracing::info!("reached line {number:01000}");
    }
    assert_ne!(failure, "panic", "the last message");
    Err(io::Error::other("the last message"))
}

#[test]
fn failing_process_writes_last_message_and_exits_despite_unread_pipe() {
    if let Ok(failure) = std::env::var(FAILURE_VARIABLE) {
        let _ = swarm_logging::run_helper("test", "info", "text", || log_and_fail(&failure));
        std::process::exit(1);
    }

    for (failure, exit_code) in [("error", 1), ("panic", 101)] {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg("--nocapture").env(FAILURE_VARIABLE, failure).stdout(Stdio::null());

        let log = command.output().unwrap().stderr;
        assert!(String::from_utf8_lossy(&log).contains("the last message"), "{failure}");

        let (_unread, writer) = io::pipe().unwrap();
        assert_eq!(command.stderr(writer).status().unwrap().code(), Some(exit_code));
    }
}
