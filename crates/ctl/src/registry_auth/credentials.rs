//! Docker-compatible credential storage: `config.json` in `$DOCKER_CONFIG` or `~/.docker`, or the
//! credential helpers configured in that file. Credentials are shared with the Docker CLI.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use swarm_api::RegistryAuth;
use swarm_client::image::docker_config::{find_auth, is_key_for, server_key};
use swarm_platform::fs::{check_private_location, owner_only_dir_builder};
use swarm_platform::path::HOME_ENV;

/// Username that credential helpers use to mark an identity token.
const TOKEN_USER: &str = "<token>";
/// Response defined by the credential helper protocol for missing credentials.
const HELPER_NOT_FOUND: &str = "credentials not found in native keychain";

/// Credential store backed by Docker's `config.json`.
pub struct CredentialStore {
    path: PathBuf,
    config: Map<String, Value>,
}

/// Entry of `auths` in `config.json`, as `login` writes it.
#[derive(Serialize)]
struct AuthEntry {
    /// Base64-encoded `USER:PASSWORD`.
    auth: String,
}

/// Credentials in the credential helper protocol.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HelperCredentials {
    #[serde(rename = "ServerURL")]
    server_url: String,
    username: String,
    secret: String,
}

/// Storage location of saved credentials.
#[derive(Debug, PartialEq)]
pub enum StorageLocation {
    /// Unencrypted, in the file at this path.
    File(PathBuf),
    /// In the named credential helper.
    Helper(String),
}

impl CredentialStore {
    /// Loads the user's configuration file. A missing file is treated as empty.
    pub fn open() -> Result<Self> {
        let dir = if let Some(dir) = std::env::var_os("DOCKER_CONFIG") {
            PathBuf::from(dir)
        } else if let Some(home) = std::env::var_os(HOME_ENV) {
            Path::new(&home).join(".docker")
        } else {
            bail!("failed to locate credentials: neither DOCKER_CONFIG nor {HOME_ENV} is set");
        };

        Self::load(dir.join("config.json"))
    }

    fn load(path: PathBuf) -> Result<Self> {
        let text = match crate::input::read_text_file(&path) {
            // Docker treats an empty file like a missing one.
            Ok(text) if text.trim_ascii().is_empty() => "{}".to_owned(),
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => "{}".to_owned(),
            Err(error) => {
                return Err(error).with_context(|| format!("failed to read {}", path.display()));
            }
        };

        let config = serde_json::from_str(&text)
            .with_context(|| format!("{} is not valid JSON", path.display()))?;
        Ok(Self { path, config })
    }

    /// Returns the credentials for `registry`, if any.
    pub fn get(&self, registry: &str) -> Result<Option<RegistryAuth>> {
        if let Some(helper) = self.helper_for(registry) {
            return get_from_helper(&helper, registry);
        }

        find_auth(&self.config, registry).with_context(|| {
            format!("invalid credentials for {registry} in {}", self.path.display())
        })
    }

    /// Stores the credentials and returns their location.
    pub fn store(&mut self, auth: &RegistryAuth) -> Result<StorageLocation> {
        if let Some(helper) = self.helper_for(&auth.registry) {
            let payload = HelperCredentials {
                server_url: server_key(&auth.registry).to_owned(),
                username: auth.username.clone(),
                secret: auth.password.clone(),
            };
            run_helper(&helper, "store", &serde_json::to_string(&payload)?)?;
            return Ok(StorageLocation::Helper(helper));
        }

        let encoded = STANDARD.encode(format!("{}:{}", auth.username, auth.password));
        let auths = self.config.entry("auths").or_insert_with(|| Map::new().into());
        let auths = auths.as_object_mut().context("\"auths\" is not an object")?;
        let entry = AuthEntry { auth: encoded };
        auths.insert(server_key(&auth.registry).to_owned(), serde_json::to_value(entry)?);

        self.write()?;
        Ok(StorageLocation::File(self.path.clone()))
    }

    /// Removes the credentials for `registry`. Returns whether any existed.
    pub fn remove(&mut self, registry: &str) -> Result<bool> {
        let mut existed = false;
        if let Some(helper) = self.helper_for(registry) {
            existed = get_from_helper(&helper, registry)?.is_some();
            if existed {
                run_helper(&helper, "erase", server_key(registry))?;
            }
        }

        if let Some(auths) = self.config.get_mut("auths").and_then(Value::as_object_mut) {
            let before = auths.len();
            auths.retain(|key, _| !is_key_for(key, registry));
            if auths.len() < before {
                existed = true;
                self.write()?;
            }
        }
        Ok(existed)
    }

    /// Returns the credential helper for `registry`, falling back to `credsStore`.
    fn helper_for(&self, registry: &str) -> Option<String> {
        let helpers = self.config.get("credHelpers").and_then(Value::as_object);
        let specific = helpers.and_then(|helpers| {
            helpers.get(server_key(registry)).or_else(|| helpers.get(registry))
        });
        let helper = specific.or_else(|| self.config.get("credsStore"))?.as_str()?;
        (!helper.is_empty()).then(|| helper.to_owned())
    }

    /// Writes the file atomically. If the path is a symlink, its target is replaced.
    fn write(&self) -> Result<()> {
        let path = fs::canonicalize(&self.path).unwrap_or_else(|_| self.path.clone());
        write_json(&path, &self.config)
            .with_context(|| format!("failed to write {}", path.display()))
    }
}

fn write_json(path: &Path, config: &Map<String, Value>) -> Result<()> {
    let dir = path.parent().context("path has no parent directory")?;
    owner_only_dir_builder().recursive(true).create(dir)?;
    check_private_location(dir)?;

    // The temporary file is created with owner-only permissions.
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    serde_json::to_writer_pretty(&mut file, config)?;
    file.write_all(b"\n")?;
    file.as_file().sync_all()?;

    file.persist(path)?;
    Ok(())
}

fn get_from_helper(helper: &str, registry: &str) -> Result<Option<RegistryAuth>> {
    let Some(response) = run_helper(helper, "get", server_key(registry))? else { return Ok(None) };
    let HelperCredentials { username, secret, .. } = serde_json::from_str(&response)
        .with_context(|| format!("docker-credential-{helper} returned invalid JSON"))?;

    let registry = registry.to_owned();
    Ok(Some(match username.as_str() {
        TOKEN_USER => RegistryAuth { registry, identity_token: secret, ..RegistryAuth::default() },
        _ => RegistryAuth { registry, username, password: secret, ..RegistryAuth::default() },
    }))
}

/// Runs a credential helper with `action` as its argument and `input` on stdin. Returns `None` if
/// the helper has no matching credentials.
fn run_helper(helper: &str, action: &str, input: &str) -> Result<Option<String>> {
    let binary = format!("docker-credential-{helper}");
    let output = run_with_input(&binary, action, input)
        .with_context(|| format!("failed to run {binary}"))?;

    let stdout = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() {
        return Ok(Some(stdout));
    }
    if stdout == HELPER_NOT_FOUND {
        return Ok(None);
    }

    let stderr = String::from_utf8_lossy(&output.stderr);
    let reason = if stdout.is_empty() { stderr.trim() } else { &stdout };
    bail!("{binary} {action} failed: {}", reason.lines().next().unwrap_or("unknown error"))
}

fn run_with_input(binary: &str, arg: &str, input: &str) -> std::io::Result<std::process::Output> {
    let mut child = Command::new(binary)
        .arg(arg)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;

    if let Some(mut stdin) = child.stdin.take() {
        // If the helper exits without reading, its exit code reports the error.
        let _ = stdin.write_all(input.as_bytes());
    }
    child.wait_with_output()
}

#[cfg(test)]
mod tests {
    use swarm_client::image::docker_config::{DOCKER_HUB, DOCKER_HUB_KEY};

    use serde_json::json;

    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn test_auth(registry: &str) -> RegistryAuth {
        RegistryAuth {
            registry: registry.into(),
            username: "user".into(),
            password: "pa:ss".into(),
            ..RegistryAuth::default()
        }
    }

    #[test]
    fn stores_docker_format_and_preserves_other_settings() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/config.json");
        let mut credentials = CredentialStore::load(path.clone()).unwrap();
        credentials.config.insert("detachKeys".into(), json!("ctrl-x"));
        assert_eq!(
            credentials.store(&test_auth("r.example:5000")).unwrap(),
            StorageLocation::File(path.clone())
        );
        credentials.store(&test_auth(DOCKER_HUB)).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

        let text = fs::read_to_string(&path).unwrap();
        let file: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(file["detachKeys"], "ctrl-x");
        assert_eq!(file["auths"]["r.example:5000"]["auth"], STANDARD.encode("user:pa:ss"));
        assert!(file["auths"][DOCKER_HUB_KEY].is_object(), "{text}");

        let mut reloaded = CredentialStore::load(path).unwrap();
        assert_eq!(reloaded.get("r.example:5000").unwrap(), Some(test_auth("r.example:5000")));
        assert_eq!(reloaded.get(DOCKER_HUB).unwrap(), Some(test_auth(DOCKER_HUB)));
        assert_eq!(reloaded.get("r.example").unwrap(), None);
        assert!(reloaded.remove(DOCKER_HUB).unwrap() && !reloaded.remove(DOCKER_HUB).unwrap());
        assert_eq!(reloaded.get(DOCKER_HUB).unwrap(), None);
    }

    #[test]
    fn finds_existing_credentials_by_host() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.json");
        let encoded = STANDARD.encode("user:pa:ss");
        let config = json!({"auths": {
            "https://r.example/v2/": { "auth": encoded },
            "t.example": { "identitytoken": "abc" },
            "empty.example": {},
        }});
        fs::write(&path, config.to_string()).unwrap();
        let credentials = CredentialStore::load(path.clone()).unwrap();
        assert_eq!(credentials.get("r.example").unwrap(), Some(test_auth("r.example")));
        assert_eq!(credentials.get("t.example").unwrap().unwrap().identity_token, "abc");
        assert_eq!(credentials.get("empty.example").unwrap(), None);
        fs::write(&path, "{").unwrap();
        let error = CredentialStore::load(path).err().unwrap().to_string();
        assert!(error.ends_with("config.json is not valid JSON"), "{error}");
    }

    #[test]
    fn reports_missing_credential_helper() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.json");
        fs::write(&path, r#"{"credHelpers": {"r.example": "no-such-helper"}}"#).unwrap();
        let credentials = CredentialStore::load(path).unwrap();
        let error = credentials.get("r.example").unwrap_err().to_string();
        assert_eq!(error, "failed to run docker-credential-no-such-helper");
        assert_eq!(credentials.get("other.example").unwrap(), None);
    }
}
