//! The third-party software in the binaries, and its license notices.
//!
//! Cargo reports which crates are linked, and `cargo deny` checks that their licenses are allowed.
//! The notices are the crates' own files, including those of the C libraries that they contain.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde::Deserialize;

use crate::architecture::Architecture;
use crate::client_platform::ClientPlatform;
use crate::process;
use crate::setup::restic;
use crate::workspace::{self, cargo};

/// Name of the file with all notices.
pub const NOTICES_FILE: &str = "THIRD-PARTY-LICENSES.txt";

/// Lowercase prefixes of the names of files and directories with notices.
const NOTICE_PREFIXES: [&str; 6] =
    ["copying", "copyright", "licence", "license", "notice", "unlicense"];
/// The texts for a component that has no license file, in order of preference.
const STANDARD_TEXTS: [(&str, &str); 3] = [
    ("Apache-2.0", "LICENSE"),
    ("MIT", "deploy/release/licenses/MIT.txt"),
    ("BSD-3-Clause", "deploy/release/licenses/BSD-3-Clause.txt"),
];
/// The JavaScript that the web UI embeds: its directory, and its npm packages with their versions.
const XTERM_DIR: &str = "crates/web-ui/assets/xterm";
const XTERM_PACKAGES: [(&str, &str); 2] =
    [("@xterm/addon-fit", "0.11.0"), ("@xterm/xterm", "6.0.0")];

/// A crate or other software that is part of a binary.
#[derive(Debug)]
pub struct Component {
    pub name: String,
    /// `None` for parts of the toolchain.
    pub version: Option<String>,
    pub origin: Origin,
    /// An SPDX expression.
    pub license: String,
    authors: Vec<String>,
    /// The directory that is searched for notices.
    dir: Option<PathBuf>,
}

/// The distributor of a [`Component`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Workspace,
    CratesIo,
    Npm,
    /// A program that is written in Go, and shipped next to the binaries.
    Go,
    Toolchain,
}

/// The relevant output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    license: Option<String>,
    authors: Vec<String>,
    /// `None` for a crate in this repository.
    source: Option<String>,
    manifest_path: PathBuf,
}

/// Returns the components of the binaries of all platforms.
pub fn list() -> Result<Vec<Component>> {
    let mut components = list_crates()?;

    for (name, version) in XTERM_PACKAGES {
        components.push(Component {
            name: name.to_owned(),
            version: Some(version.to_owned()),
            origin: Origin::Npm,
            license: "MIT".to_owned(),
            authors: Vec::new(),
            dir: Some(workspace::root().join(XTERM_DIR)),
        });
    }

    for architecture in Architecture::ALL {
        components.push(Component {
            name: "github.com/restic/restic".to_owned(),
            version: Some(restic::version(architecture).to_owned()),
            origin: Origin::Go,
            license: "BSD-2-Clause".to_owned(),
            authors: vec![format!("the authors of restic and its modules, for {architecture}")],
            dir: Some(restic::fetch_licenses()?),
        });
    }

    // Only the static `swarmctl` contains musl.
    for (name, license, authors) in [
        ("Rust standard library", "MIT OR Apache-2.0", "The Rust Project Developers"),
        ("musl", "MIT", "Rich Felker, et al."),
    ] {
        components.push(Component {
            name: name.to_owned(),
            version: None,
            origin: Origin::Toolchain,
            license: license.to_owned(),
            authors: vec![authors.to_owned()],
            dir: None,
        });
    }
    Ok(components)
}

/// Returns the content of [`NOTICES_FILE`]. A text that several components share appears once.
pub fn notices(components: &[Component]) -> Result<String> {
    let mut users_by_text = BTreeMap::<String, BTreeSet<String>>::new();
    for component in components.iter().filter(|component| component.origin != Origin::Workspace) {
        for file in component.notice_files()? {
            let text =
                fs::read(&file).with_context(|| format!("failed to read {}", file.display()))?;
            let text = String::from_utf8_lossy(&text).trim().to_owned();
            users_by_text.entry(text).or_default().insert(component.heading());
        }
    }

    let mut sections: Vec<(BTreeSet<String>, String)> =
        users_by_text.into_iter().map(|(text, users)| (users, text)).collect();
    sections.sort();

    let mut notices =
        "The binaries contain the following software. The source of each crate is at\n\
                       https://crates.io/crates/NAME/VERSION.\n"
            .to_owned();
    let rule = "=".repeat(100);
    for (users, text) in sections {
        let users = Vec::from_iter(users).join("\n");
        notices.push_str(&format!("\n{rule}\n{users}\n{rule}\n\n{text}\n"));
    }
    Ok(notices)
}

impl Component {
    fn heading(&self) -> String {
        let mut heading = self.name.clone();
        if let Some(version) = &self.version {
            heading.push_str(&format!(" {version}"));
        }
        heading.push_str(&format!(" ({})", self.license));
        if !self.authors.is_empty() {
            heading.push_str(&format!(", by {}", self.authors.join(", ")));
        }
        heading
    }

    /// Returns the component's own notices, or else the standard text of its license.
    fn notice_files(&self) -> Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        if let Some(dir) = &self.dir {
            find_notices(dir, false, &mut files)?;
        }
        if !files.is_empty() {
            return Ok(files);
        }

        let Some(path) = standard_text(&self.license) else {
            bail!(
                "{} has no license file: add the text of {} to STANDARD_TEXTS",
                self.name,
                self.license
            );
        };
        Ok(vec![workspace::root().join(path)])
    }
}

/// Returns the crates that the binaries link, without those that only run during a build or test.
fn list_crates() -> Result<Vec<Component>> {
    let mut tree = cargo_tree();
    tree.args(["--package", workspace::PROGRAMS]);
    let mut metadata = cargo();
    metadata.args(["metadata", "--locked", "--format-version=1"]);
    for architecture in Architecture::ALL {
        tree.arg(format!("--target={architecture}-unknown-linux-gnu"));
        metadata.arg(format!("--filter-platform={architecture}-unknown-linux-gnu"));
    }

    let mut client_tree = cargo_tree();
    client_tree.args(workspace::CLIENT_FLAGS);
    for platform in ClientPlatform::ALL {
        client_tree.arg(format!("--target={}", platform.target()));
        metadata.arg(format!("--filter-platform={}", platform.target()));
    }

    // Each line starts with `NAME vVERSION`.
    let tree = [process::capture(&mut tree)?, process::capture(&mut client_tree)?].join("\n");
    let mut linked = BTreeSet::new();
    for line in tree.lines() {
        if let Some((name, rest)) = line.split_once(" v") {
            linked.insert((name, rest.split(' ').next().unwrap_or_default()));
        }
    }

    let metadata: Metadata = serde_json::from_str(&process::capture(&mut metadata)?)?;
    let mut components = Vec::new();
    for (name, version) in linked {
        let mut packages = metadata.packages.iter();
        let package = packages.find(|package| package.name == name && package.version == version);
        let package = package.with_context(|| format!("cargo metadata does not list {name}"))?;
        let license = package.license.as_ref().with_context(|| format!("{name} has no license"))?;

        components.push(Component {
            name: package.name.clone(),
            version: Some(package.version.clone()),
            origin: if package.source.is_some() { Origin::CratesIo } else { Origin::Workspace },
            // Old crates separate alternatives with a slash.
            license: license.replace(" / ", "/").replace('/', " OR "),
            authors: package.authors.clone(),
            dir: package.manifest_path.parent().map(Path::to_owned),
        });
    }
    Ok(components)
}

fn cargo_tree() -> Command {
    let mut tree = cargo();
    tree.args(["tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none"]);
    tree
}

/// Adds the notices below `dir` to `files`. In a directory such as `LICENSES`, every file is one.
fn find_notices(dir: &Path, is_notice_dir: bool, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(dir).with_context(|| format!("failed to list {}", dir.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if name.starts_with('.') || name.ends_with(".rs") || name.ends_with(".go") {
            continue;
        }

        let is_notice = is_notice_dir || NOTICE_PREFIXES.iter().any(|p| name.starts_with(p));
        if entry.file_type()?.is_dir() {
            find_notices(&entry.path(), is_notice, files)?;
        } else if is_notice {
            files.push(entry.path());
        }
    }
    Ok(())
}

/// Returns the path of a text that is sufficient for the SPDX expression `license`.
fn standard_text(license: &str) -> Option<&'static str> {
    if license.contains(" AND ") {
        return None;
    }
    let alternatives: Vec<&str> = license.split(" OR ").collect();
    STANDARD_TEXTS.iter().find(|(id, _)| alternatives.contains(id)).map(|(_, path)| *path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standard_text_must_cover_the_license() {
        assert_eq!(standard_text("MPL-2.0 OR MIT OR Apache-2.0"), Some("LICENSE"));
        assert_eq!(standard_text("MIT-0"), None);
        assert_eq!(standard_text("(MIT OR Apache-2.0 OR Zlib) AND Unicode-3.0"), None);
    }

    #[test]
    fn xterm_versions_match_the_assets() {
        let readme = fs::read_to_string(workspace::root().join(XTERM_DIR).join("README.md"));
        let readme = readme.unwrap();
        for (name, version) in XTERM_PACKAGES {
            assert!(readme.contains(&format!("`{name}` {version}")), "{name}");
        }
    }
}
