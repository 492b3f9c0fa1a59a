//! Final setup of a container process: resolves the executable, drops capabilities, loads the
//! seccomp filter and calls exec. The main process and exec processes share this code, so they are
//! confined identically.

pub mod init;
mod interpreter;

use std::ffi::CString;
use std::io;
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};

use nix::sys::signal::{SigSet, SigmaskHow};
use swarm_logging::excerpt;

use super::pipe::send_descriptors;
use super::seccomp::bpf;
use super::status::{EXIT_NOT_EXECUTABLE, NOT_FOUND};
use super::user::User;
use super::{capabilities, failure};
use crate::error::Context;
use crate::plan::Plan;
use crate::spec::Ulimit;
use crate::wire::Failure;

/// Returns the container's environment with the `extra` variables and defaults for `HOME` and
/// `TERM`.
pub fn environment(plan: &Plan, extra: &[String], user: &User, has_terminal: bool) -> Vec<String> {
    let mut env = plan.environment();
    env.extend(extra.iter().cloned());

    // If `HOME` is set more than once, the last entry counts. As in runc, an empty value is unset.
    let home = env.iter().rev().find_map(|entry| entry.strip_prefix("HOME="));
    if home.is_none_or(str::is_empty) {
        env.retain(|entry| !entry.starts_with("HOME="));
        env.push(format!("HOME={}", user.home));
    }

    if has_terminal && !env.iter().any(|entry| entry.starts_with("TERM=")) {
        env.push("TERM=xterm".to_owned());
    }
    env
}

/// Replaces the environment of this process, which must be single-threaded.
pub fn set_environment(env: &[String]) {
    for (name, _) in std::env::vars_os() {
        // SAFETY: this process has one thread.
        unsafe { std::env::remove_var(name) };
    }

    for (name, value) in env.iter().filter_map(|entry| entry.split_once('=')) {
        if !name.is_empty() {
            // SAFETY: this process has one thread.
            unsafe { std::env::set_var(name, value) };
        }
    }
}

/// Sets a resource limit of this process.
pub fn set_ulimit(limit: &Ulimit) -> Result<(), Failure> {
    crate::ulimit::raise_hard_limit(limit).map_err(failure)?;
    let Some(resource) = crate::ulimit::resource(&limit.name) else { return Ok(()) };
    nix::sys::resource::setrlimit(resource, limit.soft, limit.hard)
        .with_context(|| format!("failed to set ulimit {}", limit.name))?;
    Ok(())
}

/// Changes the working directory. Failures use the shell exit codes for commands that cannot be
/// executed.
pub fn change_directory(workdir: &str) -> Result<(), Failure> {
    let invalid = |reason: &str, code| {
        let message = format!("working directory \"{}\" {reason}", excerpt(workdir));
        Failure { message, code }
    };
    if !workdir.starts_with('/') {
        return Err(invalid("must be an absolute path", EXIT_NOT_EXECUTABLE));
    }

    // `current_dir` fails if the directory is outside the container's root.
    let entered = std::env::set_current_dir(workdir).and_then(|()| std::env::current_dir());
    entered.map(drop).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => invalid("does not exist", NOT_FOUND),
        _ => invalid(&format!("is not accessible: {error}"), EXIT_NOT_EXECUTABLE),
    })
}

/// Returns the value of `PATH` in `env`.
pub fn search_path(env: &[String]) -> &str {
    env.iter().rev().find_map(|entry| entry.strip_prefix("PATH=")).unwrap_or("")
}

/// Resolves an executable like a shell, with the same exit codes on failure.
pub fn find_executable(name: &str, search_path: &str) -> Result<PathBuf, Failure> {
    if name.contains('/') {
        return match check_executable(Path::new(name)) {
            Ok(()) => Ok(PathBuf::from(name)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let message = format!("no such file or directory: \"{}\"", program_name(name));
                Err(Failure { message, code: NOT_FOUND })
            }
            Err(_) => Err(permission_denied(name)),
        };
    }

    let mut found_denied = false;
    for dir in search_path.split(':') {
        let path = Path::new(if dir.is_empty() { "." } else { dir }).join(name);
        match check_executable(&path) {
            Ok(()) => return Ok(path),
            Err(error) => found_denied |= error.kind() == io::ErrorKind::PermissionDenied,
        }
    }
    if found_denied {
        return Err(permission_denied(name));
    }

    // An option specified after the image or container name is interpreted as the command.
    let hint = if name.starts_with('-') {
        ": options must precede the image or container name"
    } else {
        ""
    };
    let message = format!("executable file not found in $PATH: \"{}\"{hint}", program_name(name));
    Err(Failure { message, code: NOT_FOUND })
}

/// Shortens the name of a program for an error, which every role can read. A whole command line that
/// was given as one word, such as `mysql -pSECRET`, loses its arguments.
pub(super) fn program_name(name: &str) -> String {
    match name.split_inclusive([' ', '\t', '\n', '=']).next() {
        Some(start) if start.len() < name.len() => format!("{}...", excerpt(start)),
        _ => excerpt(name),
    }
}

fn permission_denied(name: &str) -> Failure {
    Failure {
        message: format!("permission denied: \"{}\"", program_name(name)),
        code: EXIT_NOT_EXECUTABLE,
    }
}

fn check_executable(path: &Path) -> io::Result<()> {
    if std::fs::metadata(path)?.is_dir() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    nix::unistd::access(path, nix::unistd::AccessFlags::X_OK).map_err(io::Error::from)
}

/// Sets the OOM score adjustment. Defaults to 0 so that containers do not inherit the daemon's OOM
/// protection.
pub fn set_oom_score(requested: Option<i32>) -> Result<(), Failure> {
    let score = requested.unwrap_or(0);
    match std::fs::write("/proc/self/oom_score_adj", score.to_string()) {
        Err(error) if requested.is_some() => {
            Err(failure(format!("failed to set OOM score adjustment to {score}: {error}")))
        }
        // The host may not permit lowering the current value.
        _ => Ok(()),
    }
}

/// Security restrictions for a container process.
#[derive(Clone)]
pub struct Confinement {
    pub capabilities: Vec<String>,
    /// Compiled seccomp filter. Empty if seccomp is disabled.
    pub filter: Vec<u8>,
    /// Whether to prevent privilege escalation through binaries such as `sudo`.
    pub no_new_privileges: bool,
    /// Close-on-exec socket for sending the seccomp listener to the shim.
    pub notifier_socket: Option<RawFd>,
}

impl Confinement {
    /// Irreversibly confines this process, which must still be privileged. `become_user` is called
    /// before the final capabilities are set.
    pub fn apply(&self, become_user: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
        let mask = capabilities::to_mask(&self.capabilities);
        capabilities::restrict_bounding_set(mask);

        // Loading a filter requires either `CAP_SYS_ADMIN` or `no_new_privileges`. Without
        // `no_new_privileges`, it must be loaded before the capabilities are dropped. Otherwise it
        // is loaded last, so that it does not have to allow the calls that change the user.
        if !self.no_new_privileges {
            self.load_filter()?;
        }

        become_user()?;
        capabilities::set(mask).context("failed to set capabilities")?;

        if self.no_new_privileges {
            self.load_filter()?;
        }
        Ok(())
    }

    fn load_filter(&self) -> Result<(), Failure> {
        if !self.filter.is_empty() {
            load_filter(&self.filter, self.notifier_socket)
                .context("failed to load seccomp filter")?;
        }
        Ok(())
    }
}

/// Installs a compiled BPF filter. If `notifier` is set, also creates a seccomp listener and sends
/// it to the shim on that socket.
fn load_filter(filter: &[u8], notifier: Option<RawFd>) -> io::Result<()> {
    let program: Vec<libc::sock_filter> = bpf::decode(filter)
        .into_iter()
        .map(|bpf::Instruction(code, jt, jf, k)| libc::sock_filter { code, jt, jf, k })
        .collect();
    let Ok(len) = u16::try_from(program.len()) else {
        return Err(io::Error::from_raw_os_error(libc::EINVAL));
    };
    let program = libc::sock_fprog { len, filter: program.as_ptr().cast_mut() };

    // SAFETY: the `sock_fprog` and its instructions outlive the call, which copies them.
    let load = |flags: libc::c_ulong| unsafe {
        let program = std::ptr::from_ref(&program);
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, program)
    };

    if let Some(notifier) = notifier
        && let Ok(listener) = i32::try_from(load(libc::SECCOMP_FILTER_FLAG_NEW_LISTENER))
        && listener >= 0
    {
        // If the shim does not receive the listener, the intercepted system calls fail.
        // The payload is ignored: it only carries the descriptor.
        let _ = send_descriptors(notifier, b"?", &[listener]);
        let _ = nix::unistd::close(listener);
        return Ok(());
    }

    // Either no listener is needed, or creating it failed. The kernel allows only one listener per
    // process, and an inherited filter may already have it. Without a listener, the system calls
    // that the filter forwards to the shim fail.
    let no_flags = 0;
    if load(no_flags) == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Replaces this process with the command. Returns only on failure.
pub fn execute(path: &Path, args: &[String]) -> Failure {
    reset_signals();

    let executable = CString::new(path.as_os_str().as_encoded_bytes()).unwrap_or_default();
    let args: Vec<CString> =
        args.iter().map(|arg| CString::new(arg.as_bytes()).unwrap_or_default()).collect();
    let Err(error) = nix::unistd::execv(&executable, &args);

    let message =
        format!("exec {}: {}", excerpt(path.as_os_str().as_encoded_bytes()), error.desc());
    if error != nix::errno::Errno::ENOENT {
        return Failure { message, code: EXIT_NOT_EXECUTABLE };
    }

    let detail = interpreter::explain_missing(path).map(|detail| format!(": {detail}"));
    Failure { message: message + &detail.unwrap_or_default(), code: NOT_FOUND }
}

/// Restores the default disposition of all signals and unblocks them. An ignored signal stays
/// ignored across `exec`: the Rust runtime ignores SIGPIPE, and a shell that starts the daemon in
/// the background ignores SIGINT and SIGQUIT.
pub fn reset_signals() {
    // The kernel's `struct sigaction` with `SIG_DFL`, no flags and an empty mask. The C library's
    // wrapper would skip the signals that it reserves.
    let default = [0_u64; 4];
    let previous = std::ptr::null_mut::<u64>();
    let mask_size = size_of::<u64>();
    for signal in 1..=libc::SIGRTMAX() {
        // SAFETY: `default` is at least as large as the structure, and the default disposition runs
        // no handler.
        unsafe {
            libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), previous, mask_size)
        };
    }

    let _ = nix::sys::signal::sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_omits_arguments_in_program_name() {
        assert_eq!(program_name("mysql -phunter2"), "mysql ...");
        assert_eq!(program_name("--password=hunter2"), "--password=...");
        assert_eq!(program_name("/bin/app"), "/bin/app");
    }
}
