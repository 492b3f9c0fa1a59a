//! Makes the image of the registry on the spot, of Debian's package.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::client::Client;
use crate::engine::Engine;
use crate::engine::json_progress::ProgressOutput;
use crate::registry_auth::blocking;
use crate::{image, output, service};

/// Its name, as the script says it.
const IMAGE: &str = "swarm/registry:debian";
/// The script, and what it needs beside it.
const SCRIPTS: [(&str, &str); 2] = [
    ("archive.sh", include_str!("../../../../deploy/demo/archive.sh")),
    ("registry.sh", include_str!("../../../../deploy/demo/registry.sh")),
];

/// Has the connected node have the image, and gives its name.
pub async fn ensure_image(client: &Client) -> Result<&'static str> {
    if service::image::resolve_local(client, IMAGE).await.is_some() {
        return Ok(IMAGE);
    }
    output::diagnostic("Making an image of Debian's docker-registry");
    let dir = tempfile::tempdir()?;
    let archive = dir.path().join("registry.tar");
    let (scripts, out) = (dir.path().to_owned(), archive.clone());
    blocking(move || run_build_script(&scripts, &out)).await?;
    image::load(&Engine::new(client, None), Some(&archive), ProgressOutput::Quiet).await?;
    Ok(IMAGE)
}

fn run_build_script(dir: &Path, out: &Path) -> Result<()> {
    for (name, text) in SCRIPTS {
        std::fs::write(dir.join(name), text)?;
    }
    let result = Command::new("sh").arg(dir.join("registry.sh")).arg(out).output();
    let result = result.context("run a shell")?;
    if result.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&result.stderr);
    let last_line = stderr.trim().lines().last().unwrap_or("it does not say why").to_owned();
    bail!("cannot make an image of the registry: {last_line}; name one with --image, as registry:2")
}
