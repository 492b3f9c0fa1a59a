//! Parser for `--mount` values such as `type=volume,source=data,target=/data,readonly`.

use std::collections::BTreeMap;

use swarm_api::Mount;
pub use swarm_api::container::mount::*;
use swarm_api::text::size;

/// Validates the options of a volume. If the local driver has any, `type` and `device` are required
/// and `o` is optional. A plugin validates its own options when it creates the volume.
pub fn check_volume_options(
    driver: &str,
    options: &BTreeMap<String, String>,
) -> Result<(), MountError> {
    if !is_local_driver(driver) || options.is_empty() {
        return Ok(());
    }
    if let Some(key) = options.keys().find(|key| !["type", "o", "device"].contains(&key.as_str())) {
        return Err(MountError::VolumeOption(format!("invalid option: {key:?}")));
    }

    for required in ["type", "device"] {
        if options.get(required).is_none_or(String::is_empty) {
            let reason = format!("missing required option: {required:?}");
            return Err(MountError::VolumeOption(reason));
        }
    }
    Ok(())
}

/// Rejects a subpath that is absolute or leaves its volume or image. Symlinks are checked when it
/// is mounted.
pub fn check_subpath(subpath: &str) -> Result<(), MountError> {
    if subpath.starts_with('/') || subpath.contains('\0') {
        return Err(MountError::Subpath);
    }

    let mut depth = 0_usize;
    for name in subpath.split('/') {
        match name {
            "" | "." => {}
            ".." => depth = depth.checked_sub(1).ok_or(MountError::Subpath)?,
            _ => depth += 1,
        }
    }
    Ok(())
}

/// Validates the subpath and the read-only options of a mount.
pub fn check_options(mount: &Mount) -> Result<(), MountError> {
    if !mount.volume_subpath.is_empty() && mount.source.is_empty() {
        return Err(MountError::AnonymousSubpath);
    }
    if mount.bind_read_only_nonrecursive && mount.bind_read_only_force_recursive {
        return Err(MountError::RecursionConflict);
    }
    if !mount.image_subpath.is_empty() && mount.r#type() != Type::Image {
        let kind = mount.r#type().as_str().to_owned();
        return Err(MountError::OptionTypeMismatch { prefix: "image", kind });
    }
    check_subpath(&mount.image_subpath)?;
    check_subpath(&mount.volume_subpath)
}

/// Validates a tmpfs option other than the size and mode.
pub fn check_tmpfs_option(option: &str) -> Result<(), MountError> {
    let is_valid = match option.split_once('=') {
        Some(("uid" | "gid" | "nr_inodes", value)) => value.parse::<u32>().is_ok(),
        _ => matches!(option, "exec" | "noexec"),
    };
    if is_valid {
        Ok(())
    } else {
        Err(invalid_value("tmpfs option", option, "expected exec, uid=N, gid=N or nr_inodes=N"))
    }
}

/// Error returned for an invalid mount specification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MountError {
    /// A field is missing its required value.
    #[error("invalid field '{0}' must be a key=value pair")]
    NoValue(String),
    /// A field has an unknown key.
    #[error("unknown option '{key}' in '{field}'")]
    UnknownOption {
        /// The unknown key.
        key: String,
        /// The field that contains the key.
        field: String,
    },
    /// A field has an invalid value.
    #[error("invalid value for {key}: {value}: {allowed}")]
    Value {
        /// The field key.
        key: String,
        /// The invalid value.
        value: String,
        /// Description of the allowed values.
        allowed: &'static str,
    },
    /// An option does not apply to the mount type.
    #[error("cannot mix '{prefix}-*' options with mount type '{kind}'")]
    OptionTypeMismatch {
        /// Option prefix: `bind`, `volume`, `tmpfs` or `image`.
        prefix: &'static str,
        /// The mount type.
        kind: String,
    },
    /// The target is missing.
    #[error("target is required")]
    NoTarget,
    /// A bind mount has no source.
    #[error("source is required for a bind mount")]
    NoSource,
    /// An image mount has no source.
    #[error("source is required for an image mount")]
    NoImage,
    /// A subpath is absolute or leaves the volume.
    #[error("subpath must be a relative path within the volume")]
    Subpath,
    /// An anonymous volume has a subpath, which cannot exist yet.
    #[error("must not set Subpath when using anonymous volumes")]
    AnonymousSubpath,
    /// Submounts are requested to be both writable and read-only.
    #[error("mount options conflict: ReadOnlyNonRecursive && ReadOnlyForceRecursive")]
    RecursionConflict,
    /// A mount type or option is not supported. The second field is a hint for the user.
    #[error("{0} is not supported: {1}")]
    Unsupported(String, &'static str),
    /// The local volume driver options are invalid.
    #[error(
        "volume options: {0}: expected type, o and device, such as type=nfs, o=addr=10.0.0.9,rw, \
         device=:/export"
    )]
    VolumeOption(String),
    /// A quoted field is not terminated correctly.
    #[error("invalid field '{0}': unterminated quote")]
    UnterminatedQuote(String),
}

/// Parses a `--mount` value.
pub fn parse_csv(text: &str) -> Result<Mount, MountError> {
    let mut builder = MountBuilder::default();
    for field in split_fields(text)? {
        builder.parse_field(&field)?;
    }
    builder.finish()
}

/// Splits `text` at commas, except within double quotes: `"volume-opt=o=addr=10.0.0.9,rw"`.
pub fn split_fields(text: &str) -> Result<Vec<String>, MountError> {
    let mut fields = Vec::new();
    let mut rest = Some(text);
    while let Some(text) = rest {
        let Some(quoted) = text.strip_prefix('"') else {
            let (field, remainder) = text.split_once(',').unzip();
            fields.push(field.unwrap_or(text).to_owned());
            rest = remainder;
            continue;
        };

        let unclosed = || MountError::UnterminatedQuote(text.to_owned());
        // A doubled quote is an escaped quote. Mask those with two other bytes to find the closing
        // quote at the same offset.
        let masked = quoted.replace("\"\"", "\0\0");
        let end = masked.find('"').ok_or_else(unclosed)?;
        fields.push(quoted[..end].replace("\"\"", "\""));
        rest = match &quoted[end + 1..] {
            "" => None,
            remainder => Some(remainder.strip_prefix(',').ok_or_else(unclosed)?),
        };
    }
    Ok(fields)
}

#[derive(Default)]
struct MountBuilder {
    mount: Mount,
    // Option prefixes encountered so far: `bind`, `volume`, `tmpfs` or `image`.
    seen_prefixes: Vec<&'static str>,
}

impl MountBuilder {
    fn parse_field(&mut self, field: &str) -> Result<(), MountError> {
        let (key, value) = match field.split_once('=') {
            Some((key, value)) => (key.to_ascii_lowercase(), Some(value)),
            None => (field.to_ascii_lowercase(), None),
        };
        let key = key.as_str();
        let value = match (key, value) {
            (_, Some(value)) => value,
            ("readonly" | "ro" | "volume-nocopy" | "bind-create-src", None) => "true",
            (_, None) => return Err(MountError::NoValue(field.to_owned())),
        };

        let mount = &mut self.mount;
        match key {
            "type" => mount.set_type(parse_type(value)?),
            "source" | "src" => mount.source = value.to_owned(),
            "target" | "dst" | "destination" => mount.target = value.to_owned(),
            "readonly" | "ro" => mount.read_only = parse_bool(key, value)?,
            // `consistency` applies only to Docker Desktop and is ignored.
            "consistency" => {}

            "bind-propagation" => mount.bind_propagation = parse_propagation(value)?,
            "bind-nonrecursive" => mount.bind_nonrecursive = parse_bool(key, value)?,
            "bind-recursive" => set_bind_recursion(mount, value)?,
            "bind-create-src" => mount.bind_create_source = parse_bool(key, value)?,

            "volume-nocopy" => mount.volume_nocopy = parse_bool(key, value)?,
            "volume-label" => insert_pair(&mut mount.volume_labels, value),
            "volume-driver" => mount.volume_driver = value.to_owned(),
            "volume-opt" => insert_pair(&mut mount.volume_driver_opts, value),
            "volume-subpath" => mount.volume_subpath = value.to_owned(),

            "tmpfs-size" => {
                mount.tmpfs_size_bytes = size::parse_ram(value)
                    .map_err(|_| invalid_value(key, value, "expected a size such as 64m"))?;
            }
            "tmpfs-mode" => {
                mount.tmpfs_mode = u32::from_str_radix(value, 8).map_err(|_| {
                    invalid_value(key, value, "expected an octal mode such as 1777")
                })?;
            }

            "image-subpath" => mount.image_subpath = value.to_owned(),
            _ => return Err(MountError::UnknownOption { key: key.into(), field: field.into() }),
        }

        // The type may follow its options, so `finish` checks that they match.
        let prefix =
            ["bind", "volume", "tmpfs", "image"].into_iter().find(|prefix| key.starts_with(prefix));
        self.seen_prefixes.extend(prefix);
        Ok(())
    }

    fn finish(self) -> Result<Mount, MountError> {
        let kind = self.mount.r#type().as_str();
        if let Some(prefix) = self.seen_prefixes.iter().find(|prefix| **prefix != kind) {
            return Err(MountError::OptionTypeMismatch { prefix, kind: kind.to_owned() });
        }
        if self.mount.target.is_empty() {
            return Err(MountError::NoTarget);
        }
        if self.mount.source.is_empty() && self.mount.r#type() == Type::Bind {
            return Err(MountError::NoSource);
        }
        if self.mount.source.is_empty() && self.mount.r#type() == Type::Image {
            return Err(MountError::NoImage);
        }

        check_volume_options(&self.mount.volume_driver, &self.mount.volume_driver_opts)?;
        check_options(&self.mount)?;
        Ok(self.mount)
    }
}

fn parse_type(value: &str) -> Result<Type, MountError> {
    match value.to_ascii_lowercase().as_str() {
        "volume" => Ok(Type::Volume),
        "bind" => Ok(Type::Bind),
        "tmpfs" => Ok(Type::Tmpfs),
        "image" => Ok(Type::Image),
        other @ ("npipe" | "cluster") => {
            let hint = "expected volume, bind, tmpfs or image";
            Err(MountError::Unsupported(format!("mount type '{other}'"), hint))
        }
        _ => Err(invalid_value("type", value, "must be volume, bind, tmpfs or image")),
    }
}

fn parse_propagation(value: &str) -> Result<String, MountError> {
    match value {
        "private" | "rprivate" | "slave" | "rslave" | "shared" | "rshared" => Ok(value.to_owned()),
        _ => Err(invalid_value(
            "bind-propagation",
            value,
            "must be [r]private, [r]slave or [r]shared",
        )),
    }
}

fn set_bind_recursion(mount: &mut Mount, value: &str) -> Result<(), MountError> {
    match value {
        "enabled" => mount.bind_nonrecursive = false,
        "disabled" => mount.bind_nonrecursive = true,
        "writable" => mount.bind_read_only_nonrecursive = true,
        "readonly" => mount.bind_read_only_force_recursive = true,
        _ => {
            let allowed = "must be enabled, disabled, writable or readonly";
            return Err(invalid_value("bind-recursive", value, allowed));
        }
    }
    Ok(())
}

/// Inserts `KEY=VALUE`, or `KEY` with an empty value.
fn insert_pair(map: &mut BTreeMap<String, String>, pair: &str) {
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    map.insert(key.to_owned(), value.to_owned());
}

fn invalid_value(key: &str, value: &str, allowed: &'static str) -> MountError {
    MountError::Value { key: key.to_owned(), value: value.to_owned(), allowed }
}

fn parse_bool(key: &str, value: &str) -> Result<bool, MountError> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(invalid_value(key, value, "must be true or false")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_type_defaults_to_volume() {
        let mount = parse_csv("source=v1,destination=/b").unwrap();
        assert_eq!((mount.r#type(), mount.source.as_str()), (Type::Volume, "v1"));
        let mount = parse_csv("type=bind,source=/a,target=/b,readonly").unwrap();
        assert!(mount.r#type() == Type::Bind && mount.read_only);
        assert!(!parse_csv("type=bind,source=/a,target=/b,ro=0").unwrap().read_only);
    }

    #[test]
    fn parses_repeated_and_empty_volume_labels() {
        let mount = parse_csv("type=volume,target=/b,volume-label=k=v,volume-label=e=").unwrap();
        assert_eq!(mount.volume_labels["k"], "v");
        assert_eq!(mount.volume_labels["e"], "");
    }

    #[test]
    fn quoted_fields_may_contain_commas() {
        let text = "source=v,target=/b,volume-opt=type=nfs,\"volume-opt=o=addr=10.0.0.9,rw\",\
                    volume-opt=device=:/x";
        let mount = parse_csv(text).unwrap();
        let options: Vec<_> =
            mount.volume_driver_opts.iter().map(|(k, v)| format!("{k}={v}")).collect();
        assert_eq!(options, ["device=:/x", "o=addr=10.0.0.9,rw", "type=nfs"]);
        let mount = parse_csv("\"target=/a\"\"b,c\"").unwrap();
        assert_eq!(mount.target, "/a\"b,c");
    }

    #[test]
    fn plugin_options_are_not_validated() {
        let mount = parse_csv("target=/b,volume-opt=size=1g,volume-driver=rclone").unwrap();
        assert_eq!(mount.volume_driver, "rclone");
        assert_eq!(mount.volume_driver_opts["size"], "1g");
    }

    #[test]
    fn rejects_invalid_mounts() {
        for text in [
            "",
            "type=bind,target=/b",
            "type=volume,source=a",
            "type=volume,target=/b,bind-propagation=shared",
            "type=x,target=/b",
            "target=/b,foo=1",
            "target=/b,ro=maybe",
            "target=/b,volume-opt=type=tmpfs",
            "target=/b,volume-opt=size=1g",
            "target=/b,\"volume-opt=o=a,b",
            "target=/b,\"volume-label=a\"b",
            "type=bind,source=/a,target=/b,bind-propagation=sideways",
            "target=/b,volume-subpath=a",
            "source=v,target=/b,volume-subpath=/a",
            "source=v,target=/b,volume-subpath=a/../..",
            "type=image,target=/b",
            "type=image,source=i,target=/b,image-subpath=../a",
            "type=image,source=i,target=/b,volume-subpath=a",
            "source=v,target=/b,image-subpath=a",
            "target",
        ] {
            assert!(parse_csv(text).is_err(), "{text}");
        }
    }
}
