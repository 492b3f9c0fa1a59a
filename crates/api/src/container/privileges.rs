//! Container security options: `no-new-privileges`, `seccomp=…` and `apparmor=…`. The separator is
//! a colon or an equals sign. The CLI and Compose files use the same syntax.

use std::io;

use crate::app_armor_options::Mode as AppArmorMode;
use crate::seccomp_options::Mode as SeccompMode;
use crate::{AppArmorOptions, Privileges, SeccompOptions};

/// Maximum size of a seccomp profile, in bytes. Docker's default profile, including comments, is
/// about a third of this size.
pub const MAX_SECCOMP_PROFILE_BYTES: u64 = 64 << 10;
/// Maximum length of an AppArmor profile name, in bytes.
const MAX_PROFILE_NAME_LEN: usize = 255;

/// Error returned for an invalid security option.
#[derive(Debug, thiserror::Error)]
pub enum PrivilegesError {
    #[error("unknown security option \"{0}\": expected no-new-privileges, seccomp=… or apparmor=…")]
    Unknown(String),
    #[error("security option {0} is not supported")]
    Unsupported(String),
    #[error("security option {option}: invalid value {value:?}: expected true or false")]
    NotBoolean { option: &'static str, value: String },
    #[error("security option {0} requires a value")]
    NoValue(String),
    #[error("failed to read seccomp profile {path}: {source}")]
    Unreadable { path: String, source: io::Error },
    #[error(
        "seccomp profile: size of {0} bytes exceeds the maximum of {MAX_SECCOMP_PROFILE_BYTES}"
    )]
    ProfileTooLarge(u64),
    #[error("seccomp profile: {0}")]
    ProfileSyntax(serde_json::Error),
    #[error("seccomp profile: defaultAction is missing: expected a profile in Docker's format")]
    NoDefaultAction,
    #[error(
        "invalid AppArmor profile {0:?}: expected a name of 1 to 255 bytes without control \
         characters"
    )]
    InvalidName(String),
}

impl Privileges {
    /// Applies a security option, overriding any earlier option of the same kind. `read_profile`
    /// loads a seccomp profile from a path.
    pub fn apply_option(
        &mut self,
        option: &str,
        read_profile: impl FnOnce(&str) -> io::Result<String>,
    ) -> Result<(), PrivilegesError> {
        let (name, value) = match option.split_once(['=', ':']) {
            Some((name, value)) => (name.trim(), Some(value.trim())),
            None => (option.trim(), None),
        };
        let required_value = || match value {
            None | Some("") => Err(PrivilegesError::NoValue(name.to_owned())),
            Some(value) => Ok(value),
        };

        match name {
            "no-new-privileges" => self.no_new_privileges = parse_bool_option(value)?,
            "seccomp" => self.seccomp = parse_seccomp(required_value()?, read_profile)?,
            "apparmor" => self.apparmor = parse_app_armor(required_value()?),
            "label" | "systempaths" | "writable-cgroups" | "credentialspec" => {
                return Err(PrivilegesError::Unsupported(name.to_owned()));
            }
            _ => return Err(PrivilegesError::Unknown(option.to_owned())),
        }
        self.check()
    }

    /// Performs the validation that does not depend on the node.
    pub fn check(&self) -> Result<(), PrivilegesError> {
        if let Some(seccomp) = &self.seccomp {
            check_seccomp(seccomp)?;
        }

        if let Some(options) = &self.apparmor
            && options.mode() == AppArmorMode::Profile
        {
            let name = &options.profile;
            if !(1..=MAX_PROFILE_NAME_LEN).contains(&name.len()) || name.contains(char::is_control)
            {
                return Err(PrivilegesError::InvalidName(name.clone()));
            }
        }
        Ok(())
    }
}

fn parse_bool_option(value: Option<&str>) -> Result<bool, PrivilegesError> {
    match value {
        None | Some("true") => Ok(true),
        Some("false") => Ok(false),
        Some(other) => Err(PrivilegesError::NotBoolean {
            option: "no-new-privileges",
            value: other.to_owned(),
        }),
    }
}

fn parse_seccomp(
    value: &str,
    read_profile: impl FnOnce(&str) -> io::Result<String>,
) -> Result<Option<SeccompOptions>, PrivilegesError> {
    match value {
        "builtin" | "default" => Ok(None),
        "unconfined" => Ok(Some(SeccompOptions {
            mode: SeccompMode::Unconfined.into(),
            profile: String::new(),
        })),
        path => {
            let profile = read_profile(path)
                .map_err(|source| PrivilegesError::Unreadable { path: path.to_owned(), source })?;
            Ok(Some(SeccompOptions { mode: SeccompMode::Custom.into(), profile }))
        }
    }
}

fn parse_app_armor(value: &str) -> Option<AppArmorOptions> {
    match value {
        "default" => None,
        "unconfined" => {
            let mode = AppArmorMode::Disabled.into();
            Some(AppArmorOptions { mode, profile: String::new() })
        }
        profile => {
            let mode = AppArmorMode::Profile.into();
            Some(AppArmorOptions { mode, profile: profile.to_owned() })
        }
    }
}

fn check_seccomp(options: &SeccompOptions) -> Result<(), PrivilegesError> {
    if options.mode() != SeccompMode::Custom {
        return Ok(());
    }
    let size = options.profile.len() as u64;
    if size > MAX_SECCOMP_PROFILE_BYTES {
        return Err(PrivilegesError::ProfileTooLarge(size));
    }

    let profile: serde_json::Value =
        serde_json::from_str(&options.profile).map_err(PrivilegesError::ProfileSyntax)?;
    match profile.get("defaultAction").and_then(serde_json::Value::as_str) {
        Some(_) => Ok(()),
        None => Err(PrivilegesError::NoDefaultAction),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_options(options: &[&str]) -> Result<Privileges, String> {
        let mut privileges = Privileges::default();
        for option in options {
            let read = |path: &str| match path {
                "p.json" => Ok(r#"{"defaultAction": "SCMP_ACT_ALLOW"}"#.to_owned()),
                "large.json" => Ok(" ".repeat(70_000)),
                "other.json" => Ok("{}".to_owned()),
                _ => Err(io::ErrorKind::NotFound.into()),
            };
            privileges.apply_option(option, read).map_err(|error| error.to_string())?;
        }
        Ok(privileges)
    }

    #[test]
    fn accepts_both_separators_and_last_option_wins() {
        let privileges =
            parse_options(&["no-new-privileges", "seccomp:p.json", "apparmor=web"]).unwrap();
        assert!(privileges.no_new_privileges);
        assert!(privileges.seccomp.unwrap().profile.contains("SCMP_ACT_ALLOW"));
        assert_eq!(privileges.apparmor.unwrap().profile, "web");
        let disabled = ["no-new-privileges:true", "no-new-privileges=false"];
        assert_eq!(parse_options(&disabled).unwrap(), Privileges::default());
        let reset = ["seccomp=unconfined", "seccomp=builtin"];
        assert_eq!(parse_options(&reset).unwrap(), Privileges::default());
    }

    #[test]
    fn errors_describe_allowed_values() {
        for (option, expected) in [
            (
                "nnp",
                "unknown security option \"nnp\": expected no-new-privileges, seccomp=… or \
                 apparmor=…",
            ),
            ("label=disable", "security option label is not supported"),
            (
                "no-new-privileges=1",
                "security option no-new-privileges: invalid value \"1\": expected true or false",
            ),
            ("seccomp", "security option seccomp requires a value"),
            ("seccomp=no.json", "failed to read seccomp profile no.json: entity not found"),
            (
                "seccomp=large.json",
                "seccomp profile: size of 70000 bytes exceeds the maximum of 65536",
            ),
            (
                "seccomp=other.json",
                "seccomp profile: defaultAction is missing: expected a profile in Docker's format",
            ),
        ] {
            assert_eq!(parse_options(&[option]).unwrap_err(), expected);
        }
    }
}
