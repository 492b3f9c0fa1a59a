//! Prepares a merged document for deployment from any directory: converts paths to absolute paths and inlines variables
//! that may only be defined in `.env`.

use std::collections::BTreeMap;

use crate::diagnostic::Report;
use crate::files::LoadContext;
use crate::node::{Node, Value};
use crate::view::View;

/// Service lists with items that contain a client-side path, paired with the key of that path.
const PATH_KEYS: [(&str, &str); 2] = [("env_file", "path"), ("volumes", "source")];

/// Resolves the paths in the normalized tree `root`. If `interpolated` is set, variables have already been substituted,
/// so any remaining dollar signs are literal characters.
pub fn resolve(root: &mut Node, context: &LoadContext, interpolated: bool) {
    let resolve_node = |node: &mut Node| make_absolute(node, context, interpolated);
    for section in ["secrets", "configs"] {
        for object in root.get_mut(section).map(Node::entries_mut).unwrap_or_default() {
            object.node.get_mut("file").into_iter().for_each(resolve_node);
        }
    }
    for service in root.get_mut("services").map(Node::entries_mut).unwrap_or_default() {
        for (list, key) in PATH_KEYS {
            for item in list_items_mut(&mut service.node, list) {
                if list == "env_file" || item.get("type").and_then(Node::scalar) == Some("bind") {
                    item.get_mut(key).into_iter().for_each(resolve_node);
                }
            }
        }
        let build_context =
            service.node.get_mut("build").and_then(|build| build.get_mut("context"));
        build_context.into_iter().for_each(resolve_node);
        list_items_mut(&mut service.node, "label_file").iter_mut().for_each(resolve_node);
        list_items_mut(&mut service.node, "security_opt").iter_mut().for_each(|option| {
            resolve_seccomp_path(option, context, interpolated);
        });
        if interpolated {
            fill_environment(&mut service.node, context);
        }
    }
}

/// Warns about secrets and configs that read a variable defined only in `.env`. Their data is never rendered, so it
/// would be missing when deploying from another directory. `env` is the process environment.
pub fn warn_dotenv_only(
    root: &Node,
    context: &LoadContext,
    env: &BTreeMap<String, String>,
    report: &mut Report,
) {
    for section in ["secrets", "configs"] {
        for (_, object) in report.map_entries(&View::new(root, ""), section) {
            let Some(variable) = object.get("environment") else { continue };
            let name = variable.str().unwrap_or_default();
            if context.env.contains_key(name) && !env.contains_key(name) {
                let message = format!(
                    "{name} is only defined in .env: set it in the environment when deploying \
                     the rendered file"
                );
                report.warn(&variable.node.position, &variable.path, message);
            }
        }
    }
}

fn list_items_mut<'a>(service: &'a mut Node, key: &str) -> &'a mut [Node] {
    match service.get_mut(key).map(|node| &mut node.value) {
        Some(Value::List(items)) => items,
        _ => &mut [],
    }
}

/// Resolves the profile path in an option such as `seccomp=./profile.json`.
fn resolve_seccomp_path(option: &mut Node, context: &LoadContext, interpolated: bool) {
    let Value::Scalar(scalar) = &mut option.value else { return };
    let Some((key, file)) = scalar.text.split_once(['=', ':']) else { return };
    if key.trim() == "seccomp" && !["builtin", "default", "unconfined"].contains(&file.trim()) {
        let mut path = Node::quoted(file.trim(), &option.position);
        make_absolute(&mut path, context, interpolated);
        scalar.text = format!("seccomp={}", path.scalar().unwrap_or_default());
    }
}

/// Makes the path in `node` absolute. Without interpolation, a path that starts with `$` or `~` is left unchanged
/// because its value is not known yet.
fn make_absolute(node: &mut Node, context: &LoadContext, interpolated: bool) {
    let Value::Scalar(scalar) = &mut node.value else { return };
    if interpolated {
        // Non-UTF-8 paths are rejected at deploy time.
        if let Some(path) = context.resolve_path(&scalar.text).to_str() {
            path.clone_into(&mut scalar.text);
        }
        return;
    }
    let base = context.base_dir.display().to_string().replace('$', "$$");
    if !scalar.text.starts_with(['/', '$', '~']) {
        scalar.text = format!("{base}/{}", scalar.text.trim_start_matches("./"));
    }
}

/// Replaces null values in `environment` with values from the local environment.
fn fill_environment(service: &mut Node, context: &LoadContext) {
    for entry in service.get_mut("environment").map(Node::entries_mut).unwrap_or_default() {
        if entry.node.is_null()
            && let Some(value) = context.env.get(&entry.key)
        {
            entry.node = Node::quoted(value, &entry.position);
        }
    }
}
