//! Runs a file action in a stopped container.
//!
//! A child process runs in a temporary copy of the container's environment: private namespaces, the
//! container's mounts, and a cgroup with its device rules. It is then confined by [`files`] like
//! the helper in a running container.

use std::fs;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::Path;

use nix::mount::MsFlags;
use nix::sched::CloneFlags;
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitStatus, waitpid};
use pathrs::Root;
use rustix::fs::{Mode, OFlags, fstat, open, stat};

use super::process::Confinement;
use super::setup::launch::{self, Channel};
use super::setup::mounts::{self, Sources};
use super::setup::{namespaces, populate_volumes, rootfs};
use super::{failure, files, read_plan, seccomp};
use crate::cgroup;
use crate::cgroup::running::Cgroup;
use crate::error::Context;
use crate::open_tree::{SharedMounts, set_read_only};
use crate::plan::{Plan, PlanMount, SeccompFilter};
use crate::restricted_paths::RestrictedPaths;
use crate::spec::{NetworkMode, Resources, Sharing};
use crate::wire::{Failure, FileAction};

/// Performs `action`, a [`FileAction`] as JSON, and returns the exit code. Errors are written to
/// standard error.
pub fn run(dir: &Path, run_dir: &Path, action: &str) -> i32 {
    exit_code(try_run(dir, run_dir, action))
}

/// Like [`run`], for a running container whose root filesystem is mounted at `root`. The helper
/// runs in the container's cgroup.
pub fn run_on_mounted_root(dir: &Path, root: &Path, action: &FileAction) -> i32 {
    exit_code(try_run_on_mounted_root(dir, root, action))
}

fn try_run_on_mounted_root(dir: &Path, root: &Path, action: &FileAction) -> Result<i32, Failure> {
    let cgroup = read_plan::<Plan>(dir)?.cgroup;
    let plan = Plan { cgroup, ..helper_plan(dir)? };
    spawn_and_wait(&plan, &Cgroup::locate(&plan.cgroup), root, action)
}

fn try_run(dir: &Path, run_dir: &Path, action: &str) -> Result<i32, Failure> {
    let action = serde_json::from_str(action).context("failed to parse request")?;
    let plan = helper_plan(dir)?;
    supervise(&plan, run_dir, &action)
}

fn exit_code(result: Result<i32, Failure>) -> i32 {
    result.unwrap_or_else(|failure| {
        let _ = writeln!(std::io::stderr(), "{}", failure.message);
        1
    })
}

/// Loads the container's plan and clears the settings that only apply to a running container.
fn helper_plan(dir: &Path) -> Result<Plan, Failure> {
    let plan: Plan = read_plan(dir)?;
    if plan.id_map.is_some() {
        return Err(failure(
            "container uses a user namespace; its files are only accessible while it is running",
        ));
    }

    Ok(Plan {
        cgroup: cgroup::file_helper_cgroup(&plan.cgroup),
        network: NetworkMode::None,
        pid: Sharing::Private,
        ipc: Sharing::Private,
        shm: Default::default(),
        writable_cgroups: false,
        cgroup_namespace: Sharing::Private,
        resources: Resources::default(),
        system_paths: false,
        restricted_paths: RestrictedPaths::default(),
        terminal: None,
        // A custom profile targets the container's command and may deny system calls that the
        // helper requires.
        seccomp: if plan.seccomp == SeccompFilter::None {
            SeccompFilter::None
        } else {
            SeccompFilter::Default
        },
        ..plan
    })
}

/// Mounts the root filesystem, runs the action in a child process and returns the child's exit
/// code.
fn supervise(plan: &Plan, run_dir: &Path, action: &FileAction) -> Result<i32, Failure> {
    fs::create_dir_all(run_dir)
        .with_context(|| format!("failed to create {}", run_dir.display()))?;

    // A helper that was killed leaves its cgroup behind.
    cgroup::remove(&plan.cgroup).context("failed to remove cgroup")?;
    cgroup::enter_scope(&plan.cgroup).map_err(failure)?;

    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    nix::sched::unshare(CloneFlags::CLONE_NEWNS)
        .and_then(|()| nix::mount::mount(None::<&str>, "/", None::<&str>, private, None::<&str>))
        .context("failed to unshare mount namespace")?;
    // `helper_plan` has rejected containers with a user namespace.
    let userns = None;
    let root_path = rootfs::mount(plan, run_dir, userns).map_err(failure)?;

    if !matches!(action, FileAction::Export) {
        // Populate empty volumes from the image first, as a container start would. Once the action
        // has written to a volume, it is no longer empty and would never be populated.
        let image = Root::open(&root_path).context("failed to open root filesystem")?;
        populate_volumes(plan, &image, userns)?;
    }

    let code = Cgroup::create(plan)
        .context("failed to apply cgroup limits")
        .map_err(Failure::from)
        .and_then(|cgroup| spawn_and_wait(plan, &cgroup, &root_path, action));
    // On failure, removal is retried by the next helper or when the container is deleted.
    let _ = cgroup::remove(&plan.cgroup);
    code
}

fn spawn_and_wait(
    plan: &Plan,
    cgroup: &Cgroup,
    root: &Path,
    action: &FileAction,
) -> Result<i32, Failure> {
    let child =
        launch::spawn(plan, cgroup, |parent| exit_code(run_helper(plan, root, action, &parent)))?;
    match waitpid(child.pid, None).context("failed to wait for file helper")? {
        WaitStatus::Exited(_, code) => Ok(code),
        other => Err(failure(format!("the file helper was terminated: {other:?}"))),
    }
}

/// Sets up the container's namespaces and mounts, then performs the action. Runs in the child
/// process.
fn run_helper(
    plan: &Plan,
    root: &Path,
    action: &FileAction,
    parent: &Channel,
) -> Result<i32, Failure> {
    // The engine cancels an action by killing the parent, so this process must exit with it. If the
    // parent died before the signal was set up, `notify` fails.
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL).context("prctl")?;
    parent.notify()?;

    // Only the filter matters here, because `files::confine` replaces the capabilities.
    let confinement = Confinement {
        filter: seccomp::compiled_filter(plan, &plan.capabilities)?,
        capabilities: Vec::new(),
        no_new_privileges: false,
        notifier_socket: None,
    };

    namespaces::enter(plan)?;
    let filesystem = mounts::Filesystem::new(plan, root)?;
    // Exports exclude volumes and must not contain new mount points for them.
    if !matches!(action, FileAction::Export) {
        let shared = SharedMounts::default();
        filesystem.mount_all(Sources { secrets: Vec::new(), userns: None, shared: &shared })?;
        // Clients copy into the working directory before the first start. An invalid directory is
        // reported when the container starts.
        let _ = filesystem.create_workdir();
    }
    filesystem.enter()?;

    launch::close_descriptors_except(&[parent.as_raw_fd()]);
    if let FileAction::Unpack { dir, .. } = action {
        protect_tmpfs_mounts(plan, dir)?;
    }
    Ok(files::confine(action, confinement)?.run())
}

/// Refuses writes to the helper's tmpfs mounts, which the container never sees. Fails if `dir` is on
/// one. They also become read-only, because an archive for another directory can extend into them.
fn protect_tmpfs_mounts(plan: &Plan, dir: &Path) -> Result<(), Failure> {
    // The extraction reports a missing directory.
    let destination = stat(dir).ok().map(|stat| stat.st_dev);

    for target in tmpfs_targets(plan) {
        let operation = || format!("failed to protect {}", target.display());
        let mount =
            open(target, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).with_context(operation)?;
        if destination == Some(fstat(&mount).with_context(operation)?.st_dev) {
            return Err(failure(format!(
                "cannot copy into the tmpfs mount {} of a container that is stopped or has another \
                 runtime: copy to a volume or another directory",
                target.display()
            )));
        }
        set_read_only(&mount).with_context(operation)?;
    }
    Ok(())
}

/// Returns the paths at which the helper has mounted a new tmpfs.
fn tmpfs_targets(plan: &Plan) -> Vec<&Path> {
    let shm = Path::new("/dev/shm");
    let mut targets = vec![shm];
    for mount in &plan.mounts {
        let (PlanMount::Tmpfs { target, .. } | PlanMount::Bind { target, .. }) = mount;
        if shm.starts_with(target) {
            targets.retain(|path| *path != shm);
        }
        if matches!(mount, PlanMount::Tmpfs { .. }) {
            targets.push(target.as_path());
        }
    }
    targets
}
