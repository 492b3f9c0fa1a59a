//! Installation of plugins from a registry or an archive. Content is unpacked into a directory that
//! is deleted unless a record that refers to it is written.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use swarm_docker_types::plugin::{Plugin, PluginConfig, PluginPrivilege};
use swarm_image::{ImageError, PullProgress, RegistryAuth, TempDir};
use swarm_reference::ImageRef;
use tokio::io::AsyncRead;
use tokio::task::spawn_blocking;
use tokio_util::io::SyncIoBridge;

use super::{Plugins, normalize_name};
use crate::error::{PluginError, Result};
use crate::settings::{self, Overrides};
use crate::store::Record;
use crate::{config, privilege};

/// Entries of the archive for [`Plugins::create`].
const CONFIG_FILE: &str = "config.json";
const ROOTFS_DIR: &str = "rootfs";

/// The source of a plugin and the privileges that the user granted to it.
pub struct PullRequest {
    pub remote: ImageRef,
    pub auth: Option<RegistryAuth>,
    pub privileges: Vec<PluginPrivilege>,
}

/// An unpacked plugin.
struct Content {
    dir: TempDir,
    layers: Vec<PathBuf>,
    config: PluginConfig,
    reference: String,
    digest: String,
}

impl Plugins {
    /// Returns the privileges that a plugin in a registry requires. Downloads only its manifest and
    /// config.
    pub async fn privileges(
        &self,
        remote: &str,
        auth: Option<RegistryAuth>,
    ) -> Result<Vec<PluginPrivilege>> {
        let plugin = self.engine.images().resolve_plugin(remote, auth).await?;
        Ok(privilege::required(&config::parse(&plugin.config)?))
    }

    /// Installs a disabled plugin from a registry and returns its digest. `progress` must not
    /// block.
    pub async fn pull(
        &self,
        name: &str,
        request: PullRequest,
        progress: impl Fn(PullProgress) + Send + Sync,
    ) -> Result<String> {
        let name = self.unused_name(name)?;
        let content = self.download(request, progress).await?;
        let digest = content.digest.clone();

        // The task completes even if the caller is canceled.
        tokio::spawn(self.clone().add(name, content)).await??;
        Ok(digest)
    }

    /// Replaces the content of a disabled plugin and returns the new digest. Its volumes and
    /// settings are kept.
    pub async fn upgrade(
        &self,
        name: &str,
        request: PullRequest,
        progress: impl Fn(PullProgress) + Send + Sync,
    ) -> Result<String> {
        let mut plugin = self.lock(name).await?;
        plugin.ensure_disabled("upgrading it")?;
        let content = self.download(request, progress).await?;
        let digest = content.digest.clone();

        let plugins = self.clone();
        let replace = async move {
            plugin.stop().await?;
            let old = &plugin.instance.record;
            plugins
                .commit(old.id.clone(), old.name.clone(), old.overrides.clone(), content)
                .await?;
            plugins.remove_content(old).await
        };
        tokio::spawn(replace).await??;
        Ok(digest)
    }

    /// Installs a disabled plugin from a tar archive, optionally compressed, that contains
    /// `config.json` and `rootfs`.
    pub async fn create(
        &self,
        name: &str,
        archive: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<Plugin> {
        let name = self.unused_name(name)?;
        self.admit(&name, "", None).await?;
        let dir = self.create_content_dir().await?;
        let dir = self.engine.images().unpack(SyncIoBridge::new(archive), dir, true).await?;

        let path = dir.path().to_owned();
        let config = spawn_blocking(move || read_unpacked(&path)).await??;
        let layers = vec![ROOTFS_DIR.into()];
        let content =
            Content { dir, layers, config, reference: String::new(), digest: String::new() };
        self.clone().add(name, content).await
    }

    async fn download(
        &self,
        request: PullRequest,
        progress: impl Fn(PullProgress) + Send + Sync,
    ) -> Result<Content> {
        let images = self.engine.images();
        let reference = request.remote.to_string();
        let remote = images.resolve_plugin(&reference, request.auth.clone()).await?;
        self.admit(&reference, &remote.digest, request.auth).await?;

        let config = config::parse(&remote.config)?;
        privilege::verify(&config, &request.privileges)?;

        let dir = self.create_content_dir().await?;
        let layers = images.pull_plugin(&remote, dir.path(), progress).await?;
        Ok(Content { dir, layers, config, reference, digest: remote.digest })
    }

    async fn create_content_dir(&self) -> Result<TempDir> {
        let parent = self.store.content_root();
        Ok(spawn_blocking(move || TempDir::new_in(&parent)).await??)
    }

    /// Normalizes the name of a new plugin. Fails if it is invalid or in use.
    fn unused_name(&self, name: &str) -> Result<String> {
        let name = normalize_name(name)?;
        if name == "local:latest" {
            let reason = "the name is reserved for the built-in volume driver".to_owned();
            return Err(ImageError::InvalidReference { reference: name, reason }.into());
        }
        if self.table.lock().contains_key(&name) {
            return Err(PluginError::AlreadyExists(name));
        }
        Ok(name)
    }

    async fn add(self, name: String, content: Content) -> Result<Plugin> {
        let _guard = self.add_lock.lock().await;
        let name = self.unused_name(&name)?;
        let id = hex::encode(rand::random::<[u8; 32]>());
        self.commit(id, name, Overrides::new(), content).await
    }

    /// Syncs the content and writes the record of a disabled plugin.
    async fn commit(
        &self,
        id: String,
        name: String,
        mut overrides: Overrides,
        Content { dir, layers, config, reference, digest }: Content,
    ) -> Result<Plugin> {
        let path = dir.path().to_owned();
        let content = path.file_name().unwrap_or_default().into();
        spawn_blocking(move || Ok(rustix::fs::syncfs(fs::File::open(path)?)?))
            .await?
            .map_err(PluginError::io(format!("sync plugin {name}")))?;

        settings::retain_settable(&config, &mut overrides);
        let record = Record {
            id,
            name,
            reference,
            digest,
            is_enabled: false,
            config,
            overrides,
            content,
            layers,
        };

        let record = self.save(record).await?;
        dir.keep();
        Ok(record.to_plugin())
    }
}

/// Validates an unpacked archive and returns its config. Symlinks are rejected, because they could
/// refer to host files.
fn read_unpacked(dir: &Path) -> Result<PluginConfig> {
    let has_config = fs::symlink_metadata(dir.join(CONFIG_FILE)).is_ok_and(|file| file.is_file());
    let has_rootfs = fs::symlink_metadata(dir.join(ROOTFS_DIR)).is_ok_and(|file| file.is_dir());
    if !has_config || !has_rootfs {
        return Err(config::ConfigError::IncompleteArchive.into());
    }

    let mut json = Vec::new();
    fs::File::open(dir.join(CONFIG_FILE))
        .and_then(|file| file.take(config::MAX_SIZE as u64 + 1).read_to_end(&mut json))
        .map_err(PluginError::io(format!("read {CONFIG_FILE}")))?;
    config::parse(&json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_rootfs_that_is_a_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let json = r#"{"interface": {"types": ["docker.volumedriver/1.0"], "socket": "a"}}"#;
        fs::write(dir.path().join(CONFIG_FILE), json).unwrap();
        let rootfs = dir.path().join(ROOTFS_DIR);
        std::os::unix::fs::symlink("/", &rootfs).unwrap();
        assert!(matches!(read_unpacked(dir.path()), Err(PluginError::InvalidConfig(_))));
        fs::remove_file(&rootfs).unwrap();
        fs::create_dir(&rootfs).unwrap();
        assert_eq!(read_unpacked(dir.path()).unwrap().interface.socket, "a");
    }
}
