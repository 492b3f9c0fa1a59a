//! Builds the registry image locally from the Debian package.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use swarm_client::engine::Engine;
use tokio::task::spawn_blocking;

use crate::client::Client;
use crate::commands::image;
use crate::output;
use crate::output::json_progress::ProgressOutput;

/// Image name; must match the name in `registry.sh`.
pub const IMAGE: &str = "swarm/registry:debian";
/// The build script and its dependency.
const SCRIPTS: [(&str, &str); 2] = [
    ("archive.sh", include_str!("../../../../../deploy/demo/archive.sh")),
    ("registry.sh", include_str!("../../../../../deploy/demo/registry.sh")),
];

/// Builds the image and loads it on the connected node. Returns the image name.
pub async fn build_image(client: &Client) -> Result<&'static str> {
    if !cfg!(target_os = "linux") {
        bail!(
            "building the registry image requires Linux: use --image to specify one, e.g. registry:2"
        );
    }

    output::diagnostic("Building registry image from the Debian docker-registry package");
    let dir = tempfile::tempdir()?;
    let archive = dir.path().join("registry.tar");

    let script_dir = dir.path().to_owned();
    let archive_path = archive.clone();
    spawn_blocking(move || run_build_script(&script_dir, &archive_path)).await??;

    image::load(&Engine::new(client, None), Some(&archive), ProgressOutput::Quiet).await?;
    Ok(IMAGE)
}

fn run_build_script(dir: &Path, archive_path: &Path) -> Result<()> {
    for (name, text) in SCRIPTS {
        std::fs::write(dir.join(name), text)?;
    }

    let result = Command::new("sh")
        .arg(dir.join("registry.sh"))
        .arg(archive_path)
        .output()
        .context("failed to run sh")?;
    if result.status.success() {
        return Ok(());
    }

    let stderr = String::from_utf8_lossy(&result.stderr);
    let last_line = stderr.trim().lines().last().unwrap_or("unknown error").to_owned();
    bail!(
        "failed to build registry image: {last_line}; use --image to specify one, e.g. registry:2"
    )
}
