//! The `swarmd-volume` process: reads a job, confines itself to the job's directories, and runs it.

use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::ExitCode;

use swarm_confine::{self as confine, Confinement, Directory};

use crate::backup::{self, DATA_DIR};
use crate::control::Control;
use crate::copy;
use crate::job::{ErrorKind, Event, Expected, Job, JobError, Snapshot, Storage};

/// Paths after confinement, in addition to [`DATA_DIR`].
const DESTINATION_DIR: &str = "/destination";
const REPOSITORY_DIR: &str = "/repository";

/// Entry point of the process.
pub fn main() -> ExitCode {
    if let Err(error) = confine::close_inherited_descriptors() {
        let _ = writeln!(io::stderr(), "failed to close inherited file descriptors: {error}");
        return ExitCode::FAILURE;
    }

    let Ok((job, commands)) = read_job() else {
        let _ = writeln!(io::stderr(), "swarmd-volume is started by swarmd and has no options");
        return ExitCode::from(2);
    };

    let control = Control::new(|event| {
        let line = serde_json::to_string(event).unwrap_or_default() + "\n";
        // If the daemon has exited, `follow_commands` ends the process.
        let _ = io::stderr().write_all(line.as_bytes());
    });

    let (event, code) = match confine_and_run(job, commands, &control) {
        Ok(snapshots) => (Event::Finished(snapshots), ExitCode::SUCCESS),
        Err(error) => (Event::Failed(error), ExitCode::FAILURE),
    };
    control.emit(&event);
    code
}

fn read_job() -> io::Result<(Job, BufReader<UnixStream>)> {
    let socket = UnixStream::from(io::stderr().as_fd().try_clone_to_owned()?);
    let mut reader = BufReader::new(socket);
    let mut line = String::new();
    reader.read_line(&mut line)?;
    Ok((serde_json::from_str(&line)?, reader))
}

fn confine_and_run(
    mut job: Job,
    commands: BufReader<UnixStream>,
    control: &Control,
) -> Result<Vec<Snapshot>, JobError> {
    if !locate_repository(&mut job)? {
        // The check of a new target ends here, and must not pass on a node that cannot back up.
        backup::restic::find_program()?;
        return Ok(Vec::new());
    }

    let directories = relocate(&mut job);
    let mut confinement = Confinement { directories, ..Confinement::default() };
    if let Some(repository) = job.repository_mut() {
        backup::restic::add_to(&mut confinement, repository)?;
    }
    confinement.enter().map_err(|error| {
        JobError::new(ErrorKind::Other, format!("failed to confine the process: {error}"))
    })?;

    let follower = control.clone();
    std::thread::spawn(move || follow_commands(commands, &follower));

    let _lock = lock_destination(&job).map_err(|error| {
        JobError::new(ErrorKind::Other, format!("failed to lock the destination: {error}"))
    })?;
    run(job, control)
}

/// Waits until no other process writes to the destination. The process of a killed daemon may not
/// have exited yet.
fn lock_destination(job: &Job) -> io::Result<Option<std::fs::File>> {
    let (Job::Receive { destination, .. } | Job::Restore { destination, .. }) = job else {
        return Ok(None);
    };
    let dir = std::fs::File::open(destination)?;
    dir.lock()?;
    Ok(Some(dir))
}

/// Applies the daemon's commands, and ends the process when the daemon closes the socket.
fn follow_commands(commands: BufReader<UnixStream>, control: &Control) {
    for line in commands.lines().map_while(Result::ok) {
        if let Ok(command) = serde_json::from_str(&line) {
            control.apply(command);
        }
    }
    std::process::exit(1);
}

/// Checks the directory of a repository, and creates it for [`Job::Prepare`]. Returns `false` if
/// there is nothing to list.
fn locate_repository(job: &mut Job) -> Result<bool, JobError> {
    let creates = matches!(job, Job::Prepare { .. });
    let lists = matches!(job, Job::List { .. });
    let Some(repository) = job.repository_mut() else { return Ok(true) };
    let expected = repository.expected;
    let requires_share = creates && !repository.is_local;
    let Storage::Directory { target, path } = &mut repository.storage else { return Ok(true) };
    let dir = target.join(&*path);

    let unreachable = |error: io::Error| {
        JobError::new(ErrorKind::Unreachable, format!("directory {}: {error}", target.display()))
    };
    // The target is never created, because it is usually on a filesystem that must be mounted
    // first.
    let is_empty = target.read_dir().map_err(unreachable)?.next().is_none();
    if requires_share {
        backup::share::require(target)?;
    }

    let is_lost = |exists: bool| match expected {
        Expected::Nothing => false,
        Expected::NonEmptyTarget => is_empty,
        Expected::Repository => !exists,
    };

    let exists = match confine::open_beneath(target, path, creates && !is_lost(false)) {
        Ok(_) => true,
        Err(error) if error.kind() == io::ErrorKind::NotFound => false,
        Err(error) => return Err(unreachable(error)),
    };

    if is_lost(exists) {
        let message = format!(
            "the earlier backups in {} are missing: check that its filesystem is mounted on this \
             node",
            target.display()
        );
        return Err(JobError::new(ErrorKind::NotFound, message));
    }
    if !exists && !lists {
        return Err(JobError::new(ErrorKind::NotFound, format!("no backups in {}", dir.display())));
    }
    Ok(exists)
}

/// Replaces the job's paths with their locations after confinement, and returns the directories to
/// mount.
fn relocate(job: &mut Job) -> Vec<Directory> {
    let mut directories = Vec::new();

    if let Job::Send { source, .. }
    | Job::Capture { source, .. }
    | Job::Checksum { source }
    | Job::Reflink { source, .. }
    | Job::Backup { source, .. } = job
    {
        directories.push(relocate_path(source, DATA_DIR, false));
    }
    if let Job::Receive { destination, .. } | Job::Reflink { destination, .. } = job {
        directories.push(relocate_path(destination, DESTINATION_DIR, true));
    }
    if let Job::Restore { destination, .. } = job {
        directories.push(relocate_path(destination, DATA_DIR, true));
    }

    let is_read_only = matches!(job, Job::List { .. } | Job::Restore { .. });
    if let Some(repository) = job.repository_mut()
        && let Storage::Directory { target, path } = &mut repository.storage
    {
        let directory = relocate_path(target, REPOSITORY_DIR, !is_read_only);
        directories.push(Directory { subdirectory: std::mem::take(path), ..directory });
    }

    directories
}

/// Replaces `job_path` with `mount_point`, and returns the mount that makes the new path valid.
fn relocate_path(job_path: &mut PathBuf, mount_point: &'static str, writable: bool) -> Directory {
    let host_path = std::mem::replace(job_path, mount_point.into());
    Directory { host_path, subdirectory: PathBuf::new(), path: mount_point, writable }
}

fn run(job: Job, control: &Control) -> Result<Vec<Snapshot>, JobError> {
    match job {
        Job::Send { source, bandwidth_limit } => {
            copy::send(&source, bandwidth_limit, control).map(|()| Vec::new())
        }
        Job::Capture { source, moment } => {
            copy::capture(&source, moment, control).map(|()| Vec::new())
        }
        Job::Checksum { source } => {
            Ok(vec![Snapshot { id: copy::checksum(&source)?, ..Snapshot::default() }])
        }
        Job::Receive { destination, min_free_bytes } => {
            copy::receive(&destination, min_free_bytes, control).map(|()| Vec::new())
        }
        Job::Reflink { source, destination, moment } => {
            copy::reflink(&source, &destination, moment, control).map(|()| Vec::new())
        }

        Job::Prepare { repository } => backup::prepare(&repository).map(|()| Vec::new()),
        Job::Backup {
            repository,
            source: _,
            hostname,
            consistency,
            rounds,
            accept_shrink,
            exclude,
        } => {
            let options =
                backup::CreateOptions { hostname, consistency, rounds, accept_shrink, exclude };
            Ok(vec![backup::create(&repository, &options, control)?])
        }
        Job::Forget { repository, retention, protected, now } => {
            backup::forget(&repository, retention, &protected, now).map(|()| Vec::new())
        }
        Job::List { repository } => backup::list(&repository),
        Job::Restore { repository, snapshot, destination: _, min_free_bytes } => {
            Ok(vec![backup::restore(&repository, snapshot.as_deref(), min_free_bytes, control)?])
        }
    }
}
