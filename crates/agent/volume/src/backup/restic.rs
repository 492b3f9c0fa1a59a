//! Runs restic as a child of the confined process.
//!
//! The exit codes and the JSON output are documented in
//! <https://restic.readthedocs.io/en/v0.18.1/075_scripting.html>.

mod output;
mod program;
mod retries;

use std::io::{self, BufRead, BufReader, PipeReader, Read};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::time::Instant;

use swarm_confine::{Confinement, Program};

pub(super) use self::output::{FileError, Line, Message};
use self::retries::Retries;
pub(super) use self::retries::RetryTimeout;
use super::error::{Result, other};
use crate::job::{ErrorKind, JobError, Repository, Storage};

/// Path of restic after confinement.
const CONFINED_PATH: &str = "/restic";
/// Go trusts the files in this directory. `--cacert` would replace the node's certificates.
const CA_PATH: &str = "/etc/ssl/certs/backup-target.pem";
/// Maximum number of CPUs that restic uses. Its memory grows with them.
const MAX_CPUS: usize = 4;
/// Maximum length of a line of output, in bytes. The list of all snapshots is one line.
const MAX_LINE_LEN: u64 = 64 << 20;

const COMMON_ARGS: [&str; 5] = [
    "--json",
    "--cache-dir=/tmp/cache",
    "--retry-lock=20s",
    // A service may be stopped until a request has failed. `Retries` limits the attempts.
    "--stuck-request-timeout=20s",
    "--option=s3.retries=1",
];

const EXIT_UNREADABLE_FILES: i32 = 3;
const EXIT_NO_REPOSITORY: i32 = 10;
const EXIT_LOCKED: i32 = 11;
const EXIT_WRONG_PASSWORD: i32 = 12;

/// Returns the path of restic on this node. The error names the package to install.
pub fn find_program() -> Result<PathBuf> {
    let helper = std::env::current_exe().map_err(other)?;
    program::find(&helper).map_err(other)
}

/// Adds restic to the confinement of a job, with the certificate of the job's repository.
pub fn add_to(confinement: &mut Confinement, repository: &Repository) -> Result<()> {
    let host_path = find_program()?;
    let hostname = lock_hostname(&repository.owner);
    confinement.program = Some(Program { host_path, path: CONFINED_PATH, hostname });
    if let Storage::S3(bucket) = &repository.storage {
        confinement.allow_network = true;
        confinement.files.push((CA_PATH.into(), bucket.ca_pem.clone().into_bytes()));
    }
    Ok(())
}

/// Returns the hostname in the locks of all nodes of the cluster `owner`, such as
/// `swarmd-3fa94c02d1e87b65`.
///
/// `restic unlock` removes a lock with its own hostname unless it can signal the lock's process,
/// which the confinement prevents. A job thereby removes the lock of any earlier job of its
/// cluster, even if that job's node is lost. That is correct because only the node with the volume
/// writes to its repository, one job at a time. The locks of other clusters and of an admin's
/// restic stay until they are 30 minutes old. See `Stale` in
/// <https://github.com/restic/restic/blob/v0.18.1/internal/restic/lock.go>.
fn lock_hostname(owner: &str) -> String {
    let hash = blake3::hash(owner.as_bytes()).to_hex();
    format!("swarmd-{}", &hash[..16])
}

/// Runs restic for a command whose output does not matter.
pub(super) fn run(repository: &Repository, args: &[&str]) -> Result<()> {
    Restic::start(repository, args)?.finish()
}

/// A running restic. Dropping it kills the process.
pub(super) struct Restic {
    child: Child,
    /// Standard output and standard error.
    output: BufReader<PipeReader>,
    retries: Retries,
    /// The message with which restic has exited.
    exit_message: Option<String>,
    /// The first line that is not JSON. If restic crashes, this line has the reason.
    first_text: Option<String>,
}

impl Restic {
    pub fn start(repository: &Repository, args: &[&str]) -> Result<Self> {
        let spawn = || {
            let (reader, writer) = io::pipe()?;
            let mut command = command(repository);
            command.args(args).stdout(writer.try_clone()?).stderr(writer);
            io::Result::Ok((command.spawn()?, reader))
        };
        let (child, reader) =
            spawn().map_err(|error| other(format_args!("failed to start restic: {error}")))?;

        Ok(Self {
            child,
            output: BufReader::new(reader),
            retries: Retries::new(RetryTimeout::Short),
            exit_message: None,
            first_text: None,
        })
    }

    /// Like [`Self::start`], with a choice of the time for which a bucket may be unavailable.
    pub fn start_with(
        repository: &Repository,
        args: &[&str],
        retry_timeout: RetryTimeout,
    ) -> Result<Self> {
        let mut restic = Self::start(repository, args)?;
        // The errors of a directory, such as a full disk, do not go away by themselves.
        if matches!(repository.storage, Storage::S3(_)) {
            restic.retries = Retries::new(retry_timeout);
        }
        Ok(restic)
    }

    /// Returns the next line of output, or `None` at the end. Fails if the target stays unreachable.
    pub fn next_line(&mut self) -> Result<Option<Line>> {
        loop {
            let mut bytes = Vec::new();
            let mut limited = self.output.by_ref().take(MAX_LINE_LEN);
            if limited.read_until(b'\n', &mut bytes).map_err(other)? == 0 {
                return Ok(None);
            }

            match Line::parse(&bytes) {
                Line::Message(Message::ExitError { message }) => self.exit_message = Some(message),
                Line::Text(text) => {
                    if !text.is_empty() && !self.retries.observe(&text, Instant::now())? {
                        self.first_text.get_or_insert_with(|| text.clone());
                        return Ok(Some(Line::Text(text)));
                    }
                }
                line => return Ok(Some(line)),
            }
        }
    }

    /// Skips the remaining output and waits for the exit. Unreadable files are no failure here,
    /// because the caller has received an error for each of them.
    pub fn finish(mut self) -> Result<()> {
        while self.next_line()?.is_some() {}

        let status = self.child.wait().map_err(other)?;
        match status.code() {
            Some(0 | EXIT_UNREADABLE_FILES) => Ok(()),
            Some(EXIT_NO_REPOSITORY) => {
                Err(JobError::new(ErrorKind::NotFound, "the backup repository does not exist"))
            }
            Some(EXIT_LOCKED) => Err(self.locked()),
            Some(EXIT_WRONG_PASSWORD) => {
                let message = "wrong password for the backup repository";
                Err(JobError::new(ErrorKind::WrongPassword, message))
            }
            _ => Err(self.failure(status)),
        }
    }

    fn locked(&self) -> JobError {
        let holder = output::headline(self.exit_message.as_deref().unwrap_or_default());
        let message = format!(
            "another cluster or restic command is using the backup repository ({holder}); if that \
             has ended, its lock expires within 30 minutes"
        );
        JobError::new(ErrorKind::Locked, message)
    }

    fn failure(&self, status: ExitStatus) -> JobError {
        match &self.exit_message {
            Some(message) => other(format_args!("restic failed: {}", output::headline(message))),
            None => {
                let reason = output::headline(self.first_text.as_deref().unwrap_or("no output"));
                other(format_args!("restic exited unexpectedly ({status}): {reason}"))
            }
        }
    }
}

impl Drop for Restic {
    fn drop(&mut self) {
        // Both fail only if the process has already been waited for.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a command with the location and the secrets of `repository` in its environment.
fn command(repository: &Repository) -> Command {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_CPUS);

    let mut command = Command::new(CONFINED_PATH);
    command.args(COMMON_ARGS);
    command.env("GOMAXPROCS", cpus.to_string());
    command.env("TZ", "UTC");
    command.env("RESTIC_PROGRESS_FPS", "4");
    command.env("RESTIC_PASSWORD", &repository.password);

    match &repository.storage {
        Storage::Directory { target, path } => {
            command.env("RESTIC_REPOSITORY", target.join(path));
        }
        Storage::S3(bucket) => {
            let url = format!("s3:{}/{}/{}", bucket.endpoint, bucket.name, bucket.prefix);
            command.env("RESTIC_REPOSITORY", url);
            command.env("AWS_DEFAULT_REGION", &bucket.region);
            command.env("AWS_ACCESS_KEY_ID", &bucket.access_key_id);
            command.env("AWS_SECRET_ACCESS_KEY", &bucket.secret_access_key);
            apply_all_proxy(&mut command);
        }
    }
    command
}

/// Makes `ALL_PROXY` the default proxy, as in the daemon. Go does not read that variable.
fn apply_all_proxy(command: &mut Command) {
    let lookup = |name: &str| std::env::var_os(name).or(std::env::var_os(name.to_lowercase()));

    for name in ["HTTP_PROXY", "HTTPS_PROXY"] {
        if let Some(proxy) = lookup(name).or(lookup("ALL_PROXY")) {
            command.env(name, proxy);
        }
    }
}
