//! Parses the entries of `Binds` and `VolumesFrom`.

use std::collections::BTreeMap;

use swarm_engine::{Mount, MountKind, MountOptions, Propagation, clean_path};

use super::{InvalidMount, parse_target};
use crate::error::{Error, Result};

/// The comma-separated options of an entry.
#[derive(Default)]
struct Mode {
    read_only: Option<bool>,
    nocopy: Option<bool>,
    propagation: Option<Propagation>,
}

impl Mode {
    /// Fails if an option is unknown or contradicts another one.
    fn parse(text: &str) -> Result<Self> {
        let mut mode = Self::default();
        for option in text.split(',').filter(|option| !option.is_empty()) {
            // `replace` returns the previous value, so an option that is set twice is invalid.
            let is_valid = match option {
                "ro" | "rw" => mode.read_only.replace(option == "ro").is_none(),
                "nocopy" => mode.nocopy.replace(true).is_none(),
                // These have no effect without SELinux and outside Docker Desktop.
                "z" | "Z" | "consistent" | "cached" | "delegated" => true,
                name => Propagation::from_mount_option(name)
                    .is_some_and(|propagation| mode.propagation.replace(propagation).is_none()),
            };
            if !is_valid {
                return Err(invalid_mode(text));
            }
        }
        Ok(mode)
    }
}

fn invalid_mode(text: &str) -> Error {
    Error::invalid(format!("invalid mode: {text}"))
}

/// Parses `[SOURCE:]TARGET[:OPTIONS]`. A source that starts with a slash is a host path; any other
/// source is a volume name.
pub(super) fn parse(text: &str, volume_driver: &str) -> Result<Mount> {
    let invalid_spec = format!("invalid volume specification: '{text}'");
    let (source, target, mode_text) = match text.split(':').collect::<Vec<_>>()[..] {
        ["", ..] => return Err(Error::invalid(invalid_spec)),
        [target] => ("", target, ""),
        // With two parts, `TARGET:OPTIONS` is not allowed.
        [source, target] if Mode::parse(target).is_err() => (source, target, ""),
        [source, target, mode] => (source, target, mode),
        _ => return Err(Error::invalid(invalid_spec)),
    };

    let Mode { read_only, nocopy, propagation } = Mode::parse(mode_text)?;
    let is_bind = source.starts_with('/');
    let read_only = read_only.unwrap_or(false);

    let invalid = |reason: InvalidMount| {
        let kind = if is_bind { "bind" } else { "volume" };
        Error::invalid(format!("{invalid_spec}: invalid mount config for type {kind:?}: {reason}"))
    };
    let target = parse_target(target).map_err(invalid)?;
    if is_bind && nocopy.is_some() {
        return Err(invalid(InvalidMount::UnexpectedField("VolumeOptions")));
    }
    if !is_bind && propagation.is_some() {
        return Err(invalid(InvalidMount::UnexpectedField("BindOptions")));
    }

    let kind = if is_bind {
        MountKind::Bind {
            source: clean_path(source),
            read_only,
            propagation: propagation.unwrap_or_default(),
            recursive: true,
        }
    } else {
        MountKind::Volume {
            name: source.to_owned(),
            read_only,
            nocopy: nocopy.is_some(),
            labels: BTreeMap::new(),
            driver: volume_driver.to_owned(),
            options: BTreeMap::new(),
        }
    };
    let options = MountOptions {
        create_source: is_bind,
        has_explicit_propagation: propagation.is_some(),
        mode: Some(mode_text.to_owned()).filter(|mode| !mode.is_empty()),
        ..MountOptions::default()
    };
    Ok(Mount { target, kind, options })
}

/// Parses `CONTAINER[:ro|rw]` into the container and a read-only flag.
pub(super) fn parse_volumes_from(text: &str) -> Result<(String, bool)> {
    if text.is_empty() {
        return Err(Error::invalid("volumes-from specification cannot be an empty string"));
    }

    let (container, mode_text) = text.split_once(':').unwrap_or((text, ""));
    match Mode::parse(mode_text)? {
        Mode { read_only, nocopy: None, propagation: None } => {
            Ok((container.to_owned(), read_only.unwrap_or(false)))
        }
        _ => Err(invalid_mode(mode_text)),
    }
}
