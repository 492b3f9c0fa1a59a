//! The files that make a directory of packages installable: the checksums, the signed manifest and
//! the script that verifies them. `crates/support/release` defines the format of the manifest.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::keys::Keys;
use super::options::Options;
use crate::architecture::Architecture;
use crate::{process, workspace};

const MANIFEST_FILE: &str = "manifest.json";
/// Name of the install script.
pub const SCRIPT_FILE: &str = "install.sh";

/// A file in the output directory.
#[derive(Debug)]
pub struct Artifact {
    pub path: PathBuf,
    /// `None` if the file is for all architectures, or not for Linux.
    pub architecture: Option<Architecture>,
    /// The value in the manifest. Nodes install only `deb`, `rpm` and `tar`.
    pub format: &'static str,
}

/// The contents of a release.
#[derive(Debug, Deserialize)]
pub struct Manifest {
    pub version: String,
    pub files: Vec<Entry>,
}

/// A file in the manifest. The install script depends on the order of the fields.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entry {
    pub name: String,
    pub architecture: Option<String>,
    pub format: String,
    size: u64,
    sha256: String,
}

/// Adds the install script and the checksums of the `artifacts` to `output`, and prints the files.
/// With keys, it also adds the signed manifest.
pub fn finish(output: &Path, mut artifacts: Vec<Artifact>, options: &Options) -> Result<()> {
    let path = write_script(output, options)?;
    artifacts.push(Artifact { path, architecture: None, format: "script" });
    artifacts.sort_by(|a, b| a.path.cmp(&b.path));

    let mut entries = Vec::new();
    let mut sums = String::new();
    for artifact in &artifacts {
        let entry = describe(artifact)?;
        println!("{:8.1} MB  {}", entry.size as f64 / 1e6, entry.name);
        sums.push_str(&format!("{}  {}\n", entry.sha256, entry.name));
        entries.push(entry);
    }
    fs::write(output.join("SHA256SUMS"), sums).context("failed to write SHA256SUMS")?;

    let path = output.join(MANIFEST_FILE);
    let Some(keys) = &options.keys else {
        // The manifest of an earlier, signed build would reject these packages.
        let _ = fs::remove_file(path.with_added_extension("sig"));
        let _ = fs::remove_file(path);
        return Ok(());
    };
    let json = encode(&options.version, &options.oldest_compatible_version()?, &entries)?;
    fs::write(&path, json).context("failed to write the manifest")?;
    keys.sign(&path)
}

/// Returns the manifest of the release in `dir`. Fails if its signature or any file is invalid.
pub fn read_verified(dir: &Path, keys: &Keys) -> Result<Manifest> {
    let path = dir.join(MANIFEST_FILE);
    keys.verify(&path)?;
    let manifest: Manifest = serde_json::from_slice(&fs::read(&path)?)?;

    for entry in &manifest.files {
        let file = dir.join(&entry.name);
        ensure!(sha256(&file)? == entry.sha256, "{} does not match its manifest", file.display());
    }
    Ok(manifest)
}

fn describe(artifact: &Artifact) -> Result<Entry> {
    let name = artifact.path.file_name().context("an artifact has no name")?;
    Ok(Entry {
        name: name.display().to_string(),
        architecture: artifact.architecture.map(|architecture| architecture.to_string()),
        format: artifact.format.to_owned(),
        size: fs::metadata(&artifact.path)?.len(),
        sha256: sha256(&artifact.path)?,
    })
}

fn sha256(file: &Path) -> Result<String> {
    let line = process::capture(Command::new("sha256sum").arg("--zero").arg(file))?;
    Ok(line.split(' ').next().unwrap_or_default().to_owned())
}

/// Puts each field and file on a separate line, so that the install script needs no JSON parser.
fn encode(version: &str, oldest_compatible_version: &str, entries: &[Entry]) -> Result<String> {
    let lines = entries.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?;
    let files = lines.join(",\n");
    Ok(format!(
        r#"{{
"version":"{version}",
"oldest_compatible_version":"{oldest_compatible_version}",
"files":[
{files}
]
}}
"#
    ))
}

/// Copies the install script, and fills in its settings.
fn write_script(output: &Path, options: &Options) -> Result<PathBuf> {
    let mut script = fs::read_to_string(workspace::root().join("deploy/release/install.sh"))
        .context("failed to read the install script")?;

    // None of the values can contain a single quote.
    for (name, value) in [
        ("release_version", options.version.clone()),
        ("release_site", options.site_url.clone().unwrap_or_default()),
        ("release_keys", options.keys.as_ref().map(Keys::public_pem).unwrap_or_default()),
    ] {
        let placeholder = format!("\n{name}=\n");
        ensure!(script.contains(&placeholder), "the install script has no setting {name}");
        script = script.replace(&placeholder, &format!("\n{name}='{value}'\n"));
    }

    let path = output.join(SCRIPT_FILE);
    fs::write(&path, script).context("failed to write the install script")?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}
