//! Flags that select the Compose files of a stack, shared by `stack deploy` and `stack config`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use swarm_compose::{HostFiles, LoadOptions, MemoryFiles, Source};

use crate::input;

// Selects Compose files, variables and profiles.
#[derive(Args, Debug)]
pub struct ProjectFlags {
    /// Compose file ("-" for STDIN; later files are merged over earlier ones; default: compose.yaml)
    #[arg(short, long, value_name = "FILE|-")]
    compose_file: Vec<String>,
    /// Read variables from this file instead of .env (later files take precedence)
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Enable the services of a profile ("*" for all; default: $COMPOSE_PROFILES)
    #[arg(long, value_name = "PROFILE")]
    profile: Vec<String>,
    /// Base directory of relative paths (default: the directory of the first Compose file)
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
}

impl ProjectFlags {
    /// Returns whether the user has named a Compose file.
    pub fn has_files(&self) -> bool {
        !self.compose_file.is_empty()
    }

    /// Returns whether one of the other flags is set.
    pub fn has_options(&self) -> bool {
        !self.env_file.is_empty() || !self.profile.is_empty() || self.project_directory.is_some()
    }

    /// Returns options with access to local files and to the environment.
    pub async fn load_options(&self, name: Option<String>) -> Result<LoadOptions> {
        if let Some(dir) = &self.project_directory {
            std::fs::read_dir(dir)
                .with_context(|| format!("invalid project directory {}", dir.display()))?;
        }

        Ok(LoadOptions {
            name,
            files: read_sources(&self.compose_file).await?,
            profiles: self.profile.clone(),
            variables: process_environment(),
            env_files: self.env_file.clone(),
            project_directory: self.project_directory.clone(),
            ..LoadOptions::new(HostFiles)
        })
    }

    /// Returns options that can read only the files that were specified with `-c`.
    pub async fn isolated_load_options(&self, name: Option<String>) -> Result<LoadOptions> {
        let files = read_sources(&self.compose_file).await?;
        let mut access = MemoryFiles::default();
        for source in &files {
            if let Source::File(path) = source {
                access.insert(path, input::read(&path.to_string_lossy()).await?);
            }
        }
        Ok(LoadOptions { name, files, profiles: self.profile.clone(), ..LoadOptions::new(access) })
    }
}

/// Converts Compose file arguments to sources. `-` and `<(command)` are read immediately and
/// treated as stdin.
async fn read_sources(files: &[String]) -> Result<Vec<Source>> {
    let mut sources = Vec::new();
    for file in files {
        sources.push(match file.as_str() {
            path if path == "-" || input::is_stream(path) => {
                Source::Stdin(swarm_text::decode_lossy(&input::read(path).await?).into_owned())
            }
            path => Source::File(PathBuf::from(path)),
        });
    }
    Ok(sources)
}

/// Returns the process environment for Compose variable interpolation.
fn process_environment() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}
