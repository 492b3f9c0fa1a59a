//! `include`: loads other projects, each with its own directory and variables, and imports their
//! objects.

use std::path::{Path, PathBuf};

use super::{Loader, MAX_DEPTH, ParsedFile, Scope, cycle_message, depth_message};
use crate::diagnostic::{ComposeErrors, Diagnostic};
use crate::files::{self, Variables};
use crate::node::{Entry, MergeMode, Node, Value};
use crate::view::View;
use crate::{merge, path, resolve_paths};

/// The top-level sections that are imported.
const SECTIONS: [&str; 6] = ["services", "networks", "volumes", "secrets", "configs", "models"];

impl Loader<'_> {
    /// Replaces the `include` section of `document` with the objects of the included projects.
    pub(super) fn apply_includes(
        &mut self,
        document: &mut Node,
        scope: Scope<'_>,
    ) -> Result<(), ComposeErrors> {
        let Some(section) = document.remove("include") else { return Ok(()) };
        for item in View::new(&section, "include").items()? {
            let mut project = self.load_included(&item, scope)?;
            for section in SECTIONS {
                if let Some(objects) = project.remove(section) {
                    import(document, section, objects)?;
                }
            }
        }
        Ok(())
    }

    fn load_included(&mut self, item: &View<'_>, outer: Scope<'_>) -> Result<Node, ComposeErrors> {
        let references = match &item.node.value {
            Value::Scalar(_) => vec![item.clone()],
            Value::Map(_) => one_or_many(item.get("path")),
            _ => return Err(item.type_error("a path or a map").into()),
        };
        let first = references.first().ok_or_else(|| item.error("path is required"))?;
        let dir = match item.get("project_directory") {
            Some(dir) => self.locate(&dir, outer.dir)?,
            None => path::parent(&self.locate(first, outer.dir)?),
        };

        let files = references.iter().map(|reference| self.read_included(reference, outer.dir));
        let files = files.collect::<Result<Vec<_>, _>>()?;
        let env = self.included_env(item, &dir, outer)?;
        let scope = Scope { dir: &dir, env: env.as_ref().unwrap_or(outer.env) };

        let mut project = self.load_project(files, scope)?;
        let added_bytes = resolve_paths::set_default_contexts(&mut project, &dir);
        self.state.charge(0, added_bytes, item)?;
        if self.settings.interpolate
            && let Some(env) = &env
        {
            self.bind_variables(&mut project, env, item)?;
        }
        Ok(project)
    }

    fn read_included(
        &mut self,
        reference: &View<'_>,
        dir: &Path,
    ) -> Result<ParsedFile, Diagnostic> {
        let file = self.locate(reference, dir)?;
        let path = self.resolve(&file);

        let chain = &self.include_chain;
        if let Some(start) = chain.iter().position(|(other, _)| *other == path) {
            let cycle = chain[start..].iter().chain([&chain[start]]);
            let names = cycle.map(|(_, name)| name.to_string());
            return Err(reference.error(cycle_message("include", names)));
        }

        // This also ends a cycle through symbolic links, in which every path is different.
        if chain.len() > MAX_DEPTH {
            return Err(reference.error(depth_message("include")));
        }
        self.read_referenced(&file, reference)
    }

    /// Returns the variables of the project in `dir`, or `None` if it has no env file. Those of
    /// `outer` take precedence.
    fn included_env(
        &mut self,
        item: &View<'_>,
        dir: &Path,
        outer: Scope<'_>,
    ) -> Result<Option<Variables>, Diagnostic> {
        let references = one_or_many(item.get("env_file"));
        let is_default = references.is_empty();
        let mut sources: Vec<(PathBuf, &View<'_>)> = Vec::new();
        for reference in &references {
            sources.push((self.locate(reference, outer.dir)?, reference));
        }
        if is_default {
            sources.push((dir.join(".env"), item));
        }
        // The conventional way to disable `.env`, which must also work without access to the host.
        sources.retain(|(file, _)| file != Path::new("/dev/null"));

        let mut env: Option<Variables> = None;
        for (file, reference) in sources {
            let text = match self.settings.context.read_input(&file.to_string_lossy()) {
                Ok(text) => text,
                Err(error) if is_default && files::is_absent(&error) => continue,
                Err(error) => return Err(self.read_error(&file, reference, &error)),
            };

            let env = env.get_or_insert_with(|| outer.env.clone());
            let name = self.display_path(&file);
            files::apply_dotenv(&name, &text, outer.env, &Variables::new(), env, self.report)?;
            let env_bytes: usize = env.iter().map(|(name, value)| name.len() + value.len()).sum();
            self.state.charge(1, text.len() + env_bytes, reference)?;
        }
        Ok(env)
    }

    /// Resolves the variables that `project` references by name, because `env` does not apply to
    /// the including project.
    fn bind_variables(
        &mut self,
        project: &mut Node,
        env: &Variables,
        item: &View<'_>,
    ) -> Result<(), Diagnostic> {
        for service in project.children_mut("services") {
            for entry in resolve_paths::inherited_variables(&mut service.node) {
                self.report.references.insert(entry.key.clone());
                let Some(value) = env.get(&entry.key) else { continue };
                self.state.charge(0, value.len(), item)?;
                entry.node = Node::quoted(value, &entry.position);
            }
        }

        for section in ["secrets", "configs"] {
            for object in project.children_mut(section) {
                let Some(name) = object.node.get("environment") else { continue };
                let Some(value) = name.scalar().and_then(|name| env.get(name)) else { continue };
                self.state.charge(0, value.len(), item)?;
                self.state.included_variables.insert(name.position.clone(), value.clone());
            }
        }
        Ok(())
    }
}

/// Returns the items of a list, or the value itself if it is not a list.
fn one_or_many(view: Option<View<'_>>) -> Vec<View<'_>> {
    let Some(view) = view else { return Vec::new() };
    view.items().unwrap_or_else(|_| vec![view])
}

/// Adds `objects` to a section of `document`. An object that `document` already has overrides the
/// imported one.
fn import(document: &mut Node, section: &str, mut objects: Node) -> Result<(), Diagnostic> {
    View::new(&objects, section).entries()?;
    if let Some(mut own) = document.remove(section) {
        View::new(&own, section).entries()?;
        // A tag on the section refers to the preceding files, not to the included ones.
        let is_tagged = std::mem::take(&mut own.merge_mode) != MergeMode::Merge;
        merge::merge(&mut objects, own, section);
        objects.merge_mode = if is_tagged { MergeMode::Override } else { MergeMode::Merge };
    }
    document.push(Entry::new(section, objects));
    Ok(())
}
