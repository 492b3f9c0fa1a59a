//! Parser for the `RUN --mount` option.

/// An invalid `--mount` option.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MountError {
    #[error("unsupported mount type \"{0}\"")]
    Type(String),
    #[error("unexpected or unsupported key '{0}' in mount")]
    Key(String),
    #[error("invalid value for {name}: {value}")]
    Bool { name: String, value: String },
    #[error("invalid {name} '{value}'")]
    Number { name: String, value: String },
    #[error("unsupported sharing value \"{0}\"")]
    Sharing(String),
    #[error("secret mount requires an id or a target")]
    NoSecretId,
    #[error("mount requires a target")]
    NoTarget,
    #[error("source in a cache mount is supported only together with from")]
    CacheSource,
}

/// Type of a `RUN` mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountType {
    Bind,
    Cache,
    Tmpfs,
    Secret,
    Ssh,
}

/// Concurrency mode of a cache mount, from the weakest to the strictest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sharing {
    Shared,
    /// Concurrent builds use separate directories.
    Private,
    /// Concurrent builds wait for each other.
    Locked,
}

/// A parsed `--mount` option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountSpec {
    pub kind: MountType,
    pub target: String,
    pub source: String,
    pub from: Option<String>,
    pub id: Option<String>,
    /// Whether a bind mount is writable. Bind mounts are read-only by default.
    pub is_writable: bool,
    /// Whether a cache mount is read-only. Cache mounts are writable by default.
    pub is_read_only: bool,
    pub is_required: bool,
    pub sharing: Sharing,
    pub mode: Option<u32>,
    pub owner: (u32, u32),
    pub size: Option<u64>,
    /// Environment variable that receives the secret, which is then a file only if it has a target.
    pub env: Option<String>,
}

impl MountSpec {
    /// Parses a specification such as `type=cache,target=/x`.
    pub fn parse(text: &str) -> Result<Self, MountError> {
        let mut spec = Self {
            kind: parse_kind(text)?,
            target: String::new(),
            source: "/".to_owned(),
            from: None,
            id: None,
            is_writable: false,
            is_read_only: false,
            is_required: false,
            sharing: Sharing::Shared,
            mode: None,
            owner: (0, 0),
            size: None,
            env: None,
        };

        for field in text.split(',').map(str::trim).filter(|field| !field.is_empty()) {
            let (name, value) = field.split_once('=').unwrap_or((field, ""));
            spec.set_option(&name.to_ascii_lowercase(), value)?;
        }
        spec.finalize()
    }

    /// Returns the SSH agent ID.
    pub fn agent_id(&self) -> &str {
        self.id.as_deref().unwrap_or("default")
    }

    fn set_option(&mut self, name: &str, value: &str) -> Result<(), MountError> {
        use MountType::{Bind, Cache, Secret, Ssh, Tmpfs};

        let text = value.to_owned();
        match (name, self.kind) {
            ("type", _) => {}
            ("target" | "dst" | "destination", _) => self.target = text,
            ("source" | "src", Bind | Cache) => self.source = text,
            ("source" | "src", Secret) => self.id = Some(text),
            ("from", Bind | Cache) => self.from = Some(text),
            ("rw" | "readwrite", Bind) => self.is_writable = parse_bool(name, value)?,
            ("ro" | "readonly", Bind) => self.is_writable = !parse_bool(name, value)?,
            ("ro" | "readonly", Cache) => self.is_read_only = parse_bool(name, value)?,
            ("rw" | "readwrite", Cache) => self.is_read_only = !parse_bool(name, value)?,
            ("id", Cache | Secret | Ssh) => self.id = Some(text),
            ("sharing", Cache) => {
                self.sharing = match value {
                    "shared" => Sharing::Shared,
                    "private" => Sharing::Private,
                    "locked" => Sharing::Locked,
                    _ => return Err(MountError::Sharing(text)),
                }
            }
            ("required", Secret | Ssh) => self.is_required = parse_bool(name, value)?,
            ("env", Secret) => self.env = Some(text),
            ("mode", Cache | Secret | Ssh) => self.mode = Some(parse_number(name, value, 8)?),
            ("uid", Cache | Secret | Ssh) => self.owner.0 = parse_number(name, value, 10)?,
            ("gid", Cache | Secret | Ssh) => self.owner.1 = parse_number(name, value, 10)?,
            ("size", Tmpfs) => self.size = Some(parse_size(value)?),
            _ => return Err(MountError::Key(name.to_owned())),
        }
        Ok(())
    }

    /// Applies defaults and checks the required fields.
    fn finalize(mut self) -> Result<Self, MountError> {
        if self.kind == MountType::Secret {
            if self.id.is_none() {
                self.id = self.target.rsplit('/').next().map(str::to_owned);
            }
            let id = self.id.as_ref().filter(|id| !id.is_empty()).ok_or(MountError::NoSecretId)?;
            if self.target.is_empty() && self.env.is_none() {
                self.target = format!("/run/secrets/{id}");
            }
        }

        if self.kind == MountType::Cache && self.from.is_none() && self.source != "/" {
            return Err(MountError::CacheSource);
        }
        if self.target.is_empty() && !matches!(self.kind, MountType::Secret | MountType::Ssh) {
            return Err(MountError::NoTarget);
        }
        Ok(self)
    }
}

fn parse_bool(name: &str, value: &str) -> Result<bool, MountError> {
    match value {
        "" | "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(MountError::Bool { name: name.to_owned(), value: value.to_owned() }),
    }
}

fn parse_number(name: &str, value: &str, radix: u32) -> Result<u32, MountError> {
    u32::from_str_radix(value, radix)
        .map_err(|_| MountError::Number { name: name.to_owned(), value: value.to_owned() })
}

fn parse_kind(text: &str) -> Result<MountType, MountError> {
    let name = text.split(',').find_map(|field| field.trim().strip_prefix("type="));
    match name.unwrap_or("bind") {
        "bind" => Ok(MountType::Bind),
        "cache" => Ok(MountType::Cache),
        "tmpfs" => Ok(MountType::Tmpfs),
        "secret" => Ok(MountType::Secret),
        "ssh" => Ok(MountType::Ssh),
        other => Err(MountError::Type(other.to_owned())),
    }
}

/// Parses a size such as `512m` into bytes.
fn parse_size(text: &str) -> Result<u64, MountError> {
    let lower = text.to_ascii_lowercase();
    let unit = lower.trim_end_matches('b').trim_end_matches('i');
    let (number, factor) = match unit.char_indices().last() {
        Some((index, 'k')) => (&unit[..index], 1 << 10),
        Some((index, 'm')) => (&unit[..index], 1 << 20),
        Some((index, 'g')) => (&unit[..index], 1 << 30),
        _ => (unit, 1_u64),
    };

    let bytes = number.parse::<u64>().ok().and_then(|number| number.checked_mul(factor));
    bytes.ok_or_else(|| MountError::Number { name: "size".to_owned(), value: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_mounts_with_defaults() {
        let cache =
            MountSpec::parse("type=cache,target=/c,sharing=locked,uid=5,mode=0700").unwrap();
        assert_eq!((cache.kind, cache.sharing), (MountType::Cache, Sharing::Locked));
        assert_eq!((cache.owner, cache.mode), ((5, 0), Some(0o700)));
        let bind = MountSpec::parse("source=a,dst=/b,rw").unwrap();
        assert!(bind.kind == MountType::Bind && bind.is_writable && bind.source == "a");
        let secret = MountSpec::parse("type=secret,id=key").unwrap();
        assert_eq!(secret.target, "/run/secrets/key");
        let variable = MountSpec::parse("type=secret,src=key,env=KEY").unwrap();
        assert_eq!((variable.id.as_deref(), variable.target.as_str()), (Some("key"), ""));
        assert_eq!(MountSpec::parse("type=tmpfs,target=/t,size=64m").unwrap().size, Some(64 << 20));
    }

    #[test]
    fn rejects_invalid_mount_options() {
        for (text, expected) in [
            ("type=volume,target=/x", "\"volume\""),
            ("type=tmpfs,target=/x,from=y", "'from'"),
            ("type=cache,target=/x,source=/y", "only together with from"),
            ("type=cache", "requires a target"),
            ("type=secret", "requires an id"),
            ("type=cache,target=/x,sharing=all", "\"all\""),
        ] {
            let error = MountSpec::parse(text).unwrap_err();
            assert!(error.to_string().contains(expected), "{text}: {error}");
        }
    }
}
