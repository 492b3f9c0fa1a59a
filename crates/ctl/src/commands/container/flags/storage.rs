//! Volume and mount flags.

use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Value, json};
use swarm_api::{ContainerSpec, Mount, TaskSpec};
use swarm_docker_types::spec;

use super::{array_or_null, set_non_null};

#[derive(Args, Debug)]
pub struct StorageFlags {
    /// Mount a volume or host directory (format: [SOURCE:]TARGET[:ro]; repeatable)
    #[arg(short, long, value_name = "VOLUME")]
    volume: Vec<String>,
    /// Add a mount (format: type=volume|bind|tmpfs,source=...,target=...; repeatable)
    #[arg(long, value_name = "MOUNT", value_parser = swarm_api::mount::parse_csv)]
    mount: Vec<Mount>,
    /// Mount a tmpfs directory (format: TARGET[:OPTIONS]; repeatable)
    #[arg(long, value_name = "TARGET")]
    tmpfs: Vec<String>,
    /// Mount another container's volumes (repeatable)
    #[arg(long, value_name = "CONTAINER[:ro]")]
    volumes_from: Vec<String>,
    /// Driver for newly created volumes
    #[arg(long, value_name = "DRIVER")]
    volume_driver: Option<String>,
    /// Make the root filesystem read-only
    #[arg(long)]
    read_only: bool,
}

impl StorageFlags {
    /// Adds the flags to the `HostConfig` object. Fails if a relative mount source cannot be resolved.
    pub fn apply(&self, host_config: &mut Value) -> Result<()> {
        let binds =
            self.volume.iter().map(|volume| absolute_source(volume)).collect::<Result<Vec<_>>>()?;
        let mut tmpfs = json!({});
        for text in &self.tmpfs {
            let (target, options) = text.split_once(':').unwrap_or((text, ""));
            tmpfs[target] = json!(options);
        }
        set_non_null(
            host_config,
            [
                ("Binds", array_or_null(&binds)),
                ("Mounts", if self.mount.is_empty() { Value::Null } else { self.mounts_json()? }),
                ("Tmpfs", if self.tmpfs.is_empty() { Value::Null } else { tmpfs }),
                ("VolumesFrom", array_or_null(&self.volumes_from)),
                ("VolumeDriver", json!(self.volume_driver)),
                ("ReadonlyRootfs", if self.read_only { json!(true) } else { Value::Null }),
            ],
        );
        Ok(())
    }

    /// Encodes the mounts for the Docker API. Containers and services use the same format, so this reuses the encoder
    /// for task specs.
    fn mounts_json(&self) -> Result<Value> {
        let mut mounts = self.mount.clone();
        for mount in &mut mounts {
            mount.source = absolute_source(&mount.source)?;
        }
        let container = ContainerSpec { mounts, ..ContainerSpec::default() };
        let task = TaskSpec { container: Some(container), ..TaskSpec::default() };
        Ok(spec::task(&task)["ContainerSpec"]["Mounts"].take())
    }
}

/// Resolves a relative source (`.` or `..`) against the current directory, because nodes require absolute paths.
fn absolute_source(source: &str) -> Result<String> {
    let (path, rest) = source.split_at(source.find(':').unwrap_or(source.len()));
    if !matches!(path.split('/').next(), Some("." | "..")) {
        return Ok(source.to_owned());
    }
    let dir = std::fs::canonicalize(path)
        .with_context(|| format!("failed to resolve mount source {path}"))?;
    Ok(format!("{}{rest}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_relative_mount_sources() {
        let cwd = std::env::current_dir().unwrap().display().to_string();
        assert_eq!(absolute_source(".:/x:ro").unwrap(), format!("{cwd}:/x:ro"));
        assert_eq!(absolute_source("./src").unwrap(), format!("{cwd}/src"));
        for source in ["data:/x", "/srv:/x", ".hidden:/x", ""] {
            assert_eq!(absolute_source(source).unwrap(), source);
        }
        assert!(absolute_source("./nowhere:/x").unwrap_err().to_string().contains("./nowhere"));
    }
}
