//! Secrets that containers receive as environment variables.

use std::collections::{BTreeMap, BTreeSet};

use crate::generated::{ContainerSpec, EnvTarget, FileTarget, SecretReference};

/// Maximum size of `NAME=VALUE` in bytes. Linux limits one variable to 128 KiB, including the
/// terminator.
pub const MAX_VARIABLE_BYTES: usize = 128 * 1024 - 1;
/// Maximum size of all secret variables of a container. Linux limits the arguments and the
/// environment to 2 MiB by default.
pub const MAX_TOTAL_BYTES: usize = 512 * 1024;

/// Prefixes of the file names that stand for a variable. Docker's clients require a file target and
/// drop unknown fields.
const ENV_SCHEME: &str = "env://";
const DOTENV_SCHEME: &str = "dotenv://";

/// Reason why a secret cannot be an environment variable. Never contains the data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EnvSecretError {
    /// The name is not portable.
    #[error(
        "invalid variable name {0:?}: expected letters, digits, '_', '.' and '-', and no digit at \
         the start"
    )]
    Name(String),
    /// The reference has two targets.
    #[error("variable {0}: a secret reference has either a variable or a file, but not both")]
    HasFile(String),
    /// Two sources set the variable.
    #[error("variable {0} is set by a secret, and also by another secret or by the environment")]
    Duplicate(String),
    /// The data is binary.
    #[error("secret {0} cannot be a variable: it must be UTF-8 text without NUL bytes")]
    NotText(String),
    /// The variable or the dotenv data exceeds [`MAX_VARIABLE_BYTES`].
    #[error("secret {0} cannot be a variable: it must be smaller than 128 KiB, with the name")]
    TooLarge(String),
    /// The variables exceed [`MAX_TOTAL_BYTES`].
    #[error("the secret variables exceed the limit of {MAX_TOTAL_BYTES} bytes in total")]
    TotalTooLarge,
    /// The dotenv data does not define the variable.
    #[error("secret {secret} has no line that starts with {variable}=")]
    Undefined {
        /// Secret name.
        secret: String,
        /// Variable name.
        variable: String,
    },
    /// The data is not available.
    #[error("secret {0} not found")]
    NotFound(String),
}

impl EnvTarget {
    /// Returns the file name that stands for this target in the Docker API, such as
    /// `env://PASSWORD`.
    pub fn to_file_name(&self) -> String {
        let scheme = if self.from_dotenv { DOTENV_SCHEME } else { ENV_SCHEME };
        format!("{scheme}{}", self.name)
    }

    /// Rejects a name that shells and env files cannot represent.
    pub fn check_name(&self) -> Result<(), EnvSecretError> {
        let is_valid = self.name.starts_with(|c: char| !c.is_ascii_digit())
            && self.name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
        if !is_valid {
            return Err(EnvSecretError::Name(self.name.clone()));
        }
        Ok(())
    }
}

impl SecretReference {
    /// Replaces a file target that stands for a variable with that variable. See
    /// [`EnvTarget::to_file_name`].
    pub fn decode_env_target(&mut self) {
        let (Some(file), None) = (&self.file, &self.env) else { return };
        let (name, from_dotenv) = if let Some(name) = file.name.strip_prefix(ENV_SCHEME) {
            (name, false)
        } else if let Some(name) = file.name.strip_prefix(DOTENV_SCHEME) {
            (name, true)
        } else {
            return;
        };

        self.env = Some(EnvTarget { name: name.to_owned(), from_dotenv });
        self.file = None;
    }

    /// Returns the file target, or the one that stands for the variable.
    pub fn encoded_target(&self) -> Option<FileTarget> {
        match &self.env {
            Some(env) => Some(FileTarget { name: env.to_file_name(), ..Default::default() }),
            None => self.file.clone(),
        }
    }
}

/// Returns the secret references of a container that set a variable, each with its target.
pub fn references(
    container: &ContainerSpec,
) -> impl Iterator<Item = (&SecretReference, &EnvTarget)> {
    container.secrets.iter().filter_map(|secret| Some((secret, secret.env.as_ref()?)))
}

/// Validates the variable targets of a container.
pub fn check_targets(container: &ContainerSpec) -> Result<(), EnvSecretError> {
    let plain = container.env.iter().filter_map(|entry| entry.split('=').next());
    let mut names: BTreeSet<&str> = plain.collect();
    for (secret, target) in references(container) {
        target.check_name()?;
        if secret.file.is_some() {
            return Err(EnvSecretError::HasFile(target.name.clone()));
        }
        if !names.insert(&target.name) {
            return Err(EnvSecretError::Duplicate(target.name.clone()));
        }
    }
    Ok(())
}

/// Returns the name and value of each variable that a secret sets. `data` returns the content of a
/// secret.
pub fn resolve<'a>(
    container: &'a ContainerSpec,
    data: impl Fn(&SecretReference) -> Option<&'a [u8]>,
) -> Result<Vec<(&'a str, &'a str)>, EnvSecretError> {
    // Many variables may come from one dotenv secret, which is parsed only once.
    let mut dotenv_files: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
    let mut variables = Vec::new();
    let mut total = 0;

    for (secret, target) in references(container) {
        let value = if target.from_dotenv {
            let id = secret.secret_id.as_str();
            if !dotenv_files.contains_key(id) {
                let lines = to_text(secret, data(secret))?.lines();
                dotenv_files.insert(id, lines.filter_map(|line| line.split_once('=')).collect());
            }
            let value = dotenv_files.get(id).and_then(|file| file.get(target.name.as_str()));
            value.copied().ok_or_else(|| EnvSecretError::Undefined {
                secret: secret.secret_name.clone(),
                variable: target.name.clone(),
            })?
        } else {
            to_text(secret, data(secret))?
        };

        let size = target.name.len() + 1 + value.len();
        total += size;
        if size > MAX_VARIABLE_BYTES {
            return Err(EnvSecretError::TooLarge(secret.secret_name.clone()));
        }
        if total > MAX_TOTAL_BYTES {
            return Err(EnvSecretError::TotalTooLarge);
        }
        variables.push((target.name.as_str(), value));
    }
    Ok(variables)
}

fn to_text<'a>(
    secret: &SecretReference,
    data: Option<&'a [u8]>,
) -> Result<&'a str, EnvSecretError> {
    let name = || secret.secret_name.clone();
    let data = data.ok_or_else(|| EnvSecretError::NotFound(name()))?;
    if data.len() > MAX_VARIABLE_BYTES {
        return Err(EnvSecretError::TooLarge(name()));
    }
    let text = str::from_utf8(data).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| EnvSecretError::NotText(name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(name: &str, from_dotenv: bool) -> EnvTarget {
        EnvTarget { name: name.into(), from_dotenv }
    }

    fn value(name: &str, from_dotenv: bool, data: &[u8]) -> Result<String, EnvSecretError> {
        let env = Some(target(name, from_dotenv));
        let secret = SecretReference { secret_name: "s".into(), env, ..Default::default() };
        let container = ContainerSpec { secrets: vec![secret], ..ContainerSpec::default() };
        Ok(resolve(&container, |_| Some(data))?[0].1.to_owned())
    }

    #[test]
    fn value_is_the_data_or_one_line() {
        assert_eq!(value("A", false, b"x\n").unwrap(), "x\n");
        assert_eq!(value("A", true, b"#A=0\nA=1\nAB=2\nA=3=4\nB=\n").unwrap(), "3=4");
        assert_eq!(value("B", true, b"B=\n").unwrap(), "");
        assert!(matches!(value("C", true, b"B=\n"), Err(EnvSecretError::Undefined { .. })));
    }

    #[test]
    fn rejects_values_that_exec_cannot_pass() {
        let error = |data: &[u8]| value("A", false, data).err();
        assert_eq!(error(b"a\0b"), Some(EnvSecretError::NotText("s".into())));
        assert_eq!(error(b"\xff"), Some(EnvSecretError::NotText("s".into())));
        assert_eq!(error(&vec![b'x'; MAX_VARIABLE_BYTES - 2]), None);
        assert!(error(&vec![b'x'; MAX_VARIABLE_BYTES - 1]).is_some());
    }

    #[test]
    fn rejects_invalid_and_duplicate_names() {
        let check = |name: &str| {
            let secret = SecretReference { env: Some(target(name, false)), ..Default::default() };
            let (env, secrets) = (vec!["PLAIN=1".into()], vec![secret]);
            check_targets(&ContainerSpec { env, secrets, ..ContainerSpec::default() })
        };
        assert_eq!(check("db.password_1"), Ok(()));
        assert_eq!(check("PLAIN"), Err(EnvSecretError::Duplicate("PLAIN".into())));
        for name in ["", "1A", "A=B", "A B", "A\0"] {
            assert_eq!(check(name), Err(EnvSecretError::Name(name.into())));
        }
    }

    #[test]
    fn target_round_trips_through_a_file_name() {
        for from_dotenv in [false, true] {
            let env = Some(target("A", from_dotenv));
            let original = SecretReference { env, ..Default::default() };
            let mut decoded =
                SecretReference { file: original.encoded_target(), ..Default::default() };
            decoded.decode_env_target();
            assert_eq!(decoded, original);
        }
    }
}
