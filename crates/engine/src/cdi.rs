//! Container Device Interface (CDI) support for devices such as GPUs. A vendor's spec file lists
//! the requirements of each device: device nodes, host libraries, environment variables and hooks.
//!
//! `edits` has the spec format and the resulting container edits.

mod edits;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use edits::Edits;

use edits::{CdiSpec, EditError};
use swarm_image::excerpt;

/// Default directories of CDI spec files. The second directory is cleared on reboot and takes
/// precedence.
pub const DEFAULT_SPEC_DIRS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// Maximum size of a spec file in bytes. A host with hundreds of GPUs needs a few hundred
/// kilobytes.
const MAX_SPEC_SIZE: u64 = 4 << 20;

/// The reason why the requested devices cannot be added to a container.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResolveError {
    #[error(transparent)]
    Unresolvable(UnresolvableDevices),
    #[error(transparent)]
    Edit(#[from] EditError),
}

/// Devices that no spec file defines, or that several do.
#[derive(Debug, thiserror::Error)]
pub(crate) struct UnresolvableDevices {
    names: Vec<String>,
    is_ambiguous: bool,
    /// The files that failed to load. One of them may define a missing device.
    invalid_files: Vec<(PathBuf, Arc<SpecError>)>,
}

impl fmt::Display for UnresolvableDevices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unresolvable CDI devices {}", self.names.join(", "))?;
        if self.is_ambiguous {
            f.write_str(" (defined in multiple spec files)")?;
        }
        for (path, error) in &self.invalid_files {
            write!(f, "; {}: {error}", path.display())?;
        }
        Ok(())
    }
}

/// The reason why a spec file cannot be loaded.
#[derive(Debug, thiserror::Error)]
enum SpecError {
    #[error("file exceeds the maximum size of {MAX_SPEC_SIZE} bytes")]
    TooLarge,
    #[error("cdiVersion {0} is not supported: expected 0.x or 1.x")]
    UnsupportedVersion(String),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("invalid YAML: {0}")]
    Yaml(Box<serde_saphyr::Error>),
}

/// Returns whether `text` is a qualified CDI device name: `vendor.com/class=name`.
pub fn is_qualified_name(text: &str) -> bool {
    let Some((kind, device)) = text.split_once('=') else { return false };
    let Some((vendor, class)) = kind.split_once('/') else { return false };
    is_valid_part(vendor, "-_.") && is_valid_part(class, "-_.") && is_valid_part(device, "-_.:")
}

fn is_valid_part(text: &str, extra_chars: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || extra_chars.contains(c))
}

/// Returns the first of `kinds` (`vendor.com/class`) for which this node has a device. Performs
/// blocking I/O.
pub fn first_available_kind<'k>(dirs: &[PathBuf], kinds: &[&'k str]) -> Option<&'k str> {
    let registry = Registry::load(dirs);
    kinds.iter().copied().find(|kind| registry.devices.keys().any(|name| has_kind(name, kind)))
}

/// Returns the qualified names of the usable devices on this node. Performs blocking I/O.
pub fn device_names(dirs: &[PathBuf]) -> Vec<String> {
    let devices = Registry::load(dirs).devices.into_iter();
    devices.filter(|(_, location)| location.is_some()).map(|(name, _)| name).collect()
}

fn has_kind(name: &str, kind: &str) -> bool {
    name.strip_prefix(kind).is_some_and(|rest| rest.starts_with('='))
}

/// Returns the container edits for the named devices, based on the current spec files. Performs
/// blocking I/O.
pub(crate) fn resolve(dirs: &[PathBuf], names: &[String]) -> Result<Edits, ResolveError> {
    if names.is_empty() {
        return Ok(Edits::default());
    }
    Registry::load(dirs).resolve(names)
}

/// All CDI devices defined on a node.
#[derive(Default)]
struct Registry {
    specs: Vec<CdiSpec>,
    /// Maps device names to an index into `specs` and an index into that spec's devices. `None` if
    /// two files in the same directory define the name.
    devices: BTreeMap<String, Option<(usize, usize)>>,
    /// The spec files that failed to load.
    errors: Vec<(PathBuf, Arc<SpecError>)>,
}

impl Registry {
    fn load(dirs: &[impl AsRef<Path>]) -> Self {
        let mut registry = Self::default();
        for dir in dirs {
            let mut paths: Vec<PathBuf> =
                fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path()).collect();
            paths.sort();

            let mut names_in_dir = BTreeSet::new();
            for path in paths {
                let extension = path.extension().and_then(|extension| extension.to_str());
                let Some(format @ ("json" | "yaml")) = extension else { continue };
                match read_spec(&path, format) {
                    Ok(file) => registry.add(file, &mut names_in_dir),
                    Err(error) => registry.errors.push((path, Arc::new(error))),
                }
            }
        }
        registry
    }

    /// Adds a spec. `names_in_dir` contains the device names already defined in the same directory.
    fn add(&mut self, spec: CdiSpec, names_in_dir: &mut BTreeSet<String>) {
        for (index, name) in spec.device_names().enumerate() {
            let is_unique = names_in_dir.insert(name.clone());
            let location = is_unique.then_some((self.specs.len(), index));
            self.devices.insert(name, location);
        }
        self.specs.push(spec);
    }

    fn resolve(&self, names: &[String]) -> Result<Edits, ResolveError> {
        let mut locations = Vec::new();
        let mut missing = Vec::new();
        for name in names {
            match self.devices.get(name) {
                Some(Some(location)) => locations.push(*location),
                _ => missing.push(excerpt(name)),
            }
        }
        if !missing.is_empty() {
            return Err(ResolveError::Unresolvable(UnresolvableDevices {
                is_ambiguous: missing.iter().any(|name| self.devices.contains_key(name)),
                names: missing,
                invalid_files: self.errors.clone(),
            }));
        }

        let mut edits = Edits::default();
        let mut used_specs = BTreeSet::new();
        for (spec_index, device_index) in locations {
            let spec = &self.specs[spec_index];
            if used_specs.insert(spec_index) {
                edits.add(spec.common_edits())?;
            }
            edits.add(spec.device_edits(device_index))?;
        }
        Ok(edits)
    }
}

fn read_spec(path: &Path, format: &str) -> Result<CdiSpec, SpecError> {
    let mut text = String::new();
    File::open(path)?.take(MAX_SPEC_SIZE + 1).read_to_string(&mut text)?;
    if text.len() as u64 > MAX_SPEC_SIZE {
        return Err(SpecError::TooLarge);
    }

    let content = match format {
        "json" => serde_json::from_str(&text)?,
        _ => parse_yaml(&text)?,
    };
    CdiSpec::from_value(content)
}

/// Parses a YAML document. A number with a leading zero is octal, because it can be a file mode.
fn parse_yaml(text: &str) -> Result<serde_json::Value, SpecError> {
    let options = serde_saphyr::options! {
        legacy_octal_numbers: true,
        strict_booleans: true,
        with_snippet: false,
    };
    serde_saphyr::from_str_with_options(text, options)
        .map_err(|error| SpecError::Yaml(Box::new(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const YAML: &str = r#"---
cdiVersion: "0.5.0"
kind: vendor.com/gpu
containerEdits:
  env: [VENDOR=yes]
devices:
- name: "0"
  containerEdits:
    deviceNodes:
    - path: /dev/gpu0
      hostPath: /dev/null
- name: all
  containerEdits:
    env:
    - VENDOR=all
"#;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn parses_the_scalars_of_a_spec() {
        let value = parse_yaml("a: [1, \"1\", 0666, 0.6.0, no]").unwrap();
        assert_eq!(value, serde_json::json!({"a": [1, "1", 438, "0.6.0", "no"]}));
        assert!(parse_yaml("a: [").is_err());
    }

    #[test]
    fn applies_device_edits_and_common_edits_once() {
        let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(first.path().join("a.yaml"), YAML).unwrap();
        fs::write(first.path().join("notes.txt"), "no description").unwrap();
        let registry = Registry::load(&[first.path(), second.path()]);
        let edits = registry.resolve(&names(&["vendor.com/gpu=0", "vendor.com/gpu=all"])).unwrap();
        assert_eq!(edits.env, ["VENDOR=yes", "VENDOR=all"]);
        assert_eq!(edits.devices[0].source, Path::new("/dev/null"));
        let unknown = registry.resolve(&names(&["vendor.com/gpu=7"])).unwrap_err().to_string();
        assert_eq!(unknown, "unresolvable CDI devices vendor.com/gpu=7");

        fs::write(second.path().join("b.yaml"), YAML.replace("=all", "=new")).unwrap();
        let edits = |registry: &Registry| registry.resolve(&names(&["vendor.com/gpu=all"]));
        let registry = Registry::load(&[first.path(), second.path()]);
        assert_eq!(edits(&registry).unwrap().env, ["VENDOR=yes", "VENDOR=new"]);
        fs::write(second.path().join("c.yaml"), YAML).unwrap();
        fs::write(second.path().join("d.json"), "{").unwrap();
        let registry = Registry::load(&[first.path(), second.path()]);
        let error = edits(&registry).unwrap_err().to_string();
        assert!(error.contains("multiple spec files") && error.contains("d.json: EOF"), "{error}");
    }

    #[test]
    fn validates_qualified_device_names() {
        for name in ["vendor.com/class=name", "nvidia.com/gpu=0:1", "a/b=GPU-1"] {
            assert!(is_qualified_name(name), "{name}");
        }
        for other in ["/dev/kvm", "vendor.com/class", "/dev/a=b", "vendor.com/a/b=c", "a/b="] {
            assert!(!is_qualified_name(other), "{other}");
        }
        assert!(has_kind("nvidia.com/gpu=0", "nvidia.com/gpu") && !has_kind("a/gpus=0", "a/gpu"));
    }
}
