//! Detects and kills a helper process that is alive but hung.
//!
//! A timeout cannot tell a hung process from one that waits for the CPU or the disk of a busy host,
//! and killing the latter would drop its connections and add to the load. So the states of the
//! process's threads are sampled while a request is pending. Samples are counted instead of elapsed
//! time, because the daemon may be paused too, for example with its virtual machine.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use rustix::net::sockopt::socket_peercred;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::ipc::{receive_message, send_message};

/// Time between the checks of a process that responds.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time between the samples of a process that does not respond.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of samples in which no thread works, after which a process is stopped or deadlocked.
const MAX_IDLE_SAMPLES: u32 = 5;
/// Number of samples after which a check ends in any case.
const MAX_SAMPLES: u32 = 60;
/// CPU time during [`MAX_SAMPLES`] above which a process is in an endless loop rather than starved.
const MAX_CPU_TIME: Duration = Duration::from_secs(20);
/// Time to wait for the exit of a killed process.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Unit of the CPU times in `/proc`.
const CLOCK_TICK_MILLIS: u64 = 10;

/// The liveness check of one helper binary.
pub(crate) struct Probe {
    pub binary: &'static str,
    /// A request without side effects.
    pub request: Value,
}

impl Probe {
    /// Waits until the process responds on `stream`, which must not be used after an error.
    ///
    /// A hung process is killed, and the error is `ConnectionReset`, as if it had crashed. A
    /// starved process keeps running, and the error is `TimedOut`.
    pub fn check(&self, stream: &mut UnixStream) -> io::Result<()> {
        send_message(stream, &self.request, &[])?;

        let mut history = History::default();
        while !wait_for(&*stream, PollFlags::IN, SAMPLE_INTERVAL)? {
            let pid = socket_peercred(&*stream)?.pid;
            match history.record(Sample::read(pid)?) {
                None => {}
                Some(Diagnosis::Starved) => {
                    let message = format!("{} is waiting for the CPU or a disk", self.binary);
                    return Err(io::Error::new(ErrorKind::TimedOut, message));
                }
                Some(Diagnosis::Hung) => {
                    tracing::warn!("killing unresponsive {}", self.binary);
                    kill(stream)?;
                    return Err(ErrorKind::ConnectionReset.into());
                }
            }
        }

        receive_message::<IgnoredAny>(stream).map(drop)
    }
}

/// Kills the process at the other end of `stream`, and waits until it has released its ports.
pub(crate) fn kill(stream: &UnixStream) -> io::Result<()> {
    let pid = socket_peercred(stream)?.pid;
    let killed = pidfd_open(pid, PidfdFlags::empty())
        .and_then(|process| pidfd_send_signal(&process, Signal::KILL).map(|()| process));

    match killed {
        Ok(process) => wait_for(process, PollFlags::IN, EXIT_TIMEOUT).map(drop),
        // A check on another connection has killed it already.
        Err(rustix::io::Errno::SRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether one of `events` or a hangup occurs within `timeout`.
pub(crate) fn wait_for(fd: impl AsFd, events: PollFlags, timeout: Duration) -> io::Result<bool> {
    let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
    let ready = retry_on_intr(|| poll(&mut [PollFd::new(&fd, events)], Some(&timeout)))?;
    Ok(ready > 0)
}

/// The state of a process or of one of its threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// Whether a thread is running, or waiting for a CPU or a disk.
    is_working: bool,
    cpu_time: Duration,
}

impl Sample {
    /// Samples a process. Fails if it has exited.
    pub fn read(pid: Pid) -> io::Result<Self> {
        let dir = format!("/proc/{}", pid.as_raw_nonzero());
        let stat = fs::read_to_string(format!("{dir}/stat"))?;
        let mut sample = Self::parse(&stat).ok_or(ErrorKind::InvalidData)?;

        // The file of the process has the CPU time of all threads, but the state of only the first.
        for thread in fs::read_dir(format!("{dir}/task"))? {
            // The thread may have exited.
            let Ok(stat) = fs::read_to_string(thread?.path().join("stat")) else { continue };
            sample.is_working |= Self::parse(&stat).is_some_and(|thread| thread.is_working);
        }
        Ok(sample)
    }

    /// Parses the format of proc_pid_stat(5).
    fn parse(stat: &str) -> Option<Self> {
        let (_, after_name) = stat.rsplit_once(')')?;
        let mut fields = after_name.split_whitespace();
        let state = fields.next()?;
        let user_ticks: u64 = fields.nth(10)?.parse().ok()?;
        let system_ticks: u64 = fields.next()?.parse().ok()?;

        Some(Self {
            is_working: matches!(state, "R" | "D"),
            cpu_time: Duration::from_millis((user_ticks + system_ticks) * CLOCK_TICK_MILLIS),
        })
    }
}

/// The reason why a process does not respond.
#[derive(Debug, PartialEq, Eq)]
pub enum Diagnosis {
    /// Stopped, deadlocked or in an endless loop.
    Hung,
    /// Waiting for the CPU or a disk.
    Starved,
}

/// The samples since a request was sent.
#[derive(Default)]
pub struct History {
    samples: u32,
    idle_samples: u32,
    initial_cpu_time: Option<Duration>,
}

impl History {
    /// Adds a sample. Returns `None` if more are needed.
    pub fn record(&mut self, sample: Sample) -> Option<Diagnosis> {
        self.samples += 1;
        self.idle_samples += u32::from(!sample.is_working);
        let initial_cpu_time = *self.initial_cpu_time.get_or_insert(sample.cpu_time);

        if self.idle_samples >= MAX_IDLE_SAMPLES {
            return Some(Diagnosis::Hung);
        }
        if self.samples < MAX_SAMPLES {
            return None;
        }

        let is_looping = sample.cpu_time.saturating_sub(initial_cpu_time) > MAX_CPU_TIME;
        Some(if is_looping { Diagnosis::Hung } else { Diagnosis::Starved })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the diagnosis of a process in a constant state, and the number of samples for it.
    fn diagnose(is_working: bool, cpu_percent: u32) -> Option<(Diagnosis, u32)> {
        let mut history = History::default();
        (1..1000).find_map(|count| {
            let cpu_time = Duration::from_secs(500) + SAMPLE_INTERVAL * count * cpu_percent / 100;
            Some((history.record(Sample { is_working, cpu_time })?, count))
        })
    }

    #[test]
    fn deadlocked_and_looping_processes_are_hung() {
        assert_eq!(diagnose(false, 0), Some((Diagnosis::Hung, MAX_IDLE_SAMPLES)));
        assert_eq!(diagnose(true, 100), Some((Diagnosis::Hung, MAX_SAMPLES)));
    }

    #[test]
    fn process_on_busy_host_is_not_hung() {
        assert_eq!(diagnose(true, 2), Some((Diagnosis::Starved, MAX_SAMPLES)));
    }

    #[test]
    fn sample_includes_all_threads() {
        let reader = std::thread::spawn(|| Sample::read(rustix::process::getpid()));
        assert!(reader.join().unwrap().unwrap().is_working);
    }

    #[test]
    fn parses_stat_with_parenthesis_in_name() {
        let sample = Sample::parse("7 (a) R) T 1 7 7 0 -1 4194304 90 0 0 0 150 50 3 4 20 0 1");
        assert_eq!(sample, Some(Sample { is_working: false, cpu_time: Duration::from_secs(2) }));
    }
}
