//! Workspace location, metadata and build commands.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::process;

/// Returns the directory that contains the workspace's `Cargo.toml`.
pub fn root() -> PathBuf {
    // Cargo sets this variable for `cargo run`. If the binary is run directly, assume that the current directory is the root.
    let manifest_dir = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    manifest_dir.as_deref().and_then(Path::parent).unwrap_or(Path::new(".")).to_owned()
}

/// Prefixes of the environment variables that `cargo run` sets for this package.
const PACKAGE_ENV_PREFIXES: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

/// Returns a `cargo` command that runs in the repository root. The environment variables that Cargo set for xtask are
/// removed, because ring's build script tracks them and would rerun on every switch between `cargo xtask` and `cargo
/// build`.
pub fn cargo() -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(root());
    let is_package_var =
        |name: &str| PACKAGE_ENV_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_package_var) {
            command.env_remove(name);
        }
    }
    command
}

/// Builds the default workspace members in debug mode, without test-only features, and returns the directory of the
/// binaries. This is about four times faster than a release build.
pub fn build_debug() -> Result<PathBuf> {
    // Recording incremental state slows down a first build.
    process::run(cargo().args(["build", "--locked"]).env("CARGO_INCREMENTAL", "0"))?;
    Ok(metadata()?.target_dir.join("debug"))
}

/// Builds the default workspace members, which cover a cluster and the demo, in release mode. A different selection
/// would enable different features and rebuild all libraries.
pub fn build_release() -> Result<()> {
    process::run(cargo().args(["build", "--release", "--locked"]))
}

/// Creates a directory for build output, and removes any previous content.
pub fn create_empty_dir(path: &Path) -> Result<()> {
    if path.exists() {
        std::fs::remove_dir_all(path)
            .with_context(|| format!("failed to remove {}", path.display()))?;
    }
    std::fs::create_dir_all(path).with_context(|| format!("failed to create {}", path.display()))
}

/// A workspace package.
#[derive(Debug, Clone, PartialEq)]
pub struct Package {
    pub name: String,
    /// Package directory relative to the repository root.
    pub dir: String,
    pub dependencies: Vec<Dependency>,
}

/// A dependency of a package.
#[derive(Debug, Clone, PartialEq)]
pub struct Dependency {
    pub name: String,
    /// Whether this is a dev-dependency.
    pub is_dev: bool,
}

/// Parsed output of `cargo metadata`.
#[derive(Debug)]
pub struct Metadata {
    pub packages: Vec<Package>,
    pub target_dir: PathBuf,
    /// Sorted names of the binaries installed on a host: the binaries of the default members under `crates/`. Used for
    /// packaging and for the test VM.
    pub binaries: Vec<String>,
}

/// Reads the workspace metadata. Does not require network access.
pub fn metadata() -> Result<Metadata> {
    let text = process::capture(cargo().args(["metadata", "--no-deps", "--format-version", "1"]))?;
    let value = serde_json::from_str(&text).context("cargo metadata printed invalid JSON")?;
    parse(&value).context("failed to parse cargo metadata")
}

fn parse(value: &Value) -> Result<Metadata> {
    let root = json_string(&value["workspace_root"]);
    let list = value["packages"].as_array().context("metadata contains no packages")?;
    let mut packages: Vec<Package> =
        list.iter().map(|package| parse_package(package, &root)).collect();
    packages.sort_by(|a, b| a.name.cmp(&b.name));
    let defaults = json_array(&value["workspace_default_members"]);
    let shipped = list.iter().filter(|package| {
        defaults.contains(&package["id"])
            && parse_package(package, &root).dir.starts_with("crates/")
    });
    let mut binaries: Vec<String> = shipped.flat_map(binary_names).collect();
    binaries.sort();
    Ok(Metadata {
        packages,
        target_dir: PathBuf::from(json_string(&value["target_directory"])),
        binaries,
    })
}

fn binary_names(package: &Value) -> impl Iterator<Item = String> {
    let targets = json_array(&package["targets"]).iter();
    targets.filter(|target| target["kind"][0] == "bin").map(|target| json_string(&target["name"]))
}

fn json_array(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn parse_package(package: &Value, root: &str) -> Package {
    let manifest = PathBuf::from(json_string(&package["manifest_path"]));
    let dir = manifest.parent().unwrap_or(Path::new(""));
    let dir = dir.strip_prefix(root).unwrap_or(dir);
    let dependencies = package["dependencies"].as_array().into_iter().flatten();
    let dependencies = dependencies.map(|dependency| Dependency {
        name: json_string(&dependency["name"]),
        is_dev: dependency["kind"] == "dev",
    });
    Package {
        name: json_string(&package["name"]),
        dir: dir.to_string_lossy().into_owned(),
        dependencies: dependencies.collect(),
    }
}

fn json_string(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_packages_and_dependencies() {
        let raw = serde_json::json!({
            "workspace_root": "/w", "target_directory": "/w/target", "packages": [
            {"name": "a", "manifest_path": "/w/crates/a/Cargo.toml", "dependencies": [
                {"name": "b", "kind": null}, {"name": "c", "kind": "dev"}]}]});
        let metadata = parse(&raw).unwrap();
        let dependency = |name: &str, is_dev| Dependency { name: name.into(), is_dev };
        assert_eq!(
            metadata.packages,
            [Package {
                name: "a".into(),
                dir: "crates/a".into(),
                dependencies: vec![dependency("b", false), dependency("c", true)],
            }]
        );
        assert_eq!(metadata.target_dir, PathBuf::from("/w/target"));
    }

    #[test]
    fn binaries_come_from_default_members_under_crates() {
        let package = |id: &str, directory: &str| {
            serde_json::json!({
                "id": id, "name": id, "manifest_path": format!("/w/{directory}/Cargo.toml"),
                "targets": [{"kind": ["lib"], "name": id},
                    {"kind": ["bin"], "name": format!("{id}d")}]})
        };
        let raw = serde_json::json!({
            "workspace_root": "/w", "workspace_default_members": ["a", "demo"],
            "packages": [package("a", "crates/a"), package("b", "crates/b"),
                package("demo", "deploy/demo")]});
        assert_eq!(parse(&raw).unwrap().binaries, ["ad"]);
    }
}
