//! The inputs of a load.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use swarm_api::{ComposeFile, StackInputs};

use crate::access::{FileAccess, MemoryFiles};
use crate::stack::Source;

/// Selects the Compose files of a stack and determines what they can read. Does not implement
/// `Debug`, because variables can be secrets.
#[derive(Clone)]
pub struct LoadOptions {
    /// The files that can be read. The paths in the other fields are relative to its working
    /// directory.
    pub access: Arc<dyn FileAccess>,
    /// Stack name. The default is `COMPOSE_PROJECT_NAME`, the top-level `name`, or the name of the
    /// project directory.
    pub name: Option<String>,
    /// Files to merge, in order. The default is `COMPOSE_FILE`, or the file with a default name.
    pub files: Vec<Source>,
    /// Profiles to enable, where `*` enables all. The default is `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// Variables that take precedence over `env_files`. The loader never reads the process
    /// environment itself.
    pub variables: BTreeMap<String, String>,
    /// Files that define variables; later files take precedence. The default is `.env` in the
    /// project directory.
    pub env_files: Vec<PathBuf>,
    /// The variables, files and bind sources to use where the other options have none, such as those
    /// of the stack's latest revision.
    pub fallback: StackInputs,
    /// Base of relative paths, and the directory that is searched for default files. The default is
    /// that of the first file.
    pub project_directory: Option<PathBuf>,
    /// Whether the stack already runs from these files. Ambiguous input is then only a warning, and
    /// keeps the meaning that it had in 0.1.0, so that an upgrade never prevents a repair.
    pub already_deployed: bool,
}

impl LoadOptions {
    /// Creates options that load the default files from `access`, without variables.
    pub fn new(access: impl FileAccess + 'static) -> Self {
        Self {
            access: Arc::new(access),
            name: None,
            files: Vec::new(),
            profiles: Vec::new(),
            variables: BTreeMap::new(),
            env_files: Vec::new(),
            fallback: StackInputs::default(),
            project_directory: None,
            already_deployed: false,
        }
    }

    /// Creates options that load `sources`, such as those of a revision, and cannot read anything
    /// else.
    pub fn from_sources(sources: &[ComposeFile]) -> Self {
        let contents = sources.iter().map(|file| (file.name.as_str(), file.text.as_str()));
        let top_level = sources.iter().filter(|file| !file.referenced);
        Self {
            files: top_level.map(|file| Source::File(PathBuf::from(&file.name))).collect(),
            project_directory: Some(PathBuf::new()),
            ..Self::new(contents.collect::<MemoryFiles>())
        }
    }
}
