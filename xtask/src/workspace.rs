//! Where the repository is and which packages it has.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::process;

/// The folder with the workspace's `Cargo.toml`.
pub fn root() -> PathBuf {
    // Cargo sets the variable for what it runs; a binary started by hand is started in the root.
    let ours = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    ours.as_deref().and_then(Path::parent).unwrap_or(Path::new(".")).to_owned()
}

/// What `cargo run` tells this program about its own package.
const OWN_PACKAGE: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

/// `cargo`, in the repository's root. It does not get the variables about this package: ring's build script watches them, and
/// would take itself for changed whenever a developer turns from `cargo xtask` to `cargo build` and back.
pub fn cargo() -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(root());
    let is_own = |name: &str| OWN_PACKAGE.iter().any(|prefix| name.starts_with(prefix));
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_own) {
            command.env_remove(name);
        }
    }
    command
}

/// All programs as the tests use them, built in a quarter of the time that optimised ones take. Returns their folder.
pub fn build_quickly() -> Result<PathBuf> {
    // With fewer programs the libraries would have other features, and the tests would build them all anew.
    process::run(cargo().args(["build", "--locked", "--workspace", "--bins"]))?;
    Ok(metadata()?.target.join("debug"))
}

/// Release builds of all that a cluster and the demo need: the workspace's default members. With another selection, the
/// libraries would have other features, and cargo would build them all anew.
pub fn build_programs() -> Result<()> {
    process::run(cargo().args(["build", "--release", "--locked"]))
}

/// One package of the workspace.
#[derive(Debug, Clone, PartialEq)]
pub struct Package {
    pub name: String,
    /// The path of its folder relative to the root.
    pub folder: String,
    pub dependencies: Vec<Dependency>,
}

/// One entry of a package's dependencies.
#[derive(Debug, Clone, PartialEq)]
pub struct Dependency {
    pub name: String,
    /// Used only by the package's tests.
    pub dev: bool,
}

/// What cargo knows of the workspace.
#[derive(Debug)]
pub struct Metadata {
    pub packages: Vec<Package>,
    pub target: PathBuf,
    /// Sorted names of the binaries that a host needs: those of the default members under
    /// `crates/`. Packages and the test VM both install exactly these.
    pub binaries: Vec<String>,
}

/// Reads the packages of the workspace.
pub fn metadata() -> Result<Metadata> {
    parse(&described(".")?).context("read what cargo metadata says")
}

/// The only package of a folder that is a workspace of its own.
pub fn apart(folder: &str) -> Result<Package> {
    let mut packages = parse(&described(folder)?)?.packages;
    let package = packages.pop().with_context(|| format!("{folder} has no package"))?;
    Ok(Package { folder: folder.to_owned(), ..package })
}

/// What `cargo metadata` says of the workspace in a folder of the repository. It needs no network for that.
pub fn described(folder: &str) -> Result<Value> {
    let mut command = cargo();
    command.args(["metadata", "--no-deps", "--format-version", "1", "--manifest-path"]);
    let text = process::capture(command.arg(format!("{folder}/Cargo.toml")))?;
    serde_json::from_str(&text).context("read what cargo metadata says")
}

fn parse(value: &Value) -> Result<Metadata> {
    let root = string(&value["workspace_root"]);
    let list = value["packages"].as_array().context("there are no packages")?;
    let mut packages: Vec<Package> = list.iter().map(|package| read(package, &root)).collect();
    packages.sort_by(|a, b| a.name.cmp(&b.name));
    let defaults = array(&value["workspace_default_members"]);
    let shipped = list.iter().filter(|package| {
        defaults.contains(&package["id"]) && read(package, &root).folder.starts_with("crates/")
    });
    let mut binaries: Vec<String> = shipped.flat_map(binaries_of).collect();
    binaries.sort();
    Ok(Metadata { packages, target: PathBuf::from(string(&value["target_directory"])), binaries })
}

fn binaries_of(package: &Value) -> impl Iterator<Item = String> {
    let targets = array(&package["targets"]).iter();
    targets.filter(|target| target["kind"][0] == "bin").map(|target| string(&target["name"]))
}

fn array(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn read(package: &Value, root: &str) -> Package {
    let manifest = PathBuf::from(string(&package["manifest_path"]));
    let folder = manifest.parent().unwrap_or(Path::new(""));
    let folder = folder.strip_prefix(root).unwrap_or(folder);
    let dependencies = package["dependencies"].as_array().into_iter().flatten();
    let dependencies = dependencies.map(|dependency| Dependency {
        name: string(&dependency["name"]),
        dev: dependency["kind"] == "dev",
    });
    Package {
        name: string(&package["name"]),
        folder: folder.to_string_lossy().into_owned(),
        dependencies: dependencies.collect(),
    }
}

fn string(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_and_their_dependencies_are_read() {
        let described = serde_json::json!({
            "workspace_root": "/w", "target_directory": "/w/target", "packages": [
            {"name": "a", "manifest_path": "/w/crates/a/Cargo.toml", "dependencies": [
                {"name": "b", "kind": null}, {"name": "c", "kind": "dev"}]}]});
        let metadata = parse(&described).unwrap();
        let dependency = |name: &str, dev| Dependency { name: name.into(), dev };
        assert_eq!(
            metadata.packages,
            [Package {
                name: "a".into(),
                folder: "crates/a".into(),
                dependencies: vec![dependency("b", false), dependency("c", true)],
            }]
        );
        assert_eq!(metadata.target, PathBuf::from("/w/target"));
    }

    #[test]
    fn shipped_binaries_are_those_of_default_members_under_crates() {
        let package = |id: &str, directory: &str| {
            serde_json::json!({
                "id": id, "name": id, "manifest_path": format!("/w/{directory}/Cargo.toml"),
                "targets": [{"kind": ["lib"], "name": id},
                    {"kind": ["bin"], "name": format!("{id}d")}]})
        };
        let described = serde_json::json!({
            "workspace_root": "/w", "workspace_default_members": ["a", "demo"],
            "packages": [package("a", "crates/a"), package("b", "crates/b"),
                package("demo", "deploy/demo")]});
        assert_eq!(parse(&described).unwrap().binaries, ["ad"]);
    }
}
