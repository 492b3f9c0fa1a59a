//! Per-container shim process. The shim writes the container's output to its log, reaps its processes, reports its exit
//! status and serves requests on a socket. It outlives the daemon that started it.
//!
//! The shim is single-threaded and keeps its memory footprint minimal. Memory-intensive work (mounts, JSON, image files)
//! runs in short-lived forked children.
//!
//! - `setup` creates the container: root filesystem, mounts, users and cgroup.
//! - `process` prepares the main process to execute its command; `exec` runs additional commands.
//! - `streams` manages both ends of the main process's standard streams.
//! - `serve` is the event loop that runs after setup.
//! - `offline_copy` is a separate entry point for file operations on stopped containers.

mod capabilities;
mod exec;
mod files;
mod offline_copy;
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

pub use serve::write_exit;
pub use setup::CGROUP_FILE;
pub use setup::sysctl::check_sysctls;

use std::fs::File;
use std::io::Write;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

use nix::mount::MsFlags;
use nix::sched::CloneFlags;
use nix::sys::signal::{SigSet, SigmaskHow, Signal, sigprocmask};
use nix::unistd::{ForkResult, Pid};

use self::pipe::{pipe, read_available};
use self::streams::Streams;
use crate::log::WriterSettings;
use crate::log::writer::Writer;
use crate::open_tree::{HostRoot, SharedMounts};
use crate::plan::{SetupReport, StandardStreams, file};
use crate::wire::Failure;

/// Subcommand for file operations on a stopped container.
pub const FILES_SUBCOMMAND: &str = "files";

/// Command-line arguments passed by the engine.
#[derive(Debug)]
struct Arguments {
    /// Persistent container directory.
    dir: PathBuf,
    /// Runtime container directory under `/run`.
    run_dir: PathBuf,
    max_log_size: u64,
    max_log_files: u32,
    streams: StandardStreams,
    /// Host directories that are mounted with shared propagation.
    shared_mounts: Vec<PathBuf>,
}

/// Runs the shim and returns its exit code.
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

fn failure_report(message: String) -> SetupReport {
    SetupReport::Failed { message, code: 0 }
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
            run_dir: run.into(),
            max_log_size: size.parse().map_err(|_| usage.to_owned())?,
            max_log_files: files.parse().map_err(|_| usage.to_owned())?,
            streams: StandardStreams::from_arg(streams).ok_or(usage)?,
            shared_mounts: shared.iter().map(PathBuf::from).collect(),
        })
    }
}

fn run(arguments: &Arguments) -> Result<(), String> {
    detach()?;
    let cgroup = planned_cgroup(arguments)?;
    crate::cgroup::enter_scope(&cgroup)?;
    // Open these before unsharing so that they refer to the host's mounts rather than this process's copies.
    let shared = SharedMounts::open(&arguments.shared_mounts)?;
    let host = HostRoot::open()?;
    unshare_mounts()?;
    std::env::set_current_dir(&arguments.run_dir)
        .map_err(|e| format!("failed to enter run directory: {e}"))?;
    let listener =
        UnixListener::bind(file::SOCKET).map_err(|e| format!("failed to bind shim socket: {e}"))?;
    listener.set_nonblocking(true).map_err(|e| format!("failed to configure shim socket: {e}"))?;
    let (child_stdio, parent_streams) = Streams::open(arguments.streams)?;
    let (status_read, status_write) = pipe()?;
    let (start_read, start_write) = pipe()?;
    let (result_read, result_write) = pipe()?;
    let notifier =
        serve::SeccompNotifier::new().map_err(|e| format!("failed to create socket pair: {e}"))?;
    // SAFETY: this process is single-threaded, so the child can safely allocate.
    let child = match unsafe { nix::unistd::fork() }.map_err(|e| format!("fork: {e}"))? {
        ForkResult::Child => {
            drop(start_write);
            let pipes = setup::ControlPipes { status_read, status_write, start_read };
            let (dir, run) = (&arguments.dir, &arguments.run_dir);
            let host = (&shared, host);
            let report = setup::create_container(
                dir,
                run,
                child_stdio,
                pipes,
                &notifier.registration_sender,
                host,
            );
            let line = serde_json::to_vec(&report).unwrap_or_default();
            let _ = File::from(result_write).write_all(&line);
            status::exit(0);
        }
        ForkResult::Parent { child } => child,
    };
    drop((child_stdio, status_write, start_read, result_write, shared, host));
    let log = open_log(arguments);
    let report = wait_for_setup(result_read, child);
    let pid = match report {
        SetupReport::Created { pid } => pid,
        SetupReport::Failed { .. } => {
            send_report(&report);
            return Ok(());
        }
    };
    let streams = parent_streams.finish()?;
    let pid_file = std::path::Path::new(file::PID);
    let _ = swarm_disk::with_reserved_space(pid_file, || std::fs::write(pid_file, pid.to_string()));
    send_report(&report);
    close_stdio()?;
    let container = serve::Container {
        dir: arguments.dir.clone(),
        cgroup,
        init_pid: Pid::from_raw(pid),
        start_pipes: Some(serve::StartPipes { start: start_write, status: status_read }),
        started_at: None,
    };
    serve::run(container, listener, streams, log, notifier)
}

/// Reads only the cgroup from the plan, because the shim would retain the memory that the whole plan requires.
fn planned_cgroup(arguments: &Arguments) -> Result<String, String> {
    #[derive(serde::Deserialize)]
    struct Location {
        cgroup: String,
    }
    let text = std::fs::read(arguments.dir.join(file::PLAN))
        .map_err(|e| format!("failed to read plan: {e}"))?;
    let location: Location =
        serde_json::from_slice(&text).map_err(|e| format!("failed to parse plan: {e}"))?;
    Ok(location.cgroup)
}

fn open_log(arguments: &Arguments) -> Writer {
    let dir = arguments.dir.join(file::LOG);
    let settings = WriterSettings::load(&dir);
    Writer::new(dir, arguments.max_log_size, arguments.max_log_files, settings)
}

/// Detaches from the daemon's session, descriptors and signals, and becomes the subreaper for the container's orphaned
/// processes.
fn detach() -> Result<(), String> {
    // SAFETY: this process does not use any of the closed descriptors.
    unsafe { libc::syscall(libc::SYS_close_range, 3_u32, u32::MAX, 0_u32) };
    // Fails only if this process is already a session leader.
    let _ = nix::unistd::setsid();
    // The daemon's session keyring may contain host keys, so join a new one. Failure is harmless: it only occurs on
    // kernels without keyring support.
    // SAFETY: the call takes only integers and a null keyring name.
    unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, 0) };
    let _ = nix::sys::prctl::set_name(c"swarmd-shim");
    nix::sys::prctl::set_child_subreaper(true)
        .map_err(|e| format!("failed to become subreaper: {e}"))?;
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&blocked_signals()), None)
        .map_err(|e| format!("failed to block signals: {e}"))?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    Ok(())
}

/// Moves this process into a new mount namespace.
fn unshare_mounts() -> Result<(), String> {
    nix::sched::unshare(CloneFlags::CLONE_NEWNS)
        .map_err(|e| format!("failed to unshare mount namespace: {e}"))?;
    // Use slave propagation: new mounts must not appear on the host, but host unmounts must propagate here.
    nix::mount::mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_REC | MsFlags::MS_SLAVE,
        None::<&str>,
    )
    .map_err(|e| format!("failed to set mount propagation: {e}"))
}

/// Returns the signals to block so that the shim exits only after its container.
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

/// Waits for the setup child and reads its report. Does not wait for EOF, because the container's main process may still
/// hold the write end.
fn wait_for_setup(result_pipe: OwnedFd, child: Pid) -> SetupReport {
    let status = nix::sys::wait::waitpid(child, None);
    serde_json::from_str(&read_available(result_pipe)).unwrap_or_else(|_| {
        failure_report(format!("container setup exited without a result ({status:?})"))
    })
}

/// Sends the report to the engine as a single JSON line.
fn send_report(report: &SetupReport) {
    let mut line = serde_json::to_vec(report).unwrap_or_default();
    line.push(b'\n');
    let _ = nix::unistd::write(std::io::stdout(), &line);
}

/// Redirects the standard streams to `/dev/null`, closing the daemon's pipes.
fn close_stdio() -> Result<(), String> {
    let null = File::options().read(true).write(true).open("/dev/null");
    let null = null.map_err(|e| format!("failed to open /dev/null: {e}"))?;
    for target in 0..=2 {
        // SAFETY: both descriptors are open, and the standard descriptors are not owned by any Rust value.
        if unsafe { libc::dup2(null.as_raw_fd(), target) } < 0 {
            return Err(format!("dup2: {}", std::io::Error::last_os_error()));
        }
    }
    Ok(())
}

/// Releases code pages that were only needed for setup or exec. They are reloaded from the page cache on demand.
/// Mappings after the code segment contain relocated data and must be retained.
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
        // SAFETY: read-only private file mappings up to the code segment are unmodified, so dropped pages are reloaded
        // intact on the next access.
        unsafe { libc::madvise(start as *mut libc::c_void, end - start, libc::MADV_DONTNEED) };
        if is_code {
            return;
        }
    }
}

/// Creates a failure with code 0, which indicates a runtime error rather than a command that cannot be executed.
fn failure(message: impl Into<String>) -> Failure {
    Failure { message: message.into(), code: 0 }
}
