//! Per-user context storage: one directory per context, and a file with the name of the current context.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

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
        let env_path = |name: &str| {
            std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
        };
        let default_dir = || {
            let home = || Some(env_path("HOME")?.join(".config"));
            Some(env_path("XDG_CONFIG_HOME").or_else(home)?.join("swarmctl"))
        };
        let dir = env_path("SWARM_CONFIG").or_else(default_dir);
        dir.map(Self).ok_or(ConfigError::NoDirectory)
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

    /// Returns the name of the context in effect. The environment takes precedence over [`Self::saved_name`].
    pub fn effective_name(&self) -> Result<String> {
        let from_env = std::env::var(CONTEXT_ENV).ok().filter(|name| !name.is_empty());
        from_env.map_or_else(|| self.saved_name(), Ok)
    }

    /// Sets the current context.
    pub fn set_current(&self, name: &str) -> Result<()> {
        let path = self.0.join(CURRENT_FILE);
        let result = if name == DEFAULT_CONTEXT {
            fs::remove_file(&path).or_else(|error| match error.kind() {
                ErrorKind::NotFound => Ok(()),
                _ => Err(error),
            })
        } else {
            self.get(name)?;
            fs::write(&path, format!("{name}\n"))
        };
        result.map_err(ConfigError::io("write", &path))
    }

    /// Lists all contexts except the default context.
    pub fn list(&self) -> Result<Vec<Context>> {
        let dir = self.0.join("contexts");
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(ConfigError::io("read", &dir))?,
        };
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        // Skip staging directories, which start with a dot.
        names.filter(|name| !name.starts_with('.')).map(|name| self.get(&name)).collect()
    }

    /// Loads a context by name.
    pub fn get(&self, name: &str) -> Result<Context> {
        if name == DEFAULT_CONTEXT {
            let hosts = vec![format!("unix://{}", DEFAULT_SOCKET)];
            let description = "Local daemon".to_owned();
            return Ok(Context {
                name: DEFAULT_CONTEXT.into(),
                description,
                hosts,
                tls_files: None,
            });
        }
        swarm_api::name::validate_secret_or_config(name)?;
        let dir = self.context_dir(name);
        let text = match fs::read_to_string(dir.join(META_FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(ConfigError::NotFound(name.to_owned()));
            }
            text => text.map_err(ConfigError::io("read", &dir))?,
        };
        let meta = serde_json::from_str(&text);
        let meta =
            meta.map_err(|error| ConfigError::invalid(dir.join(META_FILE).display(), error))?;
        let files = dir.join(KEY_FILE).exists().then(|| TlsFiles::read(&dir)).transpose()?;
        Ok(Context::from_meta(name, meta, files))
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
