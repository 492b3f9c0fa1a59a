//! The shim: one small process beside each container. It reads the container's output, writes its log, reaps its processes,
//! reports its exit and answers requests on a socket. It outlives the daemon that started it.
//!
//! The shim has one thread and keeps almost nothing in memory. Whatever needs more (mounts, JSON, image files) runs in a
//! forked child that ends when it is done:
//!
//! - `setup` makes the container: its root file system, mounts, users and cgroup.
//! - `process` is what the container's first process does until it executes its command; `exec` runs further commands.
//! - `streams` are the standard streams of the first process, from both sides.
//! - `serve` is the shim's loop from then on.
//! - `at_rest` is a program of its own: it works on the files of a container that does not run.

mod capabilities;
mod exec;
mod files;
mod offline_copy;
mod open_tree;
mod pipe;
mod process;
mod seccomp;
mod serve;
mod setup;
mod status;
mod stdio;
mod streams;
mod terminal;
mod user;
mod user_namespace;

pub(crate) use serve::write_exit;
pub(crate) use setup::check_sysctls;

use std::fs::File;
use std::io::Write;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

use nix::mount::MsFlags;
use nix::sched::CloneFlags;
use nix::sys::signal::{SigSet, SigmaskHow, Signal, sigprocmask};
use nix::unistd::{ForkResult, Pid};

use self::open_tree::{HostRoot, SharedTrees};
use self::pipe::{pipe, read_available};
use self::streams::Streams;
use crate::log::writer::Writer;
use crate::plan::{Report, StandardStreams, file};
use crate::wire::Failure;

/// The first word of the command line that works on the files of a container that does not run.
pub(crate) const FILES_SUBCOMMAND: &str = "files";

/// The command line that the engine passes.
#[derive(Debug)]
struct Arguments {
    /// Folder of the container, which stays after a reboot.
    dir: PathBuf,
    /// Folder of the container below `/run`.
    run: PathBuf,
    log_size: u64,
    log_files: u32,
    streams: StandardStreams,
    /// Folders of the host where both see what the other one mounts.
    shared: Vec<PathBuf>,
}

/// Runs the shim to its end. Returns the exit code of the process.
pub fn main() -> i32 {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [FILES_SUBCOMMAND, dir, run, action] =
        args.iter().map(String::as_str).collect::<Vec<_>>()[..]
    {
        return offline_copy::run(dir.as_ref(), run.as_ref(), action);
    }
    let arguments = match Arguments::parse(&args) {
        Ok(arguments) => arguments,
        Err(message) => {
            send_report(&failure_report(message));
            return 2;
        }
    };
    match run(&arguments) {
        Ok(()) => 0,
        Err(message) => {
            send_report(&failure_report(message));
            1
        }
    }
}

fn failure_report(message: String) -> Report {
    Report::Failed { message, code: 0 }
}

impl Arguments {
    fn parse(args: &[String]) -> Result<Self, String> {
        let usage =
            "usage: swarmd-shim DIR RUN LOG_SIZE LOG_FILES STREAMS [SHARED…] (started by swarmd)";
        let [dir, run, size, files, streams, shared @ ..] = args else {
            return Err(usage.to_owned());
        };
        Ok(Self {
            dir: dir.into(),
            run: run.into(),
            log_size: size.parse().map_err(|_| usage.to_owned())?,
            log_files: files.parse().map_err(|_| usage.to_owned())?,
            streams: StandardStreams::from_arg(streams).ok_or(usage)?,
            shared: shared.iter().map(PathBuf::from).collect(),
        })
    }
}

fn run(arguments: &Arguments) -> Result<(), String> {
    detach()?;
    // They must be the host's own mounts, not the copies that this process has from now on.
    let shared = SharedTrees::open(&arguments.shared)?;
    let host = HostRoot::open()?;
    unshare_mounts()?;
    std::env::set_current_dir(&arguments.run).map_err(|e| format!("enter run directory: {e}"))?;
    let listener = UnixListener::bind(file::SOCKET).map_err(|e| format!("bind socket: {e}"))?;
    listener.set_nonblocking(true).map_err(|e| format!("socket: {e}"))?;
    let (inside, outside) = Streams::open(arguments.streams)?;
    let (status_read, status_write) = pipe()?;
    let (result_read, result_write) = pipe()?;
    let notifier = serve::SeccompNotifier::new().map_err(|e| format!("socket pair: {e}"))?;
    // SAFETY: this process has one thread, so the child may use the heap freely.
    let child = match unsafe { nix::unistd::fork() }.map_err(|e| format!("fork: {e}"))? {
        ForkResult::Child => {
            let status = setup::Status { read: status_read, write: status_write };
            let (dir, run) = (&arguments.dir, &arguments.run);
            let host = (&shared, host);
            let report = setup::build(dir, run, inside, status, &notifier.registration, host);
            let line = serde_json::to_vec(&report).unwrap_or_default();
            let _ = File::from(result_write).write_all(&line);
            status::exit(0);
        }
        ForkResult::Parent { child } => child,
    };
    drop((inside, status_write, result_write, shared, host));
    crate::cgroup::prepare_migration();
    let report = setup_report(result_read, child);
    let pid = match report {
        Report::Created { pid } => pid,
        Report::Failed { .. } => {
            send_report(&report);
            return Ok(());
        }
    };
    let streams = outside.finish()?;
    let pid_file = std::path::Path::new(file::PID);
    let _ = swarm_disk::with_reserve(pid_file, || std::fs::write(pid_file, pid.to_string()));
    send_report(&report);
    close_stdio()?;
    release_code_pages();
    let log = Writer::new(arguments.dir.join(file::LOG), arguments.log_size, arguments.log_files);
    let container = serve::Container {
        dir: arguments.dir.clone(),
        cgroup: std::fs::read_to_string(setup::CGROUP_FILE).unwrap_or_default(),
        init: Pid::from_raw(pid),
        status: Some(status_read),
        started_at: None,
    };
    serve::run(container, listener, streams, log, notifier)
}

/// Makes this process independent of the daemon: its session, descriptors and signals. Orphans of the container become
/// children of this process.
fn detach() -> Result<(), String> {
    // SAFETY: nothing in this process uses the closed descriptors yet.
    unsafe { libc::syscall(libc::SYS_close_range, 3_u32, u32::MAX, 0_u32) };
    // The call fails only if this process leads a session already.
    let _ = nix::unistd::setsid();
    // The keyring of the daemon's session may hold keys of the host, so the container gets a new one. The call fails on kernels
    // without keyrings, which have no keys to share.
    // SAFETY: plain numbers, and no name.
    unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, 0) };
    let _ = nix::sys::prctl::set_name(c"swarmd-shim");
    nix::sys::prctl::set_child_subreaper(true).map_err(|e| format!("become subreaper: {e}"))?;
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&blocked_signals()), None)
        .map_err(|e| format!("block signals: {e}"))?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    Ok(())
}

/// Gives this process mounts of its own.
fn unshare_mounts() -> Result<(), String> {
    nix::sched::unshare(CloneFlags::CLONE_NEWNS).map_err(|e| format!("unshare mounts: {e}"))?;
    // Mounts of this process must not appear on the host, but unmounts on the host must take effect here.
    nix::mount::mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_REC | MsFlags::MS_SLAVE,
        None::<&str>,
    )
    .map_err(|e| format!("make mounts private: {e}"))
}

/// Signals that must not end the shim, which ends only after its container.
fn blocked_signals() -> SigSet {
    let mut set = SigSet::empty();
    for signal in [
        Signal::SIGCHLD,
        Signal::SIGHUP,
        Signal::SIGINT,
        Signal::SIGQUIT,
        Signal::SIGTERM,
        Signal::SIGUSR1,
        Signal::SIGUSR2,
        Signal::SIGPIPE,
    ] {
        set.add(signal);
    }
    set
}

/// Waits for the child that makes the container, and reads its report. The read does not wait for the end of the pipe, because
/// the container's first process may still hold its writing end.
fn setup_report(result: OwnedFd, child: Pid) -> Report {
    let status = nix::sys::wait::waitpid(child, None);
    serde_json::from_str(&read_available(result)).unwrap_or_else(|_| {
        failure_report(format!("container setup ended without a result ({status:?})"))
    })
}

/// Sends the report to the engine, which reads one line.
fn send_report(report: &Report) {
    let mut line = serde_json::to_vec(report).unwrap_or_default();
    line.push(b'\n');
    let _ = nix::unistd::write(std::io::stdout(), &line);
}

/// Closes the daemon's pipes.
fn close_stdio() -> Result<(), String> {
    let null = File::options().read(true).write(true).open("/dev/null");
    let null = null.map_err(|e| format!("open /dev/null: {e}"))?;
    for target in 0..=2 {
        // SAFETY: both descriptors are open, and no value in this process owns the standard ones.
        if unsafe { libc::dup2(null.as_raw_fd(), target) } < 0 {
            return Err(format!("dup2: {}", std::io::Error::last_os_error()));
        }
    }
    Ok(())
}

/// Gives back the memory of code that only the setup or a command needed. If it is needed again, it is read from the page cache.
/// Only mappings up to the code can be dropped: later ones hold relocated data.
fn release_code_pages() {
    let Ok(exe) = std::env::current_exe() else { return };
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    for line in maps.lines().filter(|line| line.ends_with(&*exe.to_string_lossy())) {
        let is_code = line.contains(" r-xp ");
        if !is_code && !line.contains(" r--p ") {
            return;
        }
        let range = line.split(' ').next().and_then(|range| range.split_once('-'));
        let parse_hex = |text: &str| usize::from_str_radix(text, 16).ok();
        let Some((start, end)) = range.and_then(|(a, b)| Some((parse_hex(a)?, parse_hex(b)?)))
        else {
            return;
        };
        // SAFETY: up to the code, a read-only private mapping of a file has no changes to lose. Dropped pages are read again on
        // the next access.
        unsafe { libc::madvise(start as *mut libc::c_void, end - start, libc::MADV_DONTNEED) };
        if is_code {
            return;
        }
    }
}

/// A failure that is not the command's fault.
fn failure(message: impl Into<String>) -> Failure {
    Failure { message: message.into(), code: 0 }
}
