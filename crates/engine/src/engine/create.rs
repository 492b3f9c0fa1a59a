//! Container creation. The image and the spec are combined into a record and a plan, and a shim
//! sets up the container. The command does not run until the container is started.

use std::fs;
use std::future::ready;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use swarm_disk::Level;
use swarm_image::{Image, ImageConfig, ImageError};
use swarm_shim::exit::now_nanos;
use swarm_shim::oci_runtime::{OciRuntime, Unsupported};
use swarm_shim::overwrite::overwrite;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::spawn_blocking;

use super::events::{ContainerAction, emit};
use super::hosts_file::hosts_file;
use super::plugin_volumes::ContainerVolumes;
use super::{ContainerEntry, Engine};
use super::{docker_config, ipc, masked_paths, resolv_conf, resolve};
use crate::plan::{
    CANCEL_MARKER, Plan, PlanMount, SeccompFilter, SetupReport, StandardStreams, USERNS_ERROR_CODE,
    file,
};
use crate::profile;
use crate::spec::{ContainerSpec, Owner, Seccomp, SecretEnv, SecretFile, UnmappedId};
use crate::state::Record;
use crate::{Container, EngineError, Phase, cdi, cgroup};

/// File in the container directory that receives the shim's standard error during setup.
const SHIM_LOG: &str = "shim.log";

/// Root filesystem for a container.
#[derive(Debug, Clone, Default)]
pub struct Rootfs {
    /// Image ID reported by `inspect`.
    pub id: String,
    /// Layer directories, lowest first.
    pub layers: Vec<PathBuf>,
    pub config: ImageConfig,
}

/// A new record and its secrets, which must not be written to disk.
struct PendingContainer {
    record: Arc<Record>,
    secret_files: Vec<SecretFile>,
    secret_env: SecretEnv,
}

impl Engine {
    /// Creates a container from an image in the store.
    pub async fn create(&self, mut spec: ContainerSpec) -> Result<Container, EngineError> {
        let image = self.inner.images.get(&spec.image).await.map_err(|error| match error {
            ImageError::NotFound(name) => EngineError::ImageNotFound(name),
            other => EngineError::Image(other),
        })?;
        let warning = self.admit_image(&spec, &spec.image, &image).await?;

        // The lease protects the layers until the container is listed.
        let lease = self.inner.images.create_lease();
        lease.add(&image.layers);
        let mut layers = self.inner.images.layer_dirs(&image).await.map_err(EngineError::Image)?;
        layers.reverse();
        self.check_file_owners(&spec, &image).await?;
        super::image_labels::inherit(&mut spec.labels, &image.config.labels);

        let rootfs = Rootfs { id: image.id, layers, config: image.config };
        let mut container = self.create_with_rootfs(spec, rootfs).await?;
        container.warnings.extend(warning);
        Ok(container)
    }

    /// Fails if the container's user namespace does not map the owner of a file in the image.
    ///
    /// The error is not [`EngineError::UserNamespace`], after which a task may be retried in the
    /// host's namespace. Any image could otherwise shed its isolation by including such a file.
    async fn check_file_owners(
        &self,
        spec: &ContainerSpec,
        image: &Image,
    ) -> Result<(), EngineError> {
        let Some(map) = &spec.users else { return Ok(()) };
        let ids = self.inner.images.high_owner_ids(image).await.map_err(EngineError::Image)?;

        for id in ids {
            if let Err(error) = map.check("a file in the image", id, &[id]) {
                let container = spec.name.clone();
                return Err(EngineError::InvalidSpec { container, message: error.with_remedy() });
            }
        }
        Ok(())
    }

    /// Creates a container from a root filesystem that does not have to be in the image store.
    pub async fn create_with_rootfs(
        &self,
        mut spec: ContainerSpec,
        rootfs: Rootfs,
    ) -> Result<Container, EngineError> {
        swarm_disk::check_space(&self.inner.config.root, Level::Full)?;
        check_requested_ids(&spec).map_err(|error| EngineError::UserNamespace {
            container: spec.name.clone(),
            message: error.to_string(),
        })?;

        let mut id = spec.id_prefix.clone() + &hex::encode(rand::random::<[u8; 32]>());
        id.truncate(64);
        if spec.name.is_empty() {
            spec.name = id[..12].to_owned();
        }

        let name = spec.name.clone();
        self.reserve_name(&name, &id)?;
        let result = self.create_entry(&id, spec, rootfs).await;
        if result.is_err() {
            self.discard_incomplete(&id, &name).await;
        }
        result.map(|warnings| Container { id, name, warnings })
    }

    /// Reserves `name` for the container `id`. Fails if another container has it.
    pub(super) fn reserve_name(&self, name: &str, id: &str) -> Result<(), EngineError> {
        let mut table = self.table();
        if let Some(owner) = table.ids_by_name.get(name) {
            let id = owner.clone();
            return Err(EngineError::AlreadyExists { name: name.to_owned(), id });
        }
        table.ids_by_name.insert(name.to_owned(), id.to_owned());
        Ok(())
    }

    /// Writes the record and registers the container. A task container is also set up immediately.
    /// Returns warnings.
    async fn create_entry(
        &self,
        id: &str,
        mut spec: ContainerSpec,
        rootfs: Rootfs,
    ) -> Result<Vec<String>, EngineError> {
        let mut warnings = Vec::new();
        let lease = self.inner.images.create_lease();
        let images = self.find_mounted_images(&spec, &lease, &mut warnings).await?;
        let volumes = self.create_plugin_volumes(id, &mut spec, &rootfs.config).await?;
        let volumes = ContainerVolumes { images, ..volumes };

        let engine = self.clone();
        let id = id.to_owned();
        let pending =
            spawn_blocking(move || engine.prepare_record(&id, spec, rootfs, volumes)).await??;

        let _setting_up = self.inner.setting_up.insert(&pending.record.id);
        let record = pending.record.clone();
        // The record is the last file, because a directory without a record denotes an incomplete
        // container.
        let pid = match record.spec.owner {
            Owner::Task => Some(self.set_up_task(pending).await?),
            Owner::User | Owner::Plugin => {
                self.write_record(pending.record).await?;
                None
            }
        };

        let entry = Arc::new(ContainerEntry::new(Arc::unwrap_or_clone(record), Phase::Created));
        entry.live().pid = pid;

        self.register(entry.clone());
        emit(&self.inner.events, &entry, ContainerAction::Create);
        if pid.is_some() {
            self.spawn_exit_monitor(entry);
        }
        Ok(warnings)
    }

    /// Writes the record of a task container and sets the container up. Returns the PID of the main
    /// process.
    async fn set_up_task(&self, pending: PendingContainer) -> Result<i32, EngineError> {
        let PendingContainer { record, secret_files, secret_env } = pending;
        let write = self.write_record(record.clone());
        let spawn = self.spawn_shim(&record, secret_files, secret_env, ready(true));
        if record.plugin_volumes.is_empty() {
            // The record only has to be on disk before the command starts. After a crash, a
            // container without one is killed.
            let (spawned, written) = tokio::join!(spawn, write);
            return written.and(spawned);
        }

        // The record is the only reference to the mounts of plugin volumes.
        write.await?;
        let mounts = self.mount_plugin_volumes(&record).await?;
        let pid = spawn.await?;
        mounts.keep();
        Ok(pid)
    }

    /// Cleans up after a failed creation.
    pub(super) async fn discard_incomplete(&self, id: &str, name: &str) {
        self.table().ids_by_name.remove(name);
        self.leave_memory_group(id);
        self.inner.volumes.release(id).await;

        let dir = self.container_dir(id);
        let run_dir = self.run_dir(id);
        let engine = self.clone();
        let id = id.to_owned();
        let cleanup = spawn_blocking(move || {
            let cgroup = engine.orphan_cgroup(&id);
            engine.remove_pending_volumes(&dir);
            super::log_urls::remove(&dir);
            ipc::unmount_shm(&run_dir);
            for dir in [dir, run_dir] {
                let _ = swarm_disk::remove_tree(&dir);
            }
            cgroup::remove(&cgroup).map_err(EngineError::io("remove cgroup"))
        });

        if let Err(error) = cleanup.await.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(
                container = name, %error,
                "failed to remove cgroup after failed container creation"
            );
        }
    }

    /// Returns the cgroup of a container that has no record. The shim stores the path in the run
    /// directory.
    pub(super) fn orphan_cgroup(&self, id: &str) -> String {
        match fs::read_to_string(self.run_dir(id).join(swarm_shim::runtime::CGROUP_FILE)) {
            Ok(path) if path.ends_with(id) => path,
            _ => self.cgroups().default_cgroup(id),
        }
    }

    /// Applies a change of `--cgroup-driver` to a stopped container, unless its parent cgroup
    /// requires the previous driver.
    pub(super) fn apply_cgroup_driver(&self, record: &mut Record) {
        if cgroup::driver::Driver::of(&record.plan.cgroup) != self.cgroups().driver()
            && let Ok(path) = self.cgroup_for(&record.spec, &record.id)
        {
            record.plan.cgroup = path;
        }
    }

    /// Builds the record and the plan, and writes the files for the shim. Performs blocking I/O.
    fn prepare_record(
        &self,
        id: &str,
        mut spec: ContainerSpec,
        rootfs: Rootfs,
        mut volumes: ContainerVolumes,
    ) -> Result<PendingContainer, EngineError> {
        let name = spec.name.clone();
        let image = &rootfs.config;

        resolve::validate(&spec).map_err(EngineError::invalid_spec(&name))?;
        if spec.owner == Owner::Task {
            super::devices::check_sources(&spec).map_err(EngineError::invalid_spec(&name))?;
        }
        self.configure_log(&mut spec)?;
        let cdi_edits = self.cdi_edits(&spec)?;
        let stop_signal =
            resolve::stop_signal(&spec, image).map_err(EngineError::invalid_spec(&name))?;

        let runtime = self.select_runtime(&spec)?;

        self.claim_volumes(id, &spec)?;
        let mounts = self.resolve_mounts(id, &spec, image, &mut volumes)?;

        let plan = Plan { runtime, ..self.build_plan(id, &spec, &rootfs, mounts)? };
        if let Some(runtime) = &plan.runtime {
            runtime.check(&plan).map_err(EngineError::invalid_spec(&name))?;
        }

        let secret_files = std::mem::take(&mut spec.files);
        let secret_env = std::mem::take(&mut spec.secret_env);
        let metadata = spec.metadata.take();
        let mut record = Record {
            id: id.to_owned(),
            name: name.clone(),
            created_at: now_nanos(),
            image_id: rootfs.id,
            healthcheck: resolve::healthcheck(&spec, image),
            has_files: !secret_files.is_empty() || !secret_env.0.is_empty(),
            anonymous_volumes: volumes.anonymous,
            plugin_volumes: volumes.plugin_drivers,
            stop_signal,
            spec,
            plan,
            edits: cdi_edits,
            metadata,
            was_set_up: false,
        };

        self.resolve_log_attributes(&mut record)?;

        let run_dir = self.run_dir(id);
        fs::create_dir_all(&run_dir).map_err(EngineError::io("create run directory"))?;
        if record.spec.owner == Owner::Task {
            self.prepare_ipc(&mut record)?;
            ipc::mount_shm(&record, &run_dir).map_err(EngineError::io("mount shared memory"))?;
        }

        let dir = self.container_dir(id);
        swarm_disk::with_reserved_space(&dir, || write_files(&record, &dir))
            .map_err(EngineError::io(format!("create container {name}")))?;
        Ok(PendingContainer { record: Arc::new(record), secret_files, secret_env })
    }

    /// Returns the container's runtime, or `None` for the built-in one.
    fn select_runtime(&self, spec: &ContainerSpec) -> Result<Option<OciRuntime>, EngineError> {
        // Plugins and build steps need options that only the built-in runtime has.
        if spec.runtime.is_empty() && (spec.owner == Owner::Plugin || spec.image.is_empty()) {
            return Ok(None);
        }

        let found = self.runtime_config().find_runtime(&spec.runtime);
        let Some(runtime) = found.map_err(EngineError::invalid_spec(&spec.name))? else {
            return Ok(None);
        };
        let unsupported = |option| Unsupported::Option { runtime: runtime.name.clone(), option };

        // After this error, a task with `--userns auto` is created in the host's user namespace.
        if spec.users.is_some() {
            let message = unsupported("a private user namespace").to_string();
            return Err(EngineError::UserNamespace { container: spec.name.clone(), message });
        }

        let profile = spec.apparmor.as_deref();
        if runtime.is_gvisor() && profile.is_some_and(|name| name != crate::apparmor::UNCONFINED) {
            return Err(EngineError::invalid_spec(&spec.name)(unsupported("an AppArmor profile")));
        }
        Ok(Some(runtime.clone()))
    }

    /// Resolves the container's CDI devices against the current spec files. Performs blocking I/O.
    pub(super) fn cdi_edits(&self, spec: &ContainerSpec) -> Result<cdi::Edits, EngineError> {
        cdi::resolve(&self.runtime_config().cdi_spec_dirs, &spec.cdi).map_err(|reason| {
            EngineError::InvalidSpec {
                container: spec.name.clone(),
                message: format!("CDI device injection failed: {reason}"),
            }
        })
    }

    /// Builds the plan that the shim executes. Performs blocking I/O.
    fn build_plan(
        &self,
        id: &str,
        spec: &ContainerSpec,
        rootfs: &Rootfs,
        mounts: Vec<PlanMount>,
    ) -> Result<Plan, EngineError> {
        let name = &spec.name;
        let image = &rootfs.config;
        let hostname = spec.effective_hostname(id).to_owned();
        let capabilities = resolve::capabilities(spec, cgroup::supports_device_limits())
            .map_err(EngineError::invalid_spec(name))?;
        let cgroup = self.cgroup_for(spec, id).map_err(EngineError::invalid_spec(name))?;
        let args = resolve::args(spec, image).map_err(EngineError::invalid_spec(name))?;
        let workdir = resolve::workdir(spec, image).map_err(EngineError::invalid_spec(name))?;

        let runtime = self.runtime_config();
        let shm_size = spec.shm_size.or(runtime.default_shm_size);
        Ok(Plan {
            id: id.to_owned(),
            name: name.clone(),
            layers: rootfs.layers.clone(),
            dir: self.container_dir(id),
            writable_layer: spec.writable_layer.clone(),
            seccomp_dir: self.inner.config.root.join("filters"),
            cgroup,
            args,
            env: resolve::env(spec, image, &hostname),
            run_env: Vec::new(),
            workdir,
            user: spec.user.clone().unwrap_or_else(|| image.user.clone()),
            groups: spec.groups.clone(),
            hostname,
            domainname: spec.domainname.clone(),
            masked_paths: masked_paths::masked_paths(
                &mounts,
                &spec.hidden,
                &self.inner.config.root,
            ),
            mounts,
            network: spec.network.clone(),
            pid: spec.pid.clone(),
            ipc: spec.ipc.clone(),
            uts: spec.uts.clone(),
            cgroup_namespace: spec.cgroup.clone(),
            writable_cgroups: spec.writable_cgroups,
            shm: Default::default(),
            resources: spec.resources.clone(),
            devices: super::devices::from_spec(spec, &capabilities),
            capabilities,
            ulimits: crate::ulimit::container_limits(&spec.ulimits, &runtime.default_ulimits),
            sysctls: spec.sysctls.clone(),
            read_only: spec.read_only,
            init: spec.init,
            oom_score_adj: spec.oom_score_adj,
            no_new_privileges: spec.no_new_privileges,
            shm_size: shm_size.unwrap_or(profile::DEFAULT_SHM_SIZE),
            seccomp: match spec.seccomp {
                Seccomp::Default if spec.privileged => SeccompFilter::None,
                _ => self.seccomp_filter(&spec.seccomp)?,
            },
            apparmor: self.apparmor().profile_for(spec),
            id_map: spec.users.clone(),
            system_paths: spec.privileged,
            restricted_paths: spec.restricted_paths.clone(),
            annotations: spec.annotations.clone(),
            terminal: spec.tty.then_some(spec.console),
            stdin: spec.stdin,
            hooks: Vec::new(),
            runtime: None,
        })
    }

    /// Returns the seccomp filter. A custom profile is saved for the shim under its content digest.
    fn seccomp_filter(&self, seccomp: &Seccomp) -> Result<SeccompFilter, EngineError> {
        let text = match seccomp {
            Seccomp::Default => return Ok(SeccompFilter::Default),
            Seccomp::Unconfined => return Ok(SeccompFilter::None),
            Seccomp::Profile(text) => text,
        };

        let name = hex::encode(digest(&SHA256, text.as_bytes()));
        let dir = self.inner.config.root.join("filters");
        fs::create_dir_all(&dir)
            .and_then(|()| {
                swarm_disk::write_atomic(&dir.join(format!("{name}.json")), 0o600, text.as_bytes())
            })
            .map_err(EngineError::io("save seccomp profile"))?;
        Ok(SeccompFilter::Custom(name))
    }

    /// Starts the shim and waits until the container is set up. Returns the PID of the main
    /// process.
    ///
    /// The shim starts immediately, but waits for `resources_ready` before it uses external
    /// resources such as the network namespace. It aborts if `resources_ready` resolves to `false`.
    pub(super) async fn spawn_shim(
        &self,
        record: &Arc<Record>,
        files: Vec<SecretFile>,
        secret_env: SecretEnv,
        resources_ready: impl Future<Output = bool>,
    ) -> Result<i32, EngineError> {
        let context = format!("start shim for container {}", record.name);
        let io_error = |error| EngineError::io(context.clone())(error);
        let dir = self.container_dir(&record.id);
        let run_dir = self.run_dir(&record.id);

        self.join_memory_group(record);
        let memory_group = record.spec.memory_group.clone();

        let engine = self.clone();
        let cgroup_path = record.plan.cgroup.clone();
        let log_path = dir.join(SHIM_LOG);
        let prepared = spawn_blocking(move || {
            cgroup::prepare_ancestors(&cgroup_path)?;
            if let Some(member) = memory_group {
                engine.grow_memory_group(&member.name)?;
            }
            engine.shim_binary().map(|shim| (shim, fs::File::create(log_path)))
        });
        let (shim, stderr_log) = prepared.await??;
        let stderr_log = stderr_log.map_err(io_error)?;

        let log_limits = record.spec.log;
        let mut child = tokio::process::Command::new(shim.path())
            .arg0(&self.inner.config.shim_path)
            .arg(&dir)
            .arg(&run_dir)
            .arg(log_limits.max_size.to_string())
            .arg(log_limits.max_files.to_string())
            .arg(StandardStreams::from_plan(&record.plan).as_arg())
            .args(record.plan.shared_mount_sources())
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(stderr_log)
            .spawn()
            .map_err(io_error)?;

        if let Some(mut input) = child.stdin.take() {
            // This fails if the shim exited early, in which case its report contains the reason.
            let sent = super::secrets::send_secrets(&mut input, &secret_env, &files).await;
            let trailer = if resources_ready.await { &b""[..] } else { CANCEL_MARKER };
            if sent.is_ok() {
                let _ = input.write_all(trailer).await;
            }
        }

        let mut report = Vec::new();
        if let Some(mut output) = child.stdout.take() {
            output.read_to_end(&mut report).await.map_err(io_error)?;
        }
        // Dropping the handle does not kill the shim. The runtime reaps the process later.
        drop(child);

        parse_report(&report, record.name.clone(), &dir)
    }
}

/// Fails if the container's user namespace does not map an ID that the spec itself has. Names of
/// users and groups are left to the shim, because the image decides which IDs they have.
fn check_requested_ids(spec: &ContainerSpec) -> Result<(), UnmappedId> {
    let Some(map) = &spec.users else { return Ok(()) };

    let user = spec.user.as_deref().unwrap_or_default();
    let (name, group) = user.split_once(':').unwrap_or((user, ""));
    let groups = spec.groups.iter().map(String::as_str).chain([group]);
    let gids: Vec<u32> = groups.filter_map(|group| group.parse().ok()).collect();
    // Root is always mapped, and stands in for a name.
    let uid = name.parse().unwrap_or(0);
    map.check("the user", uid, &gids)?;

    for file in &spec.files {
        map.check("a secret or config", file.uid, &[file.gid])?;
    }
    Ok(())
}

/// Returns the PID of the main process from the report of the shim that sets up `dir`.
fn parse_report(report: &[u8], container: String, dir: &Path) -> Result<i32, EngineError> {
    let Ok(report) = serde_json::from_slice(report) else {
        let log = fs::read_to_string(dir.join(SHIM_LOG)).unwrap_or_default();
        let message = format!("shim exited without a report: {}", log.trim());
        return Err(EngineError::Shim { container, message });
    };

    match report {
        SetupReport::Created { pid } => Ok(pid),
        SetupReport::Failed { message, code } => Err(match code {
            0 => EngineError::Shim { container, message },
            USERNS_ERROR_CODE => EngineError::UserNamespace { container, message },
            _ => EngineError::NotExecutable { container, message, code },
        }),
    }
}

/// Writes the files that the shim and the container need to the container directory.
pub(super) fn write_files(record: &Record, dir: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir.join(file::LOG))?;
    super::logs::write_settings(record, dir)?;

    overwrite(&dir.join("hostname"), format!("{}\n", record.plan.hostname))?;
    overwrite(&dir.join("hosts"), hosts_file(&record.spec, &record.plan))?;
    let resolv = match &record.spec.resolv_conf {
        Some(text) => text.clone(),
        None => fs::read_to_string(resolv_conf::HOST_PATH).unwrap_or_default(),
    };
    overwrite(&dir.join(resolv_conf::FILE_NAME), resolv)?;

    // These files are not synced: they are written again when the container is set up after a
    // reboot.
    overwrite(&dir.join(file::PLAN), serde_json::to_vec(&record.plan_with_cdi_edits())?)
}

/// Writes the container's record.
pub(super) fn save_record(record: &Record, dir: &Path) -> std::io::Result<()> {
    let stored = super::log_urls::save(record, dir)?;
    swarm_disk::write_atomic(&dir.join(file::RECORD), 0o600, &serde_json::to_vec(&*stored)?)?;
    docker_config::write(record, dir);
    Ok(())
}
