//! Runs one hook as the OCI runtime specification describes. No thread is started, because the
//! container's first process must be single-threaded to enter a user namespace.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::plan::Hook;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Runs `hook` with the container's `state` on its stdin. The state must fit into a pipe's buffer.
/// `default_env` (`NAME=value`) applies if the hook has no environment.
///
/// Fails unless the hook exits with code 0. A hook that exceeds its timeout is killed.
pub fn run(hook: &Hook, state: &str, default_env: &[String]) -> io::Result<()> {
    // Filling the pipe in advance avoids SIGPIPE if the hook exits without reading it.
    let (stdin, mut writer) = io::pipe()?;
    writer.write_all(state.as_bytes())?;
    drop(writer);

    let mut child = command(hook, default_env).stdin(stdin).stdout(Stdio::null()).spawn()?;
    let status = match hook.timeout {
        Some(seconds) => wait_or_kill(&mut child, Duration::from_secs(seconds.into()))?,
        None => child.wait()?,
    };
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}

fn command(hook: &Hook, default_env: &[String]) -> Command {
    let mut command = Command::new(&hook.path);
    if let [name, args @ ..] = hook.args.as_slice() {
        command.arg0(name).args(args);
    }

    command.env_clear();
    let env = if hook.env.is_empty() { default_env } else { hook.env.as_slice() };
    for variable in env {
        let (name, value) = variable.split_once('=').unwrap_or((variable.as_str(), ""));
        command.env(name, value);
    }
    command
}

fn wait_or_kill(child: &mut Child, timeout: Duration) -> io::Result<ExitStatus> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        if Instant::now() >= deadline {
            // Waiting could block on a hook that is stuck in a device driver. The caller exits
            // after this error, and the hook is reaped as an orphan.
            child.kill()?;
            let message = format!("timed out after {timeout:?}");
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Hook {
        let args = vec!["sh".to_owned(), "-c".to_owned(), script.to_owned()];
        Hook { path: "/bin/sh".into(), args, env: Vec::new(), timeout: Some(60) }
    }

    #[test]
    fn passes_the_state_and_the_program_name() {
        run(&shell(r#"test "$0 $(cat)" = "sh state""#), "state", &[]).unwrap();
    }

    #[test]
    fn environment_of_the_hook_replaces_the_default() {
        let default_env = ["A=1=2".to_owned()];
        run(&shell(r#"test "$A,$HOME" = "1=2,""#), "", &default_env).unwrap();

        let hook = Hook { env: vec!["B=3".to_owned()], ..shell(r#"test "$A,$B" = ",3""#) };
        run(&hook, "", &default_env).unwrap();
    }

    #[test]
    fn reports_failure_and_timeout() {
        let failing = Hook { timeout: None, ..shell("exit 3") };
        assert_eq!(run(&failing, "", &[]).unwrap_err().to_string(), "exit status: 3");

        let hanging = Hook { timeout: Some(1), ..shell("exec sleep 600") };
        assert_eq!(run(&hanging, "", &[]).unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
