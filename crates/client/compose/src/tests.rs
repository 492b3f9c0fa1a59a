//! End-to-end tests of loading Compose files into specs.

mod commands;
mod conversion;
mod coverage;
mod errors;
mod generated;
mod inputs;
mod isolation;
mod json_schema;
mod loading;
mod merging;
mod network_policy;
mod properties;
mod rendering;
mod routes;
mod saved_files;
mod single_host;
mod volume_policy;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use swarm_api::{ContainerSpec, ServiceSpec};

use super::*;
use crate::files::LoadContext;
use crate::node::Value;
use crate::normalize::Normalizer;

/// Returns options that read `sources` from the host.
fn host_options(sources: &[Source], env: &BTreeMap<String, String>, name: &str) -> LoadOptions {
    let (name, files, variables) = (Some(name.to_owned()), sources.to_vec(), env.clone());
    LoadOptions { name, files, variables, ..LoadOptions::new(HostFiles) }
}

pub fn load(
    sources: &[Source],
    env: &BTreeMap<String, String>,
    name: &str,
) -> Result<Stack, ComposeErrors> {
    crate::load(&host_options(sources, env, name))
}

pub fn render(
    sources: &[Source],
    env: &BTreeMap<String, String>,
    interpolate: bool,
) -> Result<Rendered, ComposeErrors> {
    crate::render(&host_options(sources, env, "shop"), interpolate)
}

/// A temporary directory of test files, removed on drop.
pub struct TestDir(tempfile::TempDir);

impl TestDir {
    pub fn new(files: &[(&str, &str)]) -> Self {
        let dir = Self(tempfile::tempdir().unwrap());
        for (name, text) in files {
            fs::create_dir_all(dir.path(name).parent().unwrap()).unwrap();
            fs::write(dir.path(name), text).unwrap();
        }
        dir
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn load(&self, names: &[&str]) -> Result<Stack, ComposeErrors> {
        let sources: Vec<_> = names.iter().map(|name| Source::File(self.path(name))).collect();
        load(&sources, &BTreeMap::new(), "shop")
    }

    /// Returns the load errors, one per line, with the directory prefix removed.
    pub fn load_errors(&self, names: &[&str]) -> String {
        let text = self.load(names).unwrap_err().to_string();
        text.replace(&format!("{}/", self.0.path().display()), "")
    }
}

pub fn load_text(text: &str) -> Result<Stack, ComposeErrors> {
    let env = [("TAG", "v9"), ("EMPTY", "")].map(|(k, v)| (k.into(), v.into())).into();
    load(&[Source::Stdin(text.to_owned())], &env, "shop")
}

/// Returns the spec of a service `web` with image `i` and the additional YAML `lines`.
pub fn service_spec(lines: &str) -> ServiceSpec {
    first_service_spec(
        load_text(&compose_file_with(lines)).unwrap_or_else(|errors| panic!("{lines}\n{errors}")),
    )
}

pub fn container_spec(lines: &str) -> ContainerSpec {
    service_spec(lines).task.unwrap().container.unwrap()
}

/// Returns the errors, one per line, for a service with the additional YAML `lines`.
pub fn service_errors(lines: &str) -> String {
    load_text(&compose_file_with(lines)).unwrap_err().to_string()
}

fn first_service_spec(stack: Stack) -> ServiceSpec {
    stack.services.into_iter().next().unwrap().spec
}

/// Builds a Compose file with a service `web` that contains the additional YAML `lines`, starting
/// at line 4, column 5.
fn compose_file_with(lines: &str) -> String {
    let indented: String = lines.lines().map(|line| format!("    {line}\n")).collect();
    format!("services:\n  web:\n    image: i\n{indented}{TOP_LEVEL_SECTIONS}")
}

const TOP_LEVEL_SECTIONS: &str = "\
networks:
  front: {}
  outside: {external: true, name: real}
  host: {external: true}
volumes:
  data: {driver: local, labels: {a: b}}
  kept: {external: true}
secrets:
  key: {external: true}
configs:
  conf: {content: c}
  named: {external: {name: real-conf}}
";
