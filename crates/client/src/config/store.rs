//! Per-user context storage: one directory per context, and a file with the name of the current
//! context.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use swarm_platform::path::HOME_ENV;

use super::context::{Context, KEY_FILE, META_FILE, TlsFiles};
use super::error::{ConfigError, Result};
use super::private_file::StagingDir;
use crate::endpoint::DEFAULT_SOCKET;

/// Name of the built-in context for the local daemon.
pub const DEFAULT_CONTEXT: &str = "default";
/// Environment variable that overrides the current context.
pub const CONTEXT_ENV: &str = "SWARM_CONTEXT";
/// File that stores the current context's name.
const CURRENT_FILE: &str = "context";

/// Directory that holds the user's contexts.
pub struct ContextStore(PathBuf);

impl ContextStore {
    /// Opens the store in `$SWARM_CONFIG`, or in the user's configuration directory by default.
    pub fn open() -> Result<Self> {
        if let Some(dir) = env_path("SWARM_CONFIG") {
            return Ok(Self(dir));
        }

        let config_home = match env_path("XDG_CONFIG_HOME") {
            Some(dir) => dir,
            None => env_path(HOME_ENV).ok_or(ConfigError::NoDirectory)?.join(".config"),
        };
        Ok(Self(config_home.join("swarmctl")))
    }

    fn context_dir(&self, name: &str) -> PathBuf {
        self.0.join("contexts").join(name)
    }

    /// Returns the name of the context selected with `context use`.
    pub fn saved_name(&self) -> Result<String> {
        let path = self.0.join(CURRENT_FILE);
        match fs::read_to_string(&path) {
            Ok(name) => Ok(name.trim().to_owned()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(DEFAULT_CONTEXT.to_owned()),
            Err(error) => Err(error).map_err(ConfigError::io("read", &path)),
        }
    }

    /// Returns the name of the context in effect. The environment takes precedence over
    /// [`Self::saved_name`].
    pub fn effective_name(&self) -> Result<String> {
        match std::env::var(CONTEXT_ENV) {
            Ok(name) if !name.is_empty() => Ok(name),
            _ => self.saved_name(),
        }
    }

    /// Sets the current context.
    pub fn set_current(&self, name: &str) -> Result<()> {
        let path = self.0.join(CURRENT_FILE);
        if name == DEFAULT_CONTEXT {
            return match fs::remove_file(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                result => result.map_err(ConfigError::io("write", &path)),
            };
        }

        // Fails if the context does not exist.
        self.get(name)?;
        fs::write(&path, format!("{name}\n")).map_err(ConfigError::io("write", &path))
    }

    /// Lists all contexts except the default context.
    pub fn list(&self) -> Result<Vec<Context>> {
        let dir = self.0.join("contexts");
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(ConfigError::io("read", &dir))?,
        };

        let mut contexts = Vec::new();
        for entry in entries.flatten() {
            let Ok(name) = entry.file_name().into_string() else { continue };
            // Skip staging directories, which start with a dot.
            if !name.starts_with('.') {
                contexts.push(self.get(&name)?);
            }
        }
        Ok(contexts)
    }

    /// Loads a context by name.
    pub fn get(&self, name: &str) -> Result<Context> {
        if name == DEFAULT_CONTEXT {
            return Ok(Context {
                name: DEFAULT_CONTEXT.into(),
                description: "Local daemon".to_owned(),
                hosts: vec![format!("unix://{DEFAULT_SOCKET}")],
                tls_files: None,
            });
        }

        swarm_api::name::validate_secret_or_config(name)?;
        let dir = self.context_dir(name);
        let meta_path = dir.join(META_FILE);

        let text = match fs::read_to_string(&meta_path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(ConfigError::NotFound(name.to_owned()));
            }
            text => text.map_err(ConfigError::io("read", &dir))?,
        };
        let meta = serde_json::from_str(&text)
            .map_err(|error| ConfigError::invalid(meta_path.display(), error))?;

        let tls_files =
            if dir.join(KEY_FILE).exists() { Some(TlsFiles::read(&dir)?) } else { None };
        Ok(Context::from_meta(name, meta, tls_files))
    }

    /// Saves a new context. Fails if the name already exists.
    pub fn add(&self, context: &Context) -> Result<()> {
        let name = &context.name;
        swarm_api::name::validate_secret_or_config(name)?;
        let dir = self.context_dir(name);
        if name == DEFAULT_CONTEXT || dir.exists() {
            return Err(ConfigError::AlreadyExists(name.clone()));
        }

        let parent = self.0.join("contexts");
        fs::create_dir_all(&parent).map_err(ConfigError::io("create directory", &parent))?;

        let staging = StagingDir::new(&dir)?;
        staging.write(META_FILE, &context.to_meta().to_json()?)?;
        for (name, text) in context.tls_files.iter().flat_map(TlsFiles::entries) {
            staging.write(name, text)?;
        }
        staging.finish()
    }

    /// Removes a context and its credentials.
    pub fn remove(&self, name: &str) -> Result<()> {
        if name == DEFAULT_CONTEXT {
            return Err(ConfigError::RemoveDefault);
        }

        self.get(name)?;
        let dir = self.context_dir(name);
        fs::remove_dir_all(&dir).map_err(ConfigError::io("remove", &dir))
    }
}

/// Returns the path in an environment variable, unless it is unset or empty.
fn env_path(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn tracks_current_context_and_protects_key() {
        let dir = tempfile::tempdir().unwrap();
        let store = ContextStore(dir.path().join("new"));
        assert_eq!(store.saved_name().unwrap(), DEFAULT_CONTEXT);
        let key = "key".to_owned();
        let files = TlsFiles { ca: "ca".into(), certificate: "cert".into(), key };
        let context = Context {
            name: "prod".into(),
            description: String::new(),
            hosts: vec!["tcp://m1:2376".into()],
            tls_files: Some(files),
        };
        store.add(&context).unwrap();
        assert!(store.add(&context).is_err() && store.set_current("test").is_err());
        store.set_current("prod").unwrap();
        assert_eq!(store.saved_name().unwrap(), "prod");
        assert!(store.list().unwrap() == [context]);
        let key = store.context_dir("prod").join(KEY_FILE);
        assert_eq!(fs::metadata(key).unwrap().permissions().mode() & 0o777, 0o600);
        store.set_current(DEFAULT_CONTEXT).unwrap();
        store.remove("prod").unwrap();
        assert!(store.list().unwrap().is_empty() && store.get("../x").is_err());
    }
}
