//! Records the functions that a program executes, with a breakpoint at the entry of each one. A breakpoint is removed when
//! it is hit, so the program runs at almost its normal speed. Sampling would miss the functions that run only once.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc::Sender;

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::sys::ptrace::{self, Event, Options};
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use super::symbols::{self, Functions};

/// The `int3` instruction.
const BREAKPOINT: u8 = 0xcc;

/// An event in the traced process tree.
pub enum TraceEvent {
    /// A process executed the function with this symbol for the first time.
    Executed(String),
    /// The command exited. Its descendants are still traced.
    CommandExited { succeeded: bool },
}

/// Traces all processes that run one executable, among the descendants of a command.
pub struct Tracer {
    executable: PathBuf,
    functions: Functions,
    /// Offset of the first function from the load address.
    code_start: u64,
    /// The original code from the first function through the first byte of the last. Empty until the executable runs.
    code: Vec<u8>,
    events: Sender<TraceEvent>,
}

impl Tracer {
    /// Reads the symbols of `executable`, which must be position-independent.
    pub fn new(executable: PathBuf, events: Sender<TraceEvent>) -> Result<Self> {
        let functions = symbols::read(&executable)?;
        let code_start = functions.keys().next().copied().unwrap_or_default();
        Ok(Self { executable, functions, code_start, code: Vec::new(), events })
    }

    /// Runs `command`, and blocks until all its descendants have exited. They are killed if this thread exits.
    pub fn run(mut self, command: &Command) -> Result<()> {
        let root = spawn_traced(command)?;
        loop {
            // Other threads wait for their own children.
            let status = match waitpid(None, Some(WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD)) {
                Err(Errno::ECHILD) => return Ok(()),
                status => status.context("failed to wait for traced processes")?,
            };
            let result = match status {
                WaitStatus::Exited(pid, _) | WaitStatus::Signaled(pid, ..) if pid == root => {
                    let succeeded = status == WaitStatus::Exited(root, 0);
                    Ok(self.events.send(TraceEvent::CommandExited { succeeded })?)
                }
                status => self.resume(status),
            };
            // A process can be killed while it is stopped.
            if status.pid().is_some_and(|pid| ptrace::getevent(pid) != Err(Errno::ESRCH)) {
                result?;
            }
        }
    }

    fn resume(&mut self, status: WaitStatus) -> Result<()> {
        let (pid, signal) = match status {
            WaitStatus::Stopped(pid, Signal::SIGTRAP) => {
                self.remove_breakpoint(pid)?;
                (pid, None)
            }
            WaitStatus::Stopped(pid, signal) => (pid, Some(signal)),
            WaitStatus::PtraceEvent(pid, _, event) => {
                let is_exec = event == Event::PTRACE_EVENT_EXEC as i32;
                if is_exec && fs::read_link(format!("/proc/{pid}/exe"))? == self.executable {
                    self.insert_breakpoints(pid)?;
                }
                (pid, None)
            }
            _ => return Ok(()),
        };
        ptrace::cont(pid, signal).context("failed to resume traced process")
    }

    fn insert_breakpoints(&mut self, pid: Pid) -> Result<()> {
        let (memory, base) = open_memory(pid)?;
        let last = self.functions.keys().next_back().copied().unwrap_or_default();
        self.code.resize(usize::try_from(last - self.code_start)? + 1, 0);
        memory.read_exact_at(&mut self.code, base + self.code_start)?;
        let mut patched = self.code.clone();
        for offset in self.functions.keys() {
            patched[usize::try_from(offset - self.code_start)?] = BREAKPOINT;
        }
        memory.write_all_at(&patched, base + self.code_start).context("failed to set breakpoints")
    }

    /// Restores the instruction at which `pid` stopped, and makes the thread execute it.
    fn remove_breakpoint(&self, pid: Pid) -> Result<()> {
        let (memory, base) = open_memory(pid)?;
        let mut registers = ptrace::getregs(pid)?;
        registers.rip -= 1;
        let offset = registers.rip.wrapping_sub(base);
        let names = self.functions.get(&offset).context("unexpected breakpoint")?;
        let original = self.code[usize::try_from(offset - self.code_start)?];
        memory.write_all_at(&[original], registers.rip)?;
        ptrace::setregs(pid, registers)?;
        for name in names {
            self.events.send(TraceEvent::Executed(name.clone()))?;
        }
        Ok(())
    }
}

/// Starts `command` through a shell that waits until the tracer has attached.
fn spawn_traced(command: &Command) -> Result<Pid> {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"read -r _ && exec "$@""#, "sh"]).stdin(Stdio::piped());
    shell.arg(command.get_program()).args(command.get_args());
    shell.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut child = shell.spawn().context("failed to start sh")?;
    let pid = Pid::from_raw(child.id().try_into()?);
    let options = Options::PTRACE_O_TRACEFORK
        | Options::PTRACE_O_TRACEVFORK
        | Options::PTRACE_O_TRACECLONE
        | Options::PTRACE_O_TRACEEXEC
        | Options::PTRACE_O_EXITKILL;
    ptrace::seize(pid, options).context("failed to trace the command")?;
    writeln!(child.stdin.take().context("stdin of sh is not piped")?)?;
    Ok(pid)
}

/// Returns the memory of a process and the load address of its executable, which is its lowest mapping.
fn open_memory(pid: Pid) -> Result<(File, u64)> {
    let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
    let (start, _) = maps.split_once('-').context("the process has no memory mappings")?;
    let memory = File::options().read(true).write(true).open(format!("/proc/{pid}/mem"))?;
    Ok((memory, u64::from_str_radix(start, 16)?))
}
