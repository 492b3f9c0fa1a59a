//! Volume and mount flags.

use anyhow::{Context, Result};
use clap::Args;
use swarm_docker_types::container::HostConfig;
use swarm_docker_types::non_empty;
use swarm_docker_types::spec::mount::Mount;
use swarm_docker_types::wire::Mirror;
use swarm_spec::mount::{MountError, parse_csv};

#[derive(Args, Debug)]
pub struct StorageFlags {
    /// Mount a volume or host directory (format: [SOURCE:]TARGET[:ro]; repeatable)
    #[arg(short, long, value_name = "VOLUME")]
    volume: Vec<String>,
    /// Add a mount (format: type=volume|bind|tmpfs|image,source=...,target=...; repeatable)
    #[arg(long, value_name = "MOUNT", value_parser = parse_mount)]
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
    /// Adds the flags to the `HostConfig` object. Fails if a relative mount source cannot be
    /// resolved.
    pub fn apply(&self, host_config: &mut HostConfig) -> Result<()> {
        let binds =
            self.volume.iter().map(|volume| absolute_source(volume)).collect::<Result<Vec<_>>>()?;
        host_config.binds = non_empty(binds);
        for mount in &self.mount {
            let source = absolute_source(&mount.source)?;
            host_config.mounts.push(Mount { source, ..mount.clone() });
        }

        for text in &self.tmpfs {
            let (target, options) = text.split_once(':').unwrap_or((text, ""));
            host_config.tmpfs.insert(target.to_owned(), options.to_owned());
        }

        host_config.volumes_from = non_empty(self.volumes_from.clone());
        host_config.volume_driver = self.volume_driver.clone().unwrap_or_default();
        host_config.readonly_rootfs = self.read_only;
        Ok(())
    }
}

/// Parses a `--mount` value.
fn parse_mount(text: &str) -> Result<Mount, MountError> {
    Ok(Mount::from_api(&parse_csv(text)?))
}

/// Resolves a relative source (`.` or `..`) against the current directory, because nodes require
/// absolute paths.
fn absolute_source(source: &str) -> Result<String> {
    let (path, rest) = source.split_at(source.find(':').unwrap_or(source.len()));
    if !matches!(path.split(std::path::is_separator).next(), Some("." | "..")) {
        return Ok(source.to_owned());
    }
    anyhow::ensure!(
        !cfg!(windows),
        "invalid mount source {path}: expected an absolute path on the node"
    );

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
