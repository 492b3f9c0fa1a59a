//! The software bill of materials, in the CycloneDX format. Syft generates it from a copy of
//! `Cargo.lock` that has only the crates in the binaries.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::package::dependencies::{Component, Origin};
use crate::setup::tools;
use crate::{process, workspace};

const LOCK_ENTRY: &str = "[[package]]\n";

/// Writes the SBOM of a release to `path`. `scratch` is an empty directory.
pub fn write(components: &[Component], version: &str, scratch: &Path, path: &Path) -> Result<()> {
    let lock = fs::read_to_string(workspace::root().join("Cargo.lock"))?;
    fs::write(scratch.join("Cargo.lock"), filter_lock(&lock, components))?;

    tools::install(&["syft"])?;
    let mut syft = tools::command("syft");
    syft.env("SYFT_CHECK_FOR_APP_UPDATE", "false");
    syft.arg("scan").arg(format!("dir:{}", scratch.display()));
    syft.args(["--override-default-catalogers=rust-cargo-lock-cataloger"]);
    syft.args(["--select-catalogers=-file", "--output=cyclonedx-json", "--quiet"]);
    syft.args(["--source-name", "swarm", "--source-version", version]);
    let mut sbom: Value = serde_json::from_str(&process::capture(&mut syft)?)?;

    let entries = sbom["components"].as_array_mut().context("Syft found no crates")?;
    for component in components {
        complete(entries, component)?;
    }
    fs::write(path, serde_json::to_string_pretty(&sbom)?).context("failed to write the SBOM")
}

/// Adds what `Cargo.lock` does not record: the license of a crate, or a component that is no crate.
fn complete(entries: &mut Vec<Value>, component: &Component) -> Result<()> {
    let Component { name, origin, license, .. } = component;
    let version = component.version.as_deref().unwrap_or_default();
    let licenses = json!([{ "expression": license }]);

    match origin {
        Origin::Workspace | Origin::CratesIo => {
            let entry = entries.iter_mut().find(|e| e["name"] == *name && e["version"] == version);
            entry.with_context(|| format!("Syft did not report {name}"))?["licenses"] = licenses;
        }
        Origin::Npm => {
            let purl = format!("pkg:npm/{}@{version}", name.replace('@', "%40"));
            entries.push(json!({
                "type": "library", "name": name, "version": version, "purl": purl,
                "licenses": licenses,
            }));
        }
        Origin::Go => {
            let purl = format!("pkg:golang/{name}@v{version}");
            entries.push(json!({
                "type": "application", "name": name, "version": version, "purl": purl,
                "licenses": licenses,
            }));
        }
        Origin::Toolchain => {
            entries.push(json!({ "type": "library", "name": name, "licenses": licenses }));
        }
    }
    Ok(())
}

/// Returns the header of a lock file and the entries of the `components`.
fn filter_lock(lock: &str, components: &[Component]) -> String {
    let mut starts = Vec::new();
    for Component { name, version, .. } in components {
        starts.extend(version.as_ref().map(|v| format!("name = \"{name}\"\nversion = \"{v}\"\n")));
    }

    let mut parts = lock.split(LOCK_ENTRY);
    let mut kept = Vec::from_iter(parts.next());
    kept.extend(parts.filter(|entry| starts.iter().any(|start| entry.starts_with(start))));
    kept.join(LOCK_ENTRY)
}
