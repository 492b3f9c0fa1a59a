//! Checks that the installed shim can run a container. Running containers keep their old shims
//! through an upgrade, so they are no evidence of that.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;

use super::{Engine, Rootfs};
use crate::EngineError;
use crate::spec::{ContainerSpec, Mount, MountKind, Propagation, RemoveVolumes};

/// Name of the container. Users cannot choose a name with a colon.
const NAME: &str = "swarmd:self-test";
/// An empty directory in the engine's root, which takes the place of an image.
const LAYER_DIR: &str = "empty-layer";
/// The directories of the host that may contain `true` and its libraries.
const PROGRAM_DIRS: [&str; 4] = ["/bin", "/lib", "/lib64", "/usr"];
/// An unused ID. The host's processes of `nobody` would count toward a default `nproc` limit.
const USER: &str = "65533:65533";
/// Time limit for the start and the exit of the program.
const TIMEOUT: Duration = Duration::from_secs(15);

impl Engine {
    /// Runs the host's `true` in a temporary container without a network. Calls must not overlap.
    pub async fn run_self_test(&self) -> Result<(), EngineError> {
        self.remove_interrupted_self_test().await?;

        let layer = self.inner.config.root.join(LAYER_DIR);
        tokio::fs::create_dir_all(&layer)
            .await
            .map_err(EngineError::io("create an empty layer"))?;
        let rootfs = Rootfs { layers: vec![layer], ..Rootfs::default() };
        let spec = tokio::task::spawn_blocking(container_spec).await?;
        let container = self.create_with_rootfs(spec, rootfs).await?;

        let outcome = match timeout(TIMEOUT, self.run_test_container(&container.id)).await {
            Ok(outcome) => outcome,
            Err(_) => Err(failure("did not exit in time".to_owned())),
        };
        let removal = self.remove_test_container(&container.id).await;
        outcome.and(removal)
    }

    /// Removes the container that a crash or a failed removal has left.
    pub(super) async fn remove_interrupted_self_test(&self) -> Result<(), EngineError> {
        let Ok(leftover) = self.inspect(NAME) else { return Ok(()) };
        self.remove_test_container(&leftover.id).await
    }

    async fn run_test_container(&self, id: &str) -> Result<(), EngineError> {
        self.start(id).await?;

        let code = self.wait(id).await?.code;
        if code != 0 {
            return Err(failure(format!("exited with code {code}")));
        }
        Ok(())
    }

    async fn remove_test_container(&self, id: &str) -> Result<(), EngineError> {
        self.kill_and_wait(id).await?;
        self.remove(id, RemoveVolumes::Keep).await
    }
}

fn failure(message: String) -> EngineError {
    EngineError::Shim { container: NAME.to_owned(), message }
}

/// Blocking.
fn container_spec() -> ContainerSpec {
    let mut mounts = Vec::new();
    for dir in PROGRAM_DIRS {
        let Ok(source) = Path::new(dir).canonicalize() else { continue };
        let propagation = Propagation::Rprivate;
        let kind = MountKind::Bind { source, read_only: true, propagation, recursive: true };
        mounts.push(Mount::new(dir, kind));
    }

    ContainerSpec {
        name: NAME.to_owned(),
        cmd: vec!["true".to_owned()],
        user: Some(USER.to_owned()),
        no_new_privileges: true,
        mounts,
        ..ContainerSpec::default()
    }
}
