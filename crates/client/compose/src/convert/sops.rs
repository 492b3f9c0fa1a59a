//! SOPS-encrypted secrets and env files. They are sent as ciphertext, which the managers decrypt.

use std::collections::BTreeMap;
use std::path::Path;

use swarm_api::container::env_secret::EnvSecretError;
use swarm_api::{Annotations, EnvTarget, SecretReference, SecretSpec, SopsSource};
use swarm_spec::sops;

use super::Converter;
use crate::diagnostic::{Diagnostic, Position};
use crate::stack::{NAMESPACE_LABEL, StackSecret};
use crate::view::View;

/// Prefix of the metadata entries in an encrypted dotenv file.
const METADATA_PREFIX: &str = "sops_";
/// Maximum length of a secret's name without the suffix that marks it as an env file.
const MAX_BASE_NAME_LEN: usize = 56;

/// The secret that holds an encrypted env file, and the position of its `env_file` entry.
pub type EnvFileSecret = (StackSecret, Position);

impl<'a> Converter<'a> {
    /// Returns how to decrypt `data`, the data of the secret at `view`. `None` if it is stored as
    /// is.
    pub fn sops_source(&mut self, view: &View<'a>, data: &[u8]) -> Option<SopsSource> {
        let explicit = self.report.parse_field(view, "x-sops", View::boolean);
        let extract = self.report.parse_field(view, "x-sops-extract", View::string);
        let file = view.get("file").and_then(|file| file.str().ok());
        let is_detected =
            file.is_some() && sops::is_encrypted(swarm_text::decode_lossy(data).as_bytes());

        if !explicit.unwrap_or(is_detected) {
            if let Some(key) = view.get("x-sops-extract") {
                self.report.errors.push(key.error("requires a file that is encrypted with SOPS"));
            }
            return None;
        }

        let file_name = file.map(|file| self.display_name(&self.context.resolve_path(file)));
        let file_name = file_name.unwrap_or_else(|| "environment".to_owned());
        Some(SopsSource { file_name, extract: extract.unwrap_or_default() })
    }

    /// If the `env_file` entry `item` is encrypted, declares a secret for it and returns a
    /// reference for each variable. SOPS does not encrypt the names. `index` is the position of the
    /// entry in the service's list.
    pub fn encrypted_env_file(
        &mut self,
        service: &View<'a>,
        item: &View<'a>,
        index: usize,
    ) -> Result<Option<BTreeMap<String, SecretReference>>, Diagnostic> {
        let Some(view) = item.get("path") else { return Ok(None) };
        let path = self.context.resolve_path(view.str()?);
        // The caller reads the file again, and reports errors.
        let text = self.context.read_input(view.str()?).unwrap_or_default();
        if !sops::is_encrypted(text.as_bytes()) {
            return Ok(None);
        }

        let file_name = self.display_name(&path);
        let targets =
            variables(&text).map_err(|error| view.error(format!("{file_name}:{error}")))?;

        let service = service.path.strip_prefix("services.").unwrap_or_default();
        let suffix = if index == 0 { ".env".to_owned() } else { format!(".env{}", index + 1) };
        let base = super::scoped_name(self.stack, service, None);
        let name = format!("{base:.MAX_BASE_NAME_LEN$}{suffix}");

        let mut references = BTreeMap::new();
        for target in targets {
            let variable = target.name.clone();
            let reference = SecretReference {
                secret_name: name.clone(),
                env: Some(target),
                ..Default::default()
            };
            references.insert(variable, reference);
        }

        let labels = [(NAMESPACE_LABEL.to_owned(), self.stack.to_owned())].into();
        let spec = SecretSpec {
            annotations: Some(Annotations { name: name.clone(), labels }),
            data: text.into_bytes(),
            sops: Some(SopsSource { file_name, extract: String::new() }),
            ..SecretSpec::default()
        };
        let secret = StackSecret { key: format!("{service}{suffix}"), name, external: false, spec };
        self.env_file_secrets.push((secret, view.node.position.clone()));
        Ok(Some(references))
    }

    fn display_name(&self, path: &Path) -> String {
        let project_dir = self.context.resolve_path(".");
        path.strip_prefix(project_dir).unwrap_or(path).display().to_string()
    }
}

/// A problem in an encrypted env file. The message starts with the line number.
#[derive(Debug, thiserror::Error)]
enum EncryptedEnvError {
    #[error(
        "1: an encrypted env file must have the dotenv format: use the extension .env, or run \
         sops with --input-type dotenv --output-type dotenv"
    )]
    NotDotenv,
    #[error("{line}: expected NAME=VALUE")]
    MissingValue { line: usize },
    #[error("{line}: {source}")]
    InvalidName { line: usize, source: EnvSecretError },
}

/// Returns the variables of an encrypted dotenv file.
fn variables(text: &str) -> Result<Vec<EnvTarget>, EncryptedEnvError> {
    if !text.lines().any(|line| line.starts_with(METADATA_PREFIX)) {
        return Err(EncryptedEnvError::NotDotenv);
    }

    let mut targets = Vec::new();
    for (line, entry) in (1..).zip(text.lines()) {
        if entry.is_empty() || entry.starts_with('#') || entry.starts_with(METADATA_PREFIX) {
            continue;
        }
        let (name, _) = entry.split_once('=').ok_or(EncryptedEnvError::MissingValue { line })?;
        let target = EnvTarget { name: name.to_owned(), from_dotenv: true };
        target.check_name().map_err(|source| EncryptedEnvError::InvalidName { line, source })?;
        targets.push(target);
    }
    Ok(targets)
}
