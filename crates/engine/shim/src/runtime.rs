//! Per-container shim process. The shim writes the container's output to its log, reaps its
//! processes, reports its exit status and serves requests on a socket. It outlives the daemon that
//! started it.
//!
//! The shim is single-threaded and keeps its memory footprint minimal. Memory-intensive work
//! (mounts, JSON, image files) runs in short-lived forked children.
//!
//! - `setup` creates the container: root filesystem, mounts, users and cgroup.
//! - `process` prepares the main process to execute its command; `exec` runs additional commands.
//! - `streams` manages both ends of the main process's standard streams.
//! - `serve` is the event loop that runs after setup.
//! - `oci` replaces `process` and `exec` for a container that has an external runtime.
//! - `offline_copy` is a separate entry point for file operations on stopped containers.

mod capabilities;
mod exec;
mod files;
mod oci;
mod offline_copy;
mod pipe;
mod process;
mod reaper;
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
pub use setup::sysctl::{SysctlError, check_sysctls};

use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use nix::mount::MsFlags;
use nix::sched::CloneFlags;
use nix::sys::signal::{SigSet, SigmaskHow, Signal, sigprocmask};
use nix::unistd::{ForkResult, Pid};
use serde::de::DeserializeOwned;

use self::pipe::{pipe, read_available};
use self::streams::{Streams, StreamsError};
use crate::cgroup::scope::ScopeError;
use crate::error::{Context, OperationError};
use crate::log::WriterSettings;
use crate::log::writer::Writer;
use crate::oci_runtime::OciRuntime;
use crate::open_tree::{HostRoot, SharedMounts};
use crate::plan::{SetupReport, StandardStreams, file};
use crate::spec::NetworkMode;
use crate::wire::Failure;

/// Subcommand for file operations on a stopped container.
pub const FILES_SUBCOMMAND: &str = "files";
/// Exit code for an invalid command line.
const EXIT_USAGE: i32 = 2;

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

/// The command line is invalid.
#[derive(Debug, thiserror::Error)]
#[error("usage: swarmd-shim DIR RUN LOG_SIZE LOG_FILES STREAMS [SHARED…] (started by swarmd)")]
struct UsageError;

/// An error that ends the shim.
#[derive(Debug, thiserror::Error)]
enum ShimError {
    #[error(transparent)]
    Scope(#[from] ScopeError),
    #[error(transparent)]
    Streams(#[from] StreamsError),
    #[error(transparent)]
    Operation(#[from] OperationError),
}

/// Runs the shim and returns its exit code.
pub fn main() -> i32 {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [subcommand, dir, run_dir, action] = args.as_slice()
        && subcommand == FILES_SUBCOMMAND
    {
        return offline_copy::run(dir.as_ref(), run_dir.as_ref(), action);
    }
    if args == [crate::free_space::SUBCOMMAND] {
        return crate::free_space::run();
    }
    if let [subcommand, command @ ..] = args.as_slice()
        && subcommand == crate::placeholder::SUBCOMMAND
    {
        return crate::placeholder::run(command);
    }

    let arguments = match Arguments::parse(&args) {
        Ok(arguments) => arguments,
        Err(error) => {
            send_report(&failure_report(error));
            return EXIT_USAGE;
        }
    };

    match run(&arguments) {
        Ok(()) => 0,
        Err(error) => {
            send_report(&failure_report(error));
            1
        }
    }
}

fn failure_report(error: impl Display) -> SetupReport {
    SetupReport::Failed { message: error.to_string(), code: 0 }
}

impl Arguments {
    fn parse(args: &[String]) -> Result<Self, UsageError> {
        let [dir, run, size, files, streams, shared @ ..] = args else {
            return Err(UsageError);
        };
        Ok(Self {
            dir: dir.into(),
            run_dir: run.into(),
            max_log_size: size.parse().map_err(|_| UsageError)?,
            max_log_files: files.parse().map_err(|_| UsageError)?,
            streams: StandardStreams::from_arg(streams).ok_or(UsageError)?,
            shared_mounts: shared.iter().map(PathBuf::from).collect(),
        })
    }
}

/// Creates the container in a child process, reports the result, and serves the container until it
/// exits.
fn run(arguments: &Arguments) -> Result<(), ShimError> {
    detach()?;
    let PlanSummary { id, cgroup, network, runtime } = read_plan(&arguments.dir)?;
    let runtime = runtime.map(|runtime| oci::Driver::new(runtime, id, &network));
    crate::cgroup::enter_scope(&cgroup)?;

    // Open the host's mounts before unsharing. Afterwards, the same paths would lead to this
    // process's copies of them.
    let shared = SharedMounts::open(&arguments.shared_mounts)?;
    let host = HostRoot::open()?;
    unshare_mounts()?;

    std::env::set_current_dir(&arguments.run_dir).context("failed to enter run directory")?;
    let listener = UnixListener::bind(file::SOCKET).context("failed to bind shim socket")?;
    listener.set_nonblocking(true).context("failed to configure shim socket")?;

    // The status and start pipes connect the shim to the container's first process (see
    // `ControlPipes`). The result pipe carries the report of the setup child.
    let (child_stdio, parent_streams) = Streams::open(arguments.streams)?;
    let (status_read, status_write) = pipe()?;
    let (start_read, start_write) = pipe()?;
    let (result_read, result_write) = pipe()?;
    let notifier = serve::SeccompNotifier::new().context("failed to create socket pair")?;

    // SAFETY: this process is single-threaded, so the child can safely allocate.
    let child = match unsafe { nix::unistd::fork() }.context("fork")? {
        ForkResult::Child => {
            drop(start_write);
            let pipes = setup::ControlPipes { status_read, status_write, start_read };
            let report = setup::create_container(
                &arguments.dir,
                &arguments.run_dir,
                child_stdio,
                pipes,
                &notifier.registration_sender,
                (&shared, host),
                runtime.as_ref(),
            );

            let line = serde_json::to_vec(&report).unwrap_or_default();
            let _ = File::from(result_write).write_all(&line);
            status::exit(0);
        }
        ForkResult::Parent { child } => child,
    };
    // Close the child's ends, so that the shim sees EOF once the container has closed them.
    drop((child_stdio, status_write, start_read, result_write, shared, host));

    let log = open_log(arguments);
    let report = wait_for_setup(result_read, child);
    let pid = match report {
        SetupReport::Created { pid } => pid,
        SetupReport::Failed { .. } => {
            if let Some(runtime) = &runtime {
                runtime.delete();
            }
            send_report(&report);
            return Ok(());
        }
    };

    let streams = parent_streams.finish()?;
    let pid_file = Path::new(file::PID);
    let _ = swarm_disk::with_reserved_space(pid_file, || std::fs::write(pid_file, pid.to_string()));
    send_report(&report);
    close_stdio()?;

    let container = serve::Container {
        dir: arguments.dir.clone(),
        cgroup,
        init_pid: Pid::from_raw(pid),
        start_pipes: Some(serve::StartPipes { start: start_write, status: status_read }),
        started_at: None,
        runtime,
    };
    Ok(serve::run(container, listener, streams, log, notifier)?)
}

/// The part of the plan that the shim reads. It would retain the memory that the whole plan
/// requires.
#[derive(serde::Deserialize)]
struct PlanSummary {
    id: String,
    cgroup: String,
    network: NetworkMode,
    runtime: Option<OciRuntime>,
}

/// Reads the plan in the container's persistent directory, or the part of it that `T` describes.
fn read_plan<T: DeserializeOwned>(dir: &Path) -> Result<T, OperationError> {
    let text = std::fs::read(dir.join(file::PLAN)).context("failed to read plan")?;
    serde_json::from_slice(&text).context("failed to parse plan")
}

fn open_log(arguments: &Arguments) -> Writer {
    let dir = arguments.dir.join(file::LOG);
    let settings = WriterSettings::load(&dir);
    Writer::new(dir, arguments.max_log_size, arguments.max_log_files, settings)
}

/// Detaches from the daemon's session, descriptors and signals, and becomes the subreaper for the
/// container's orphaned processes.
fn detach() -> Result<(), OperationError> {
    // SAFETY: this process does not use any of the closed descriptors.
    unsafe { libc::syscall(libc::SYS_close_range, libc::STDERR_FILENO + 1, u32::MAX, 0_u32) };

    // Fails only if this process is already a session leader.
    let _ = nix::unistd::setsid();

    // The daemon's session keyring may contain host keys, so join a new one. Failure is harmless:
    // it only occurs on kernels without keyring support.
    // SAFETY: the call takes only integers and a null keyring name.
    unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, 0) };

    let _ = nix::sys::prctl::set_name(c"swarmd-shim");
    nix::sys::prctl::set_child_subreaper(true).context("failed to become subreaper")?;
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&blocked_signals()), None)
        .context("failed to block signals")?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    Ok(())
}

/// Moves this process into a new mount namespace.
fn unshare_mounts() -> Result<(), OperationError> {
    nix::sched::unshare(CloneFlags::CLONE_NEWNS).context("failed to unshare mount namespace")?;

    // Use slave propagation: new mounts must not appear on the host, but host unmounts must
    // propagate here.
    nix::mount::mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_REC | MsFlags::MS_SLAVE,
        None::<&str>,
    )
    .context("failed to set mount propagation")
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

/// Waits for the setup child and reads its report. Does not wait for EOF, because the container's
/// main process may still hold the write end.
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
fn close_stdio() -> Result<(), OperationError> {
    let null = File::options()
        .read(true)
        .write(true)
        .open("/dev/null")
        .context("failed to open /dev/null")?;

    for target in libc::STDIN_FILENO..=libc::STDERR_FILENO {
        // SAFETY: both descriptors are open, and the standard descriptors are not owned by any Rust
        // value.
        if unsafe { libc::dup2(null.as_raw_fd(), target) } < 0 {
            return Err(OperationError::new("dup2", std::io::Error::last_os_error()));
        }
    }
    Ok(())
}

/// Creates a failure with code 0, which indicates a runtime error rather than a command that cannot
/// be executed.
fn failure(error: impl Display) -> Failure {
    Failure { message: error.to_string(), code: 0 }
}

impl From<OperationError> for Failure {
    fn from(error: OperationError) -> Self {
        failure(error)
    }
}
