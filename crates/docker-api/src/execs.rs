//! Commands that clients run in containers by Docker's API. Each is made, started once, and remembered for a while after its
//! end, because clients ask for the exit code then.

use std::collections::HashMap;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use axum::http::StatusCode;
use parking_lot::Mutex;
use serde_json::{Value, json};
use swarm_api::detach_keys::DetachKeys;
use swarm_api::time::unix_nanos;
use swarm_engine::{Command, SessionTerminal, TerminalSize};

use crate::error::{Error, Result};
use crate::events::{Event, Events};

/// How long a command is remembered that does not run.
const RETENTION: Duration = Duration::from_secs(300);
/// Most commands at a time, those among them that have ended. Each one that runs costs several descriptors.
const MAX_EXECS: usize = 4096;

/// Most bytes of all their arguments and variables.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// Letters of a command that events tell.
const MAX_EVENT_COMMAND_LEN: usize = 4096;

/// What a client asked to run, and for which of its streams.
#[derive(Debug, Clone, Default)]
pub struct ExecConfig {
    /// Id of the container.
    pub container: String,
    pub command: Command,
    pub has_terminal: bool,
    pub size: TerminalSize,
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// The keys that leave it, as the client wrote them and as they are found.
    pub detach_keys: String,
    pub keys: DetachKeys,
}

impl ExecConfig {
    fn size_bytes(&self) -> usize {
        self.command.args.iter().chain(&self.command.env).map(String::len).sum()
    }
}

/// A command that was made.
#[derive(Debug)]
pub struct Exec {
    pub id: String,
    pub config: ExecConfig,
    state: Mutex<State>,
    /// Whom it tells of itself, and what the events have in common.
    emitter: Option<(Events, Event)>,
}

#[derive(Debug)]
enum State {
    /// Not started, since this moment.
    Created(Instant),
    Running(Option<SessionTerminal>),
    /// With this exit code, at this moment.
    Exited(i32, Instant),
}

/// All commands by their ids. Clones are the same ones.
#[derive(Debug, Clone, Default)]
pub struct Execs(Arc<Mutex<HashMap<String, Arc<Exec>>>>);

impl Execs {
    /// Remembers a command, which tells `told` of itself. Returns its id.
    pub fn create(&self, config: ExecConfig, emitter: Option<(Events, Event)>) -> Result<String> {
        let mut execs = self.0.lock();
        execs.retain(|_, exec| exec.should_retain());
        let bytes: usize = execs.values().map(|exec| exec.config.size_bytes()).sum();
        if execs.len() >= MAX_EXECS || bytes + config.size_bytes() > MAX_TOTAL_BYTES {
            let message = format!(
                "{} commands run in containers already, or have just ended: wait",
                execs.len()
            );
            return Err(Error::new(StatusCode::TOO_MANY_REQUESTS, message));
        }
        let id: String = rand::random::<[u8; 32]>().iter().map(|b| format!("{b:02x}")).collect();
        let state = Mutex::new(State::Created(Instant::now()));
        let emitter = emitter.map(|(events, event)| (events, event.with("execID", &id)));
        let exec = Exec { id: id.clone(), config, state, emitter };
        exec.emit("exec_create", None);
        execs.insert(id.clone(), Arc::new(exec));
        Ok(id)
    }

    /// The command with this id.
    pub fn get(&self, id: &str) -> Result<Arc<Exec>> {
        let exec = self.0.lock().get(id).cloned();
        exec.ok_or_else(|| Error::not_found(format!("No such exec instance: {id}")))
    }
}

impl Exec {
    fn should_retain(&self) -> bool {
        match *self.state.lock() {
            State::Running(_) => true,
            State::Created(since) | State::Exited(_, since) => since.elapsed() < RETENTION,
        }
    }

    /// Begins its only run.
    pub fn start(&self) -> Result<()> {
        let mut state = self.state.lock();
        let reason = match *state {
            State::Created(_) => {
                *state = State::Running(None);
                self.emit("exec_start", None);
                return Ok(());
            }
            State::Running(_) => "is already running",
            State::Exited(..) => "has already run",
        };
        let message = format!("Error: Exec command {} {reason}", self.id);
        Err(Error::new(StatusCode::CONFLICT, message))
    }

    /// It has this terminal while it runs.
    pub fn set_terminal(&self, terminal: Option<SessionTerminal>) {
        *self.state.lock() = State::Running(terminal);
    }

    /// It has ended with this exit code.
    pub fn finish(&self, code: i32) {
        let previous = mem::replace(&mut *self.state.lock(), State::Exited(code, Instant::now()));
        if !matches!(previous, State::Exited(..)) {
            self.emit("exec_die", Some(code));
        }
    }

    /// Docker has the command in the name of what happens to it, until it ends.
    fn emit(&self, action: &str, code: Option<i32>) {
        let Some((events, event)) = &self.emitter else { return };
        let event = Event { time_nano: unix_nanos(SystemTime::now()), ..event.clone() };
        events.emit(match code {
            Some(code) => Event { action: action.to_owned(), ..event }.with("exitCode", code),
            None => {
                let command = self.config.command.args.join(" ");
                let command: String = command.chars().take(MAX_EVENT_COMMAND_LEN).collect();
                Event { action: format!("{action}: {command}"), ..event }
            }
        });
    }

    /// Gives its terminal another size.
    pub fn resize(&self, size: TerminalSize) -> Result<()> {
        match &*self.state.lock() {
            State::Running(Some(terminal)) => {
                terminal.resize(size);
                Ok(())
            }
            _ => {
                let message = format!("exec command {} has no terminal now", self.id);
                Err(Error::new(StatusCode::CONFLICT, message))
            }
        }
    }

    /// `GET /exec/{id}/json`. The process id is always 0, which Docker shows as long as there is none: the shim does not tell it.
    pub fn inspect(&self) -> Value {
        let ExecConfig { container, command, has_terminal, stdin, stdout, stderr, .. } =
            &self.config;
        let (entrypoint, arguments) =
            command.args.split_first().map_or(("", &[][..]), |(first, rest)| (first, rest));
        let (is_running, code) = match *self.state.lock() {
            State::Created(_) => (false, None),
            State::Running(_) => (true, None),
            State::Exited(code, _) => (false, Some(code)),
        };
        json!({
            "ID": self.id,
            "Running": is_running,
            "ExitCode": code,
            "ProcessConfig": {
                "tty": has_terminal,
                "entrypoint": entrypoint,
                "arguments": arguments,
                "privileged": command.privileged,
                "user": command.user.as_deref().unwrap_or_default(),
            },
            "OpenStdin": stdin,
            "OpenStderr": stderr,
            "OpenStdout": stdout,
            "CanRemove": code.is_some(),
            "ContainerID": container,
            "DetachKeys": self.config.detach_keys,
            "Pid": 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_runs_once_and_retains_exit_code() {
        let execs = Execs::default();
        let args = vec!["ls".to_owned(), "-l".to_owned()];
        let command = Command { args, ..Command::default() };
        let id = execs.create(ExecConfig { command, ..ExecConfig::default() }, None).unwrap();
        let exec = execs.get(&id).unwrap();
        assert_eq!(exec.inspect()["ExitCode"], Value::Null);
        exec.start().unwrap();
        assert_eq!(exec.inspect()["Running"], true);
        assert_eq!(exec.start().unwrap_err().status, StatusCode::CONFLICT);
        assert!(exec.resize(TerminalSize::default()).is_err());
        exec.finish(3);
        assert!(exec.start().unwrap_err().message.ends_with("has already run"));
        let actual = execs.get(&id).unwrap().inspect();
        assert_eq!((&actual["ExitCode"], &actual["Running"]), (&json!(3), &json!(false)));
        assert_eq!(actual["ProcessConfig"]["arguments"], json!(["-l"]));
        assert_eq!(execs.get("x").unwrap_err().status, StatusCode::NOT_FOUND);
    }
}
