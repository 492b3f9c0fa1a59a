//! Flags that select a catalog and a template, and the request for its Compose file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use swarm_client::template::{COMPOSE_FILE, default_stack_name};
use swarm_rpc::{CatalogSource, GetTemplateRequest, GetTemplateResponse, TemplateNeed};

use crate::client::{Client, call};
use crate::commands::stack::variables;
use crate::input::env_file::EnvFileFlags;

// Selects a catalog.
#[derive(Args, Debug)]
pub struct CatalogFlags {
    /// Public Git repository in Dokploy's format (default: the built-in templates and Dokploy's catalog)
    #[arg(long, value_name = "URL[#REF]")]
    catalog: Option<String>,
    /// Accept an http:// catalog, although the network can then forge templates
    #[arg(long, requires = "catalog")]
    insecure: bool,
}

impl CatalogFlags {
    pub fn to_source(&self) -> CatalogSource {
        CatalogSource { url: self.catalog.clone().unwrap_or_default(), insecure: self.insecure }
    }
}

// Selects a template and its inputs.
#[derive(Args, Debug)]
pub struct TemplateFlags {
    #[command(flatten)]
    source: CatalogFlags,
    /// Hostname at which the application is served
    #[arg(long, value_name = "HOSTNAME")]
    host: Option<String>,
    /// Set a variable of the template (repeatable; without a value, it is read from the environment)
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    #[command(flatten)]
    env_files: EnvFileFlags,
    /// Consent to what the template needs: host-access, builds, port or domain
    #[arg(long, value_name = "PERMISSION", value_delimiter = ',')]
    allow: Vec<String>,
    /// ID of the template (see 'swarmctl template ls')
    #[arg(value_name = "TEMPLATE")]
    id: String,
    /// Stack name (default: the ID of the template)
    #[arg(value_name = "NAME")]
    stack: Option<String>,
}

impl TemplateFlags {
    /// Returns the name of the stack.
    pub fn stack(&self) -> String {
        self.stack.clone().unwrap_or_else(|| default_stack_name(&self.id))
    }

    /// Returns the converted template, and the variables that its Compose file still needs.
    pub async fn fetch(
        &self,
        client: &Client,
    ) -> Result<(GetTemplateResponse, BTreeMap<String, String>)> {
        let entries = [self.env_files.read()?, self.env.clone()].concat();
        let variables = variables::changes(&entries, Vec::new())?.unwrap_or_default().set;
        let request = GetTemplateRequest {
            source: Some(self.source.to_source()),
            id: self.id.clone(),
            stack: self.stack(),
            host: self.host.clone().unwrap_or_default(),
            variables: variables.clone(),
            allow: self.allow.clone(),
        };

        let template = call!(client, get_template, request)?;
        if !template.missing.is_empty() {
            bail!("{}", self.describe_missing(&template.missing));
        }
        let remaining = if template.is_built_in { variables } else { BTreeMap::new() };
        Ok((template, remaining))
    }

    fn describe_missing(&self, needs: &[TemplateNeed]) -> String {
        let mut permissions = self.allow.clone();
        let mut lines = vec![format!("template {} needs more than its stack:", self.id)];
        for TemplateNeed { permission, setting } in needs {
            lines.push(format!("  {permission}: {setting}"));
            if !permissions.contains(permission) {
                permissions.push(permission.clone());
            }
        }

        lines.push(format!("if you trust the template, add --allow {}", permissions.join(",")));
        lines.join("\n")
    }
}

/// Writes the Compose file and the other files of `template` to the existing directory `dir`.
pub fn write_project(template: &GetTemplateResponse, dir: &Path) -> Result<()> {
    let others = template.files.iter().map(|(name, text)| (name.as_str(), text));
    for (name, text) in others.chain([(COMPOSE_FILE, &template.compose)]) {
        ensure!(is_beneath(Path::new(name)), "the template has the invalid file name {name:?}");

        let path = dir.join(name);
        let written = fs::create_dir_all(path.parent().unwrap_or(dir));
        let written = written.and_then(|()| fs::write(&path, text));
        written.with_context(|| format!("failed to write {}", path.display()))?;
    }
    Ok(())
}

/// Returns whether `path` stays within the directory to which it is joined.
pub fn is_beneath(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_no_file_outside_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let write = |name: &str| {
            let files = [(name.to_owned(), "text".to_owned())].into();
            let template = GetTemplateResponse { files, ..Default::default() };
            write_project(&template, &root.path().join("project"))
        };

        write("scripts/run.py").unwrap();
        assert!(root.path().join("project/scripts/run.py").exists());
        assert!(root.path().join("project/compose.yaml").exists());
        assert!(write("../escaped").is_err() && !root.path().join("escaped").exists());
    }
}
