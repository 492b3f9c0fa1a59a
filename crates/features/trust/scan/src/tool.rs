//! The root filesystem of a scanner, which is an image or a single program, and the check of its
//! version.

use std::path::PathBuf;

use serde::Deserialize;
use swarm_api::image::scanner::GRYPE;
use swarm_api::{ScannerFile, ScannerTool};
use swarm_engine::Rootfs;
use swarm_image::{Image, ImageConfig, LayerLease, LoadOptions, Platform, PullOptions};
use tokio::fs;

use crate::Scanners;
use crate::container::Command;
use crate::database::SCHEMA;
use crate::error::{Result, ScanError, ToolError};
use crate::report::clean_text;

/// Host directories with the dynamic loader and the shared libraries, which a program without an
/// image may need.
const LIBRARY_DIRS: [&str; 4] = ["/lib", "/lib64", "/usr/lib", "/usr/lib64"];

/// A scanner that is ready to run.
pub struct Program {
    pub rootfs: Rootfs,
    pub entrypoint: Vec<String>,
    /// Read-only mounts that the program needs.
    pub inputs: Vec<(PathBuf, String)>,
    /// Keeps the layers if the image is pruned.
    pub lease: LayerLease,
}

/// Output of `version -o json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionInfo {
    application: String,
    version: String,
    #[serde(default)]
    supported_db_schema: u32,
}

impl Scanners {
    /// Runs the scanner `name` and returns its version. Fails if `tool` is another program or is
    /// not supported.
    pub async fn tool_version(&self, name: &'static str, tool: &ScannerTool) -> Result<String> {
        let command = Command::new(&["version", "-o", "json"]);
        let dir = self.temp_dir().await?;
        let output = self.run(name, tool, command, &dir).await?;
        parse_version(name, &output.stdout).map_err(|reason| ScanError::Tool { tool: name, reason })
    }

    pub(crate) async fn program(&self, name: &'static str, tool: &ScannerTool) -> Result<Program> {
        let file = tool.file.as_ref().ok_or(ScanError::NotSetUp)?;
        let images = self.0.engine.images();
        let lease = images.create_lease();

        // A program without an image runs in an empty root, with the libraries of the host.
        if tool.image.is_empty() {
            let target = format!("/bin/{name}");
            let mut inputs = library_dirs().await;
            inputs.push((self.0.files.path(file).await?, target.clone()));
            let rootfs = Rootfs { layers: images.unpack_layers(&[]).await?, ..Rootfs::default() };
            return Ok(Program { rootfs, entrypoint: vec![target], inputs, lease });
        }

        let image = self.load_image(file, &tool.image).await?;
        lease.add(&image.layers);
        let layers = images.layer_dirs(&image).await?.into_iter().rev().collect();

        // The image's user, volumes and health check do not apply.
        let ImageConfig { entrypoint, env, .. } = image.config;
        let entrypoint = if entrypoint.is_empty() { vec![name.to_owned()] } else { entrypoint };
        let config = ImageConfig { env, ..ImageConfig::default() };
        Ok(Program {
            rootfs: Rootfs { id: image.id, layers, config },
            entrypoint,
            inputs: Vec::new(),
            lease,
        })
    }

    /// Returns the image in `archive`. If it is for another platform, pulls `reference` instead.
    async fn load_image(&self, archive: &ScannerFile, reference: &str) -> Result<Image> {
        let images = self.0.engine.images();
        let mut loaded = self.0.loaded_images.lock().await;
        if let Some(digest) = loaded.get(&archive.digest)
            && let Ok(image) = images.get(digest).await
        {
            return Ok(image);
        }

        let file = fs::File::open(self.0.files.path(archive).await?).await?;
        let options = LoadOptions { ignore_tags: true, ..LoadOptions::default() };
        let digest = images.load_stream(file, options).await?.pop().map(|image| image.digest);
        let mut image = images.get(digest.as_deref().unwrap_or(reference)).await?;
        if !image.platform.is_compatible_with(&Platform::host()) {
            image = images.pull(reference, PullOptions::default(), |_| {}).await?;
        }

        loaded.insert(archive.digest.clone(), image.digest.clone());
        Ok(image)
    }
}

async fn library_dirs() -> Vec<(PathBuf, String)> {
    let mut dirs = Vec::new();
    for dir in LIBRARY_DIRS {
        if let Ok(source) = fs::canonicalize(dir).await {
            dirs.push((source, dir.to_owned()));
        }
    }
    dirs
}

fn parse_version(name: &'static str, output: &[u8]) -> Result<String, ToolError> {
    let info: VersionInfo =
        serde_json::from_slice(output).map_err(|_| ToolError::NoVersion { expected: name })?;
    if info.application != name {
        return Err(ToolError::OtherProgram {
            actual: clean_text(&info.application),
            expected: name,
        });
    }

    let version = clean_text(&info.version);
    if name == GRYPE && info.supported_db_schema != SCHEMA {
        return Err(ToolError::UnsupportedSchema { version });
    }
    Ok(version)
}

#[cfg(test)]
mod tests {
    use swarm_api::image::scanner::SYFT;

    use super::*;

    #[test]
    fn rejects_other_programs_and_database_schemas() {
        let grype = br#"{"application":"grype","version":"0.110.0","supportedDbSchema":6}"#;
        assert_eq!(parse_version(GRYPE, grype).unwrap(), "0.110.0");
        assert_eq!(
            parse_version(SYFT, grype).unwrap_err().to_string(),
            "the program is grype, not syft"
        );
        let old = br#"{"application":"grype","version":"0.80.0","supportedDbSchema":5}"#;
        assert!(parse_version(GRYPE, old).unwrap_err().to_string().contains("database schema 6"));
        assert!(parse_version(SYFT, b"").is_err());
    }
}
