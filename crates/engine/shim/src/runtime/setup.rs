//! Container creation. Runs in a child of the shim, in the shim's mount namespace: mounts the
//! image, reads secrets, resolves the user, populates empty volumes and forks the container's
//! [first process](first_process). When this child exits, the first process is reparented to the
//! shim.

pub mod config;
mod copy_up;
mod first_process;
pub mod launch;
pub mod mounts;
pub mod namespaces;
mod oci_hook;
pub mod rootfs;
pub(super) mod secrets;
pub(super) mod sysctl;

use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::mount::MsFlags;
use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use nix::unistd::{Gid, Uid};
use pathrs::Root;

use self::config::OciConfig;
use self::copy_up::CopyError;
use self::first_process::FirstProcess;
use self::mounts::Sources;
use super::oci::{BUNDLE_DIR, Driver, bundle};
use super::pipe::read_available;
use super::process::{Confinement, environment, set_oom_score};
use super::stdio::ChildStdio;
use super::user_namespace::{UserNamespace, check_user, userns_failure};
use super::{failure, read_plan, seccomp, user};
use crate::cgroup::running::Cgroup;
use crate::error::Context;
use crate::open_tree::{self, HostRoot, SharedMounts};
use crate::plan::{Plan, PlanMount, SetupReport};
use crate::spec::NetworkMode;
use crate::wire::Failure;

/// File in the run directory that contains the container's cgroup path. The shim reads it instead
/// of the plan.
pub const CGROUP_FILE: &str = "cgroup";

/// The pipes between the shim and the first process.
pub struct ControlPipes {
    /// The first process reports failures on this pipe. It is closed without data on a successful
    /// exec.
    pub status_read: OwnedFd,
    pub status_write: OwnedFd,
    /// The shim writes a byte to this pipe to start the container.
    pub start_read: OwnedFd,
}

/// Creates the container described by the plan in `dir` and registers its seccomp listener with
/// `notifier`. The mounts are not visible on the host.
pub fn create_container(
    dir: &Path,
    run_dir: &Path,
    stdio: ChildStdio,
    pipes: ControlPipes,
    notifier: &OwnedFd,
    host: (&SharedMounts, HostRoot),
    runtime: Option<&Driver>,
) -> SetupReport {
    let status_read = pipes.status_read.try_clone();
    match try_create(dir, run_dir, stdio, pipes, notifier, host, runtime) {
        Ok(pid) => SetupReport::Created { pid },
        Err(err) => {
            // If the first process failed, this process only saw it exit, so prefer its report.
            let reported = status_read.ok().and_then(reported_failure);
            let Failure { message, code } = reported.unwrap_or(err);

            let cgroup = fs::read_to_string(CGROUP_FILE).unwrap_or_default();
            let _ = crate::cgroup::remove(&cgroup);
            SetupReport::Failed { message, code }
        }
    }
}

/// Returns the failure reported by the first process, if any.
fn reported_failure(status: OwnedFd) -> Option<Failure> {
    serde_json::from_str(&read_available(status)).ok()
}

fn try_create(
    dir: &Path,
    run_dir: &Path,
    stdio: ChildStdio,
    pipes: ControlPipes,
    notifier: &OwnedFd,
    (shared, host): (&SharedMounts, HostRoot),
    runtime: Option<&Driver>,
) -> Result<i32, Failure> {
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None)
        .context("failed to unblock signals")?;

    let mut plan: Plan = read_plan(dir)?;
    fs::write(CGROUP_FILE, &plan.cgroup).context("failed to write cgroup file")?;
    if let Some(runtime) = &plan.runtime {
        runtime.check(&plan).map_err(failure)?;
    }
    let filter = seccomp::compiled_filter(&plan, &plan.capabilities)?;

    let userns = UserNamespace::open(&plan)?;
    let root_path = rootfs::mount(&plan, run_dir, userns.as_ref()).map_err(|reason| {
        if userns.is_some() { userns_failure(reason) } else { failure(reason) }
    })?;
    let root = Root::open(&root_path).context("failed to open root filesystem")?;
    let user =
        user::resolve(&user::ContainerRoot(&root), &plan.user, &plan.groups).map_err(failure)?;

    // The cgroup must be owned by the host's root user, so that a container in a user namespace
    // cannot change its limits.
    let cgroup = Cgroup::create(&plan).context("failed to apply cgroup limits")?;

    // The engine creates the network while this process mounts the image and creates the cgroup. It
    // closes stdin only when the network is ready, so reading the secrets also waits for that.
    let secret_env = secrets::read_env(std::io::stdin().lock()).map_err(failure)?;
    let secrets =
        secrets::mount(&plan, run_dir, &secret_env, std::io::stdin().lock()).map_err(failure)?;
    // The plan now refers to this descriptor, so it must stay open until the fork.
    let _network = open_network_namespace(&mut plan, host);

    if let Some(namespace) = &userns {
        // The engine has checked the IDs in the spec, so an unmapped one is the image's choice. It
        // must not lead to a fallback to the host's user namespace.
        check_user(&plan, &user).map_err(|error| failure(error.with_remedy()))?;
        namespace.set_fs_ids_to_root()?;
    }

    populate_volumes(&plan, &root, userns.as_ref())?;
    chown_streams(&plan, &stdio, &user)?;

    sysctl::check_sysctls(&plan.sysctls).map_err(failure)?;
    sysctl::check_isolation(&plan).map_err(failure)?;
    namespaces::check_domain_name(&plan).map_err(failure)?;
    set_oom_score(plan.oom_score_adj)?;

    let sources = Sources { secrets, userns: userns.as_ref(), shared };
    if let Some(runtime) = runtime {
        let env = environment(&plan, &secret_env.0, &user, plan.terminal.is_some());
        write_bundle(&mut plan, &user, &env, run_dir, &root_path, sources)?;
        return Ok(runtime.create(&plan, run_dir, stdio)?.as_raw());
    }

    let config = OciConfig::new(&plan, &user, run_dir, &root_path)?;
    let first = FirstProcess {
        plan: &plan,
        config: &config,
        root: &root_path,
        user: &user,
        secret_env: &secret_env.0,
        confinement: Confinement {
            capabilities: plan.capabilities.clone(),
            filter,
            no_new_privileges: plan.no_new_privileges,
            notifier_socket: seccomp::needs_notifier(&plan).then(|| notifier.as_raw_fd()),
        },
        userns_entry: userns.as_ref().map(|namespace| namespace.prepare_entry(&plan, &user)),
        status_pipe: pipes.status_write.as_raw_fd(),
        start_pipe: pipes.start_read.into(),
    };
    fork_first_process(&first, &cgroup, stdio, sources)
}

/// Writes the bundle for an external runtime, and mounts the sources that it refers to.
fn write_bundle(
    plan: &mut Plan,
    user: &user::User,
    env: &[String],
    run_dir: &Path,
    root: &Path,
    sources: Sources<'_>,
) -> Result<(), Failure> {
    // The runtime is another process, so `/proc/self` would not lead it to the descriptor.
    if let NetworkMode::Namespace(path) = &mut plan.network
        && let Ok(descriptor) = path.strip_prefix("/proc/self")
    {
        *path = Path::new("/proc").join(std::process::id().to_string()).join(descriptor);
    }

    let dir = run_dir.join(BUNDLE_DIR);
    secrets::mount_tmpfs(&dir)?;
    // A recursive bind mount of the host's `/run` must not let the container change its bundle.
    fs::File::open(&dir)
        .and_then(|bundle| open_tree::set_flags(&bundle, MsFlags::MS_UNBINDABLE))
        .context("failed to set bundle mount propagation")?;
    let staged = mounts::stage_all(plan, &dir, sources)?;

    let config = bundle::config(plan, user, env, root, &staged)?;
    fs::write(dir.join("config.json"), config.to_string())
        .context("failed to write OCI configuration")?;
    Ok(())
}

/// Opens the network namespace file through the host root, because it may have been mounted after
/// this process unshared its mounts. Other namespace files are in `/proc` and remain accessible.
fn open_network_namespace(plan: &mut Plan, host: HostRoot) -> Option<OwnedFd> {
    let NetworkMode::Namespace(path) = &mut plan.network else { return None };
    let file = host.open_file(path).ok()?;
    *path = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
    Some(file)
}

/// Changes the owner of the standard streams to the container's user, so that the command may
/// itself call chown(2) on them.
fn chown_streams(plan: &Plan, stdio: &ChildStdio, user: &user::User) -> Result<(), Failure> {
    let (uid, gid) = plan.to_host_owner(user.uid, user.gid);
    // If stdin is not kept open, its descriptor still refers to a host file, whose owner must not
    // be changed.
    let [_stdin, outputs @ ..] = stdio;
    let streams = if plan.stdin { stdio.as_slice() } else { outputs.as_slice() };
    for end in streams {
        nix::unistd::fchown(end, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))
            .context("failed to change owner of standard stream")?;
    }
    Ok(())
}

/// Forks the first process and waits until it can be started. Returns its PID.
fn fork_first_process(
    first: &FirstProcess<'_>,
    cgroup: &Cgroup,
    stdio: ChildStdio,
    sources: Sources<'_>,
) -> Result<i32, Failure> {
    let child = launch::spawn(first.plan, cgroup, |parent| first.run(stdio, sources, &parent))?;

    // The child pauses after creating its mounts, so that the runtime hooks can run.
    if !first.plan.hooks.is_empty() {
        child.channel.wait()?;
        first.config.run_runtime_hooks(child.pid)?;
        child.channel.notify()?;
    }

    // The child notifies once more when it is ready to be started.
    child.channel.wait()?;
    Ok(child.pid.as_raw())
}

/// Populates empty volumes with the image's content.
pub(super) fn populate_volumes(
    plan: &Plan,
    root: &Root,
    userns: Option<&UserNamespace>,
) -> Result<(), Failure> {
    for mount in &plan.mounts {
        let PlanMount::Bind { source, target, copy_up: true, options, .. } = mount else {
            continue;
        };
        let populate = |volume: &Path| populate_subpath(root, target, volume, &options.subpath);
        let result = match userns {
            Some(namespace) => namespace.with_idmapped_volume(source, populate),
            None => populate(source),
        };

        if let Err(CopyError { source, file }) = result {
            let mount_point = mounts::resolve_path(root, target).unwrap_or_else(|_| target.clone());
            // `file` may be empty. Collecting the components drops the resulting trailing slash.
            let path: PathBuf = mount_point.join(file).components().collect();
            let path = path.display();
            return Err(failure(format!(
                "failed to copy {path} from the image into a volume: {source}"
            )));
        }
    }
    Ok(())
}

/// Populates the mounted part of a volume. An invalid subpath is reported when it is mounted.
fn populate_subpath(
    root: &Root,
    target: &Path,
    volume: &Path,
    subpath: &Path,
) -> Result<(), CopyError> {
    if subpath.as_os_str().is_empty() {
        return copy_up::populate(root, target, volume);
    }

    let Ok(file) = mounts::subpath::open(volume, subpath) else { return Ok(()) };
    let path = crate::inode::descriptor_path(&file);
    if path.is_dir() { copy_up::populate(root, target, &path) } else { Ok(()) }
}
