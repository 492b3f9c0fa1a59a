//! The `NodeUpgrade` gRPC service. A manager supplies files and says when to install, but the node
//! decides what it accepts, with the keys on its own disk.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use swarm_agent::session_state::SessionState;
use swarm_api::NodeInstall;
use swarm_disk::Level;
use swarm_engine::Engine;
use swarm_overlay_net::NodeNet;
use swarm_release::{Artifact, Manifest, ReleaseError, SignedManifest, Version};
use swarm_rpc::node_upgrade_server::{NodeUpgrade, NodeUpgradeServer};
use swarm_rpc::{
    CheckReleaseResponse, CheckUpgradeRequest, ConcludeInstallResponse, GetHostBootRequest,
    HostBoot, InstallJob, InstallPhase, InstallReleaseRequest, InstallReleaseResponse,
    InstallVerdict, MissingPackage, PackageChunk, RebootHostRequest, RebootHostResponse,
    StorePackageResponse,
};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status, Streaming};

use super::installation::Installation;
use super::self_test::SelfTest;
use super::store::{Store, is_finished};
use super::{HostControl, NodeError, UnlockKeyHandover, admission, daemon};
use crate::transfer;

/// Subdirectory of the state directory. It outlasts a membership, as the installation does.
const DIR: &str = "upgrade";
/// Upper bound for the size of a package's files, relative to the size of the package.
const EXPANSION_FACTOR: u64 = 4;
/// Interval between the checks whether a job has ended, and no longer needs the unlock key.
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Implementation of the [`NodeUpgrade`] gRPC service.
pub struct NodeUpgradeService {
    /// Calls are serialized, so that no package changes between its verification and its job.
    local: Arc<Mutex<Local>>,
    session: watch::Receiver<SessionState>,
    self_test: SelfTest,
    host: Arc<Mutex<HostControl>>,
}

/// Returns the service of a node that keeps its packages below `state_dir`, and resumes a job that a reboot
/// has interrupted. Must be called on a runtime.
pub fn server(
    state_dir: &Path,
    unlock_key: UnlockKeyHandover,
    session: watch::Receiver<SessionState>,
    engine: Engine,
    net: NodeNet,
    host: HostControl,
) -> NodeUpgradeServer<NodeUpgradeService> {
    let dir = state_dir.join(DIR);
    let store = Store { dir: std::path::absolute(&dir).unwrap_or(dir) };
    let local = Arc::new(Mutex::new(Local { store, program: own_path(), unlock_key }));

    let resumed = local.clone();
    spawn_blocking(move || {
        if let Err(error) = resumed.blocking_lock().resume() {
            tracing::error!(%error, "failed to resume the installation of a release");
        }
    });

    tokio::spawn(remove_key_after_job(Arc::downgrade(&local)));

    let self_test = SelfTest::new(engine, net);
    let host = Arc::new(Mutex::new(host));
    NodeUpgradeServer::new(NodeUpgradeService { local, session, self_test, host })
}

/// Removes the unlock key if a job ends and no leader asks for its result, as after the loss of the
/// quorum. Runs until the service is dropped.
async fn remove_key_after_job(local: Weak<Mutex<Local>>) {
    loop {
        tokio::time::sleep(KEY_CHECK_INTERVAL).await;
        let Some(local) = local.upgrade() else { return };

        let local = local.lock_owned().await;
        if local.unlock_key.is_saved()
            && let Err(error) = blocking(local, Local::remove_unneeded_key).await
        {
            tracing::warn!(%error, "failed to check whether the installation has ended");
        }
    }
}

/// Returns the path by which this daemon was started. That is the installed file even if it is a
/// wrapper, or has been replaced since.
fn own_path() -> PathBuf {
    let invoked = std::env::args_os().next().map(PathBuf::from).filter(|path| path.is_absolute());
    let path = invoked.or_else(|| std::env::current_exe().ok()).unwrap_or_default();
    path.canonicalize().unwrap_or(path)
}

impl From<NodeError> for Status {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Busy => Self::unavailable(error.to_string()),
            _ => Self::failed_precondition(error.to_string()),
        }
    }
}

type Guard = OwnedMutexGuard<Local>;

/// Runs `operation` on a blocking thread. The lock is held to its end even if the call is canceled.
async fn blocking<T: Send + 'static>(
    local: Guard,
    operation: impl FnOnce(&Local) -> Result<T, NodeError> + Send + 'static,
) -> Result<(Guard, T), Status> {
    let task = spawn_blocking(move || operation(&local).map(|value| (local, value)));
    Ok(task.await.map_err(|error| Status::internal(error.to_string()))??)
}

impl NodeUpgradeService {
    /// Returns the message of a request from a manager.
    fn authorize<T>(&self, request: Request<T>) -> Result<T, Status> {
        self.session.borrow().authorize_manager(request, "upgrade or reboot a node")
    }

    async fn lock(&self) -> Guard {
        self.local.clone().lock_owned().await
    }

    /// Runs `operation` on a blocking thread, after any earlier one has ended.
    async fn with_host<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&mut HostControl) -> Result<T, NodeError> + Send + 'static,
    ) -> Result<T, Status> {
        let mut host = self.host.clone().lock_owned().await;
        let task = spawn_blocking(move || operation(&mut host));
        Ok(task.await.map_err(|error| Status::internal(error.to_string()))??)
    }
}

impl NodeUpgrade for NodeUpgradeService {
    async fn check_release(
        &self,
        request: Request<CheckUpgradeRequest>,
    ) -> Result<Response<CheckReleaseResponse>, Status> {
        let request = self.authorize(request)?;
        let (_, missing_packages) =
            blocking(self.lock().await, move |local| local.check(&request)).await?;
        Ok(Response::new(CheckReleaseResponse { missing_packages }))
    }

    async fn store_package(
        &self,
        request: Request<Streaming<PackageChunk>>,
    ) -> Result<Response<StorePackageResponse>, Status> {
        let mut chunks = self.authorize(request)?;
        let header = transfer::receive_header(&mut chunks).await?;
        let signed = transfer::signed_manifest(header.release.as_ref());

        let (local, upload) =
            blocking(self.lock().await, move |local| local.begin_upload(signed)).await?;
        transfer::receive_content(&mut chunks, &upload.file, upload.package.size).await?;

        let commit = move |local: &Local| {
            local.store.commit_release(
                &upload.signed,
                &upload.version,
                &upload.package,
                &upload.file,
            )
        };
        drop(blocking(local, commit).await?);
        Ok(Response::new(StorePackageResponse {}))
    }

    async fn install_release(
        &self,
        request: Request<InstallReleaseRequest>,
    ) -> Result<Response<InstallReleaseResponse>, Status> {
        let install = self.authorize(request)?.install.unwrap_or_default();
        let is_rollback = install.is_rollback;

        // Without a session, the leases of singletons are already running out.
        let has_session = self.session.borrow().connection.is_some();
        let find_or_start = move |local: &Local| -> Result<Option<InstallJob>, NodeError> {
            let job = match local.store.job()? {
                Some(job) if job.attempt_id == install.attempt_id => job,
                _ if has_session => local.start(&install)?,
                _ => return Ok(None),
            };
            if is_finished(&job) {
                local.unlock_key.remove();
            }
            Ok(Some(job))
        };
        let (_, job) = blocking(self.lock().await, find_or_start).await?;
        let Some(job) = job else {
            return Err(Status::unavailable("the node has no session with the managers"));
        };

        let mut self_test_error = String::new();
        if job.phase() == InstallPhase::Verifying
            && !is_rollback
            && let Err(error) = self.self_test.run().await
        {
            self_test_error = error.to_string();
        }

        let running_version = swarm_api::cluster::version::binary().to_owned();
        Ok(Response::new(InstallReleaseResponse {
            job: Some(job),
            running_version,
            has_session,
            self_test_error,
        }))
    }

    async fn conclude_install(
        &self,
        request: Request<InstallVerdict>,
    ) -> Result<Response<ConcludeInstallResponse>, Status> {
        let verdict = self.authorize(request)?;
        let save = move |local: &Local| local.store.save_verdict(&verdict);
        drop(blocking(self.lock().await, save).await?);
        Ok(Response::new(ConcludeInstallResponse {}))
    }

    async fn get_host_boot(
        &self,
        request: Request<GetHostBootRequest>,
    ) -> Result<Response<HostBoot>, Status> {
        self.authorize(request)?;
        let boot = self.with_host(|host| host.boot()).await?;
        let has_session = self.session.borrow().connection.is_some();
        Ok(Response::new(HostBoot { has_session, ..boot }))
    }

    async fn reboot_host(
        &self,
        request: Request<RebootHostRequest>,
    ) -> Result<Response<RebootHostResponse>, Status> {
        let request = self.authorize(request)?;
        self.with_host(move |host| host.reboot(request)).await?;
        Ok(Response::new(RebootHostResponse {}))
    }
}

/// A package that is being received.
struct Upload {
    signed: SignedManifest,
    version: Version,
    package: Artifact,
    file: File,
}

/// The blocking part of the service.
struct Local {
    store: Store,
    program: PathBuf,
    unlock_key: UnlockKeyHandover,
}

impl Local {
    /// Checks that this node could install the release, and returns the packages that it lacks.
    fn check(&self, request: &CheckUpgradeRequest) -> Result<Vec<MissingPackage>, NodeError> {
        let installation = Installation::detect(&self.program)?;
        let keys = installation.trusted_keys()?;
        let running = running_version()?;

        let signed = transfer::signed_manifest(request.release.as_ref());
        let release = signed.verify(&keys)?;
        if release.version == running {
            return Ok(Vec::new());
        }
        admission::check_upgrade(&release, &running)?;
        daemon::check_restartable()?;
        self.unlock_key.check()?;

        let mut releases = vec![(signed, release)];
        if request.current_release.is_some() {
            let signed = transfer::signed_manifest(request.current_release.as_ref());
            let current = signed.verify(&keys)?;
            if current.version != running {
                return Err(NodeError::NotCurrent { release: current.version, running });
            }
            releases.push((signed, current));
        }

        let mut missing = Vec::new();
        let mut required_bytes: u64 = 0;
        for (signed, release) in &releases {
            let package = installation.select(release)?;
            let mut factor = EXPANSION_FACTOR;
            if !self.store.contains(signed, &release.version, package) {
                let (version, name) = (release.version.to_string(), package.name.clone());
                missing.push(MissingPackage { version, name, node_ids: Vec::new() });
                factor += 1;
            }
            required_bytes = required_bytes.saturating_add(package.size.saturating_mul(factor));
        }

        for dir in [self.store.dir.as_path(), installation.bin_dir()] {
            swarm_disk::check_space_for(dir, Level::Critical, required_bytes)?;
        }
        Ok(missing)
    }

    /// Verifies a release, and creates the file for this node's package.
    fn begin_upload(&self, signed: SignedManifest) -> Result<Upload, NodeError> {
        self.check_idle()?;
        let installation = Installation::detect(&self.program)?;
        let release = signed.verify(&installation.trusted_keys()?)?;
        let package = installation.select(&release)?.clone();

        // Only one newer release is kept, which bounds the disk usage.
        let running = running_version()?;
        if release.version != running {
            admission::check_upgrade(&release, &running)?;
            self.store.remove_unused_releases(&running)?;
        }

        swarm_disk::check_space_for(&self.store.dir, Level::Critical, package.size)?;
        let file = self.store.begin_release(&release.version, &package)?;
        Ok(Upload { signed, version: release.version, package, file })
    }

    /// Verifies the stored packages, and starts the installer.
    fn start(&self, install: &NodeInstall) -> Result<InstallJob, NodeError> {
        self.check_idle()?;
        daemon::check_restartable()?;
        let installation = Installation::detect(&self.program)?;
        let running = running_version()?;
        let version = parse_version(&install.version)?;

        // All stored releases were verified when they arrived. The way back must stay open even if
        // the new release has replaced the key that signed the old one.
        let release = if install.is_rollback {
            admission::check_rollback(&version, &running, self.store.predecessor().as_ref())?;
            self.stored_release(&version)?.parse_unverified()?
        } else {
            let release = self.stored_release(&version)?.verify(&installation.trusted_keys()?)?;
            admission::check_upgrade(&release, &running)?;
            release
        };
        let current = self.stored_release(&running)?.parse_unverified()?;

        let mut job = InstallJob {
            attempt_id: install.attempt_id.clone(),
            program: self.program.display().to_string(),
            package: self.verified_package(&installation, &release)?,
            fallback_package: self.verified_package(&installation, &current)?,
            is_held: installation.is_held()?,
            ..InstallJob::default()
        };
        self.store.save_installer()?;
        if !install.is_rollback {
            self.store.save_predecessor(&running)?;
        }
        self.store.save_job(&job)?;

        tracing::info!(%version, is_rollback = install.is_rollback, "starting the installer");
        let started = self.unlock_key.save().and_then(|()| daemon::start_installer(&self.store));
        if let Err(error) = started {
            job.set_phase(InstallPhase::RolledBack);
            job.error = error.to_string();
            self.store.save_job(&job)?;
        }
        Ok(job)
    }

    fn stored_release(&self, version: &Version) -> Result<SignedManifest, NodeError> {
        let signed = SignedManifest::read(&self.store.release_dir(version));
        signed.map_err(|_| NodeError::NotStored(version.clone()))
    }

    /// Returns the path of the stored package of `release`, if it is intact and can be unpacked.
    fn verified_package(
        &self,
        installation: &Installation,
        release: &Manifest,
    ) -> Result<String, NodeError> {
        let package = installation.select(release)?;
        let path = self.store.release_dir(&release.version).join(&package.name);
        package.verify_file(&path)?;

        let dirs: [&Path; 2] = [&self.store.dir, installation.bin_dir()];
        for dir in dirs {
            let required_bytes = package.size.saturating_mul(EXPANSION_FACTOR);
            swarm_disk::check_space_for(dir, Level::Full, required_bytes)?;
        }
        Ok(path.display().to_string())
    }

    fn has_unfinished_job(&self) -> Result<bool, NodeError> {
        Ok(self.store.job()?.is_some_and(|job| !is_finished(&job)))
    }

    fn check_idle(&self) -> Result<(), NodeError> {
        if self.has_unfinished_job()? || self.store.is_installer_running() {
            return Err(NodeError::Busy);
        }
        Ok(())
    }

    fn remove_unneeded_key(&self) -> Result<(), NodeError> {
        if !self.has_unfinished_job()? {
            self.unlock_key.remove();
        }
        Ok(())
    }

    fn resume(&self) -> Result<(), NodeError> {
        self.remove_unneeded_key()?;

        // In this order, because an installer finishes its job before it releases the lock.
        if !self.store.is_installer_running() && self.has_unfinished_job()? {
            self.unlock_key.save()?;
            daemon::start_installer(&self.store)?;
        }
        Ok(())
    }
}

fn running_version() -> Result<Version, NodeError> {
    parse_version(swarm_api::cluster::version::binary())
}

fn parse_version(text: &str) -> Result<Version, NodeError> {
    let version = Version::parse(text);
    Ok(version.map_err(|error| ReleaseError::InvalidManifest(error.to_string()))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlock_key_lasts_as_long_as_the_job() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let current_key = Box::new(|| Some("key".to_owned()));
        let unlock_key = UnlockKeyHandover { run_dir: dir.path().to_owned(), current_key };
        let store = Store { dir: dir.path().to_owned() };
        let local = Local { store, program: PathBuf::new(), unlock_key };
        local.unlock_key.save().unwrap();

        for (phase, is_kept) in [(InstallPhase::Verifying, true), (InstallPhase::RolledBack, false)]
        {
            let job = InstallJob { phase: phase.into(), ..InstallJob::default() };
            local.store.save_job(&job).unwrap();
            local.remove_unneeded_key().unwrap();
            assert_eq!(local.unlock_key.is_saved(), is_kept);
        }
    }
}
