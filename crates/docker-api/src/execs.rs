//! Exec instances of the Docker API. An instance is created, started at most once, and retained for
//! [`RETENTION`] after it exits so that clients can retrieve the exit code.

use std::collections::HashMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant, SystemTime};

use axum::http::StatusCode;
use parking_lot::Mutex;
use swarm_api::time::unix_nanos;
use swarm_docker_types::exec::{ExecInspect, ProcessConfig};
use swarm_engine::{Command, ContainerState, Phase, SessionTerminal, TerminalSize};
use swarm_spec::detach_keys::DetachKeys;

use crate::error::{Error, Result};
use crate::events::{Event, EventBus};

/// Retention period for instances that are not running.
const RETENTION: Duration = Duration::from_secs(300);
/// Maximum number of instances, including exited ones. Each running instance uses several file
/// descriptors.
const MAX_EXECS: usize = 4096;

/// Maximum total size of the arguments and environment variables of all instances, in bytes.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// Maximum number of command line characters included in an event.
const MAX_EVENT_COMMAND_LEN: usize = 4096;

/// Configuration of an exec instance: the command and the streams to attach.
#[derive(Debug, Clone, Default)]
pub struct ExecConfig {
    /// Container ID.
    pub container: String,
    /// Start time of the container. An instance cannot be started after the container has stopped
    /// or restarted.
    pub container_started_at: Option<u64>,
    pub command: Command,
    pub has_terminal: bool,
    pub terminal_size: TerminalSize,
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// Detach key sequence as specified by the client.
    pub detach_keys: String,
    pub parsed_detach_keys: DetachKeys,
}

impl ExecConfig {
    /// Returns the total size of the arguments and environment variables.
    fn size_bytes(&self) -> usize {
        self.command.args.iter().chain(&self.command.env).map(String::len).sum()
    }
}

/// An exec instance.
#[derive(Debug)]
pub struct Exec {
    pub id: String,
    pub config: ExecConfig,
    state: Mutex<State>,
    /// Host PID of the command, or 0 if it is unknown.
    pid: AtomicI32,
    /// Size that was requested before the terminal existed. Locked after `state`.
    pending_size: Mutex<Option<TerminalSize>>,
    /// Event bus and template for this instance's events.
    emitter: Option<(EventBus, Event)>,
}

#[derive(Debug)]
enum State {
    /// Created at the given time and not started yet.
    Created(Instant),
    Running(Option<SessionTerminal>),
    /// Exited with the given code at the given time.
    Exited(i32, Instant),
}

/// Exec instances by ID. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct Execs(Arc<Mutex<HashMap<String, Arc<Exec>>>>);

impl Execs {
    /// Creates an exec instance and returns its ID. If `emitter` is set, lifecycle events are
    /// emitted to it.
    pub fn create(&self, config: ExecConfig, emitter: Option<(EventBus, Event)>) -> Result<String> {
        let mut execs = self.0.lock();
        execs.retain(|_, exec| exec.should_retain());

        let bytes: usize = execs.values().map(|exec| exec.config.size_bytes()).sum();
        if execs.len() >= MAX_EXECS || bytes + config.size_bytes() > MAX_TOTAL_BYTES {
            let message = format!(
                "too many running or recently exited exec instances ({}): try again later",
                execs.len()
            );
            return Err(Error::new(StatusCode::TOO_MANY_REQUESTS, message));
        }

        let id = hex::encode(rand::random::<[u8; 32]>());
        let exec = Exec {
            id: id.clone(),
            config,
            state: Mutex::new(State::Created(Instant::now())),
            pid: AtomicI32::new(0),
            pending_size: Mutex::new(None),
            emitter: emitter.map(|(events, event)| (events, event.with("execID", &id))),
        };

        exec.emit("exec_create", None);
        execs.insert(id.clone(), Arc::new(exec));
        Ok(id)
    }

    /// Looks up an exec instance by ID.
    pub fn get(&self, id: &str) -> Result<Arc<Exec>> {
        let exec = self.0.lock().get(id).cloned();
        exec.ok_or_else(|| not_found(id))
    }

    /// Returns the sorted IDs of the instances in `container` that are running or can be started.
    pub fn active_ids(&self, container: &ContainerState) -> Vec<String> {
        let mut ids = Vec::new();
        for exec in self.0.lock().values() {
            if exec.config.container == container.id
                && exec.belongs_to_current_run(container)
                && !matches!(*exec.state.lock(), State::Exited(..))
            {
                ids.push(exec.id.clone());
            }
        }

        ids.sort();
        ids
    }
}

/// Returns the error for an unknown exec instance.
pub fn not_found(id: &str) -> Error {
    Error::not_found(format!("No such exec instance: {id}"))
}

impl Exec {
    /// Returns whether the instance is running or still within [`RETENTION`].
    fn should_retain(&self) -> bool {
        match *self.state.lock() {
            State::Running(_) => true,
            State::Created(since) | State::Exited(_, since) => since.elapsed() < RETENTION,
        }
    }

    fn belongs_to_current_run(&self, container: &ContainerState) -> bool {
        container.phase == Phase::Running
            && container.started_at == self.config.container_started_at
    }

    /// Returns whether the container stopped before the instance was started.
    pub fn has_expired(&self, container: &ContainerState) -> bool {
        matches!(*self.state.lock(), State::Created(_)) && !self.belongs_to_current_run(container)
    }

    /// Marks the instance as running. Fails if it has already been started.
    pub fn mark_running(&self) -> Result<()> {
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

    /// Sets the PID and the terminal of the running instance.
    pub fn set_process(&self, pid: Option<i32>, terminal: Option<SessionTerminal>) {
        self.pid.store(pid.unwrap_or(0), Ordering::Relaxed);

        let mut state = self.state.lock();
        if let (Some(terminal), Some(size)) = (&terminal, self.pending_size.lock().take()) {
            terminal.resize(size);
        }
        *state = State::Running(terminal);
    }

    /// Marks the instance as exited with `code`.
    pub fn mark_exited(&self, code: i32) {
        let previous = mem::replace(&mut *self.state.lock(), State::Exited(code, Instant::now()));
        if !matches!(previous, State::Exited(..)) {
            self.emit("exec_die", Some(code));
        }
    }

    /// Emits an event. As in Docker, the action includes the command line, except for the exit
    /// event.
    fn emit(&self, action: &str, code: Option<i32>) {
        let Some((events, event)) = &self.emitter else { return };
        let mut event = Event { time_nano: unix_nanos(SystemTime::now()), ..event.clone() };

        if let Some(code) = code {
            action.clone_into(&mut event.action);
            event = event.with("exitCode", code);
        } else {
            let command = self.config.command.args.join(" ");
            let command: String = command.chars().take(MAX_EVENT_COMMAND_LEN).collect();
            event.action = format!("{action}: {command}");
        }
        events.emit(event);
    }

    /// Resizes the instance's terminal, if any. Clients resize right after the start request, so
    /// the terminal may not exist yet.
    pub fn resize(&self, size: TerminalSize) -> Result<()> {
        match &*self.state.lock() {
            State::Running(Some(terminal)) => terminal.resize(size),
            State::Created(_) | State::Running(None) => *self.pending_size.lock() = Some(size),
            State::Exited(..) => {
                let message = format!("exec instance {} is not running", self.id);
                return Err(Error::new(StatusCode::CONFLICT, message));
            }
        }
        Ok(())
    }

    /// Returns the response for `GET /exec/{id}/json`.
    pub fn inspect(&self) -> ExecInspect {
        let ExecConfig { container, command, has_terminal, stdin, stdout, stderr, .. } =
            &self.config;
        let (entrypoint, arguments) = match command.args.split_first() {
            Some((entrypoint, arguments)) => (entrypoint.clone(), arguments.to_vec()),
            None => (String::new(), Vec::new()),
        };
        let (is_running, code) = match *self.state.lock() {
            State::Created(_) => (false, None),
            State::Running(_) => (true, None),
            State::Exited(code, _) => (false, Some(code)),
        };

        ExecInspect {
            id: self.id.clone(),
            running: is_running,
            exit_code: code,
            process_config: ProcessConfig {
                tty: *has_terminal,
                entrypoint,
                arguments,
                privileged: command.privileged,
                user: command.user.clone().unwrap_or_default(),
            },
            open_stdin: *stdin,
            open_stderr: *stderr,
            open_stdout: *stdout,
            can_remove: code.is_some(),
            container_id: container.clone(),
            detach_keys: self.config.detach_keys.clone(),
            pid: self.pid.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn exec_runs_once_and_retains_exit_code() {
        let execs = Execs::default();
        let args = vec!["ls".to_owned(), "-l".to_owned()];
        let command = Command { args, ..Command::default() };
        let id = execs.create(ExecConfig { command, ..ExecConfig::default() }, None).unwrap();
        let exec = execs.get(&id).unwrap();
        assert_eq!(json!(exec.inspect())["ExitCode"], Value::Null);
        exec.mark_running().unwrap();
        assert_eq!(json!(exec.inspect())["Running"], true);
        assert_eq!(exec.mark_running().unwrap_err().status, StatusCode::CONFLICT);
        assert!(exec.resize(TerminalSize::default()).is_ok());
        exec.mark_exited(3);
        assert!(exec.resize(TerminalSize::default()).is_err());
        assert!(exec.mark_running().unwrap_err().message.ends_with("has already run"));
        let actual = json!(execs.get(&id).unwrap().inspect());
        assert_eq!((&actual["ExitCode"], &actual["Running"]), (&json!(3), &json!(false)));
        assert_eq!(actual["ProcessConfig"]["arguments"], json!(["-l"]));
        assert_eq!(execs.get("x").unwrap_err().status, StatusCode::NOT_FOUND);
    }
}
