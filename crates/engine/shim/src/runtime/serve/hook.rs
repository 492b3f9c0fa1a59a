//! Lifecycle hooks. A hook belongs to the shim rather than to a client, so it continues while the
//! daemon restarts, and the next daemon receives its outcome instead of running it again.

use std::path::Path;
use std::time::{Duration, Instant};

use nix::unistd::Pid;

use super::Server;
use super::client::ClientState;
use crate::exit::now_nanos;
use crate::log::writer::Writer;
use crate::log::{LineSplitter, LogStream};
use crate::wire::{HookFailure, HookOutcome, LifecycleHook};

/// Number of bytes from the end of a failed hook's output that are written to the container's log.
const OUTPUT_TAIL_LEN: usize = 600;

/// A hook that has been requested.
pub struct HookRun {
    name: String,
    /// Set while the command is running.
    pid: Option<Pid>,
    timeout: Duration,
    /// Set until the command exits or is killed.
    deadline: Option<Instant>,
    output: Vec<u8>,
    /// The first failure, which may precede the exit.
    failure: Option<HookFailure>,
}

impl HookRun {
    /// Returns the time at which the command must be killed.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Appends output and discards all but its end.
    pub fn add_output(&mut self, bytes: &[u8]) {
        // Copy only the end of a large read, so that the buffer stays small.
        let skipped = bytes.len().saturating_sub(OUTPUT_TAIL_LEN);
        self.output.extend_from_slice(&bytes[skipped..]);

        let excess = self.output.len().saturating_sub(OUTPUT_TAIL_LEN);
        self.output.drain(..excess);
    }

    /// Records a failure unless there is an earlier one.
    pub fn fail(&mut self, failure: HookFailure) {
        self.failure.get_or_insert(failure);
    }

    /// Writes the end of the output to the container's log, with the hook's name before each line.
    fn log_output(&self, log: &mut Writer) {
        let mut splitter = LineSplitter::new(LogStream::Stderr);
        for line in String::from_utf8_lossy(self.output.trim_ascii()).lines() {
            splitter.feed(format!("{}: {line}\n", self.name).as_bytes(), now_nanos(), log);
        }
        log.flush();
    }

    fn outcome_json(&self) -> Vec<u8> {
        // Serializing strings and numbers cannot fail.
        serde_json::to_vec(&HookOutcome { failure: self.failure.clone() }).unwrap_or_default()
    }
}

/// Returns the hook that the process `pid` runs, if any.
pub fn find_by_pid(hooks: &mut [HookRun], pid: Pid) -> Option<&mut HookRun> {
    hooks.iter_mut().find(|hook| hook.pid == Some(pid))
}

impl Server {
    /// Starts a hook unless it has been started before, and makes the client wait for its outcome.
    pub(super) fn request_hook(&mut self, client_index: usize, name: String, hook: &LifecycleHook) {
        let index = match self.hooks.iter().position(|run| run.name == name) {
            Some(index) => index,
            None => {
                let run = self.start_hook(name, hook);
                self.hooks.push(run);
                self.hooks.len() - 1
            }
        };

        self.clients[client_index].state = ClientState::Hook(index);
        // The hook has already finished, or could not be started.
        if self.hooks[index].pid.is_none() {
            self.report_hook(index);
        }
    }

    fn start_hook(&mut self, name: String, hook: &LifecycleHook) -> HookRun {
        let mut run = HookRun {
            name,
            pid: None,
            timeout: hook.timeout,
            deadline: None,
            output: Vec::new(),
            failure: None,
        };
        match self.spawn_unattended(&hook.command) {
            Ok(pid) => {
                run.pid = Some(pid);
                run.deadline = Instant::now().checked_add(hook.timeout);
            }
            Err(failure) => run.fail(HookFailure::NotRun(failure.message)),
        }
        run
    }

    /// Completes the hook that the process `pid` ran, if any.
    pub(super) fn finish_hook(&mut self, pid: Pid, code: i32) {
        let Some(index) = self.hooks.iter().position(|hook| hook.pid == Some(pid)) else { return };
        let hook = &mut self.hooks[index];
        hook.pid = None;
        hook.deadline = None;
        if code != 0 {
            hook.fail(HookFailure::Exited(code));
        }

        if hook.failure.is_some() {
            hook.log_output(&mut self.log);
        }
        self.report_hook(index);
    }

    /// Records the outcome of a finished hook and sends it to the waiting clients.
    fn report_hook(&mut self, index: usize) {
        let hook = &self.hooks[index];
        let json = hook.outcome_json();
        let path = Path::new(&hook.name);
        // The file is needed only after the shim has exited. Until then, the shim answers from
        // memory.
        let _ = swarm_disk::with_reserved_space(path, || std::fs::write(path, &json));

        for client in self.clients.iter_mut().filter(|c| c.state == ClientState::Hook(index)) {
            client.send_last_output(&json);
        }
    }

    /// Kills the hooks whose timeout has expired, including their descendants.
    pub(super) fn kill_expired_hooks(&mut self) {
        for hook in &mut self.hooks {
            let is_expired = hook.deadline.is_some_and(|deadline| deadline <= Instant::now());
            if !is_expired {
                continue;
            }
            hook.deadline = None;
            let Some(pid) = hook.pid else { continue };

            // The outcome is reported when the killed process is reaped.
            hook.fail(HookFailure::TimedOut(hook.timeout));
            if let Some(command) = self.execs.iter().find(|command| command.pid == pid) {
                command.kill();
            }
        }
    }
}
