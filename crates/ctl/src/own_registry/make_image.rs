//! Makes the image of the registry on the spot, of Debian's package.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::client::Client;
use crate::engine::Engine;
use crate::engine::steps::Show;
use crate::registry::blocking;
use crate::{image, output, service};

/// Its name, as the script says it.
const IMAGE: &str = "swarm/registry:debian";
/// The script, and what it needs beside it.
const SCRIPTS: [(&str, &str); 2] = [
    ("archive.sh", include_str!("../../../../deploy/demo/archive.sh")),
    ("registry.sh", include_str!("../../../../deploy/demo/registry.sh")),
];

/// Has the connected node have the image, and gives its name.
pub async fn make_image(client: &Client) -> Result<&'static str> {
    if service::image::look_up_local(client, IMAGE).await.is_some() {
        return Ok(IMAGE);
    }
    output::note("Making an image of Debian's docker-registry");
    let folder = tempfile::tempdir()?;
    let archive = folder.path().join("registry.tar");
    let (scripts, out) = (folder.path().to_owned(), archive.clone());
    blocking(move || run(&scripts, &out)).await?;
    image::load(&Engine::of(client, None), Some(&archive), Show::Nowhere).await?;
    Ok(IMAGE)
}

fn run(folder: &Path, out: &Path) -> Result<()> {
    for (name, text) in SCRIPTS {
        std::fs::write(folder.join(name), text)?;
    }
    let made = Command::new("sh").arg(folder.join("registry.sh")).arg(out).output();
    let made = made.context("run a shell")?;
    if made.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&made.stderr);
    let last = said.trim().lines().last().unwrap_or("it does not say why").to_owned();
    bail!("cannot make an image of the registry: {last}; name one with --image, as registry:2")
}
