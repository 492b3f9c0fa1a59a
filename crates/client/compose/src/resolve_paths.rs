//! Rewrites the paths of a normalized document: relative to the project directory when it is loaded
//! from another directory, and absolute when it is rendered. Rendering also inlines variables that
//! may only be defined in `.env`.

use std::path::Path;

use swarm_platform::path::to_posix;

use crate::diagnostic::Report;
use crate::files::{LoadContext, Variables};
use crate::node::{Entry, Node, Value};
use crate::path;
use crate::view::{View, error_at};

/// Returns whether `text` is a URL or the address of a git repository.
pub fn is_remote(text: &str) -> bool {
    text.contains("://") || text.starts_with("git@")
}

/// Calls `visit` for each value that is a path on the client.
fn visit_paths(root: &mut Node, mut visit: impl FnMut(&mut String)) {
    let mut visit_node = |node: Option<&mut Node>| {
        if let Some(Node { value: Value::Scalar(scalar), .. }) = node
            && !scalar.text.is_empty()
            && !is_remote(&scalar.text)
        {
            visit(&mut scalar.text);
        }
    };

    for section in ["secrets", "configs"] {
        for object in root.children_mut(section) {
            visit_node(object.node.get_mut("file"));
        }
    }
    for volume in root.children_mut("volumes") {
        visit_node(bind_device(&mut volume.node));
    }

    for Entry { node: service, .. } in root.children_mut("services") {
        visit_node(service.get_mut("build").and_then(|build| build.get_mut("context")));
        for item in list_items_mut(service, "env_file") {
            visit_node(item.get_mut("path"));
        }
        for item in list_items_mut(service, "label_file") {
            visit_node(Some(item));
        }
        for item in list_items_mut(service, "volumes") {
            if item.get("type").and_then(Node::scalar) == Some("bind") {
                visit_node(item.get_mut("source"));
            } else if item.scalar().is_some_and(|text| text.starts_with('.')) {
                // Short syntax with a variable, which starts with the source.
                visit_node(Some(item));
            }
        }
    }
}

/// Returns the directory of a volume that the `local` driver bind-mounts, unless it starts with a
/// template.
fn bind_device(volume: &mut Node) -> Option<&mut Node> {
    let is_bind = volume.get("driver")?.scalar() == Some("local")
        && volume.get("driver_opts")?.get("o")?.scalar() == Some("bind");
    let device = volume.get_mut("driver_opts")?.get_mut("device")?;
    if !is_bind || device.scalar()?.starts_with("{{") {
        return None;
    }
    Some(device)
}

/// Returns the number of paths in `root`.
pub fn count(root: &mut Node) -> usize {
    let mut count = 0;
    visit_paths(root, |_| count += 1);
    count
}

/// Converts paths that are relative to `dir` to paths that are relative to the project directory,
/// as `dir` is. If `interpolated` is set, variables have already been substituted, so any remaining
/// dollar signs are literal characters.
pub fn rebase(root: &mut Node, dir: &Path, interpolated: bool) {
    if dir.as_os_str().is_empty() {
        return;
    }
    visit_paths(root, |text| {
        if interpolated {
            *text = to_text(&path::join(dir, text));
        } else {
            prepend_dir(text, dir);
        }
    });
}

/// Formats a clean path, in which the empty path is the current directory.
fn to_text(path: &Path) -> String {
    if path.as_os_str().is_empty() { ".".to_owned() } else { to_posix(path).into_owned() }
}

/// Prepends `dir` to a path with variables. A path that starts with `$` is left unchanged because
/// its value is not known yet.
fn prepend_dir(text: &mut String, dir: &Path) {
    if !text.starts_with(['/', '$', '~']) && !Path::new(text).is_absolute() {
        // The path is interpolated later, so a dollar sign in the directory must be escaped.
        let dir = to_posix(&Path::new(".").join(dir)).replace('$', "$$");
        *text = format!("{dir}/{}", text.trim_start_matches("./"));
    }
}

/// Sets `dir` as the context of the builds that have none. Returns the number of bytes added.
pub fn set_default_contexts(root: &mut Node, dir: &Path) -> usize {
    let context = to_text(dir);
    let mut added_bytes = 0;
    for service in root.children_mut("services") {
        let Some(build) = service.node.get_mut("build") else { continue };
        if build.get("context").is_none_or(Node::is_null) {
            build.remove("context");
            build.push(Entry::new("context", Node::quoted(&context, &build.position)));
            added_bytes += context.len();
        }
    }
    added_bytes
}

/// Makes the directories of bind-mounted volumes absolute, because the node would resolve them
/// against another directory.
pub fn resolve_bind_devices(
    root: &mut Node,
    context: &LoadContext,
    interpolated: bool,
    report: &mut Report,
) {
    if !interpolated {
        return;
    }

    for volume in root.children_mut("volumes") {
        let Some(device) = bind_device(&mut volume.node) else { continue };
        let Some(source) = device.scalar().filter(|text| !text.starts_with('/')) else { continue };
        match context.resolve_bind_source(source) {
            Ok(source) => *device = Node::quoted(source, &device.position),
            Err(error) => {
                let path = format!("volumes.{}.driver_opts.device", volume.key);
                report.errors.push(error_at(device, &path, error));
            }
        }
    }
}

/// Prepares `root` for deployment from any directory. See [`rebase`] for `interpolated`.
pub fn resolve(root: &mut Node, context: &LoadContext, interpolated: bool) {
    let make_absolute = |text: &mut String| {
        if !interpolated {
            prepend_dir(text, &context.base_dir);
        } else if let Some(path) = context.resolve_path(text).to_str() {
            // Non-UTF-8 paths are rejected at deploy time.
            *text = to_text(Path::new(path));
        }
    };

    set_default_contexts(root, Path::new(""));
    visit_paths(root, make_absolute);

    for Entry { node: service, .. } in root.children_mut("services") {
        for option in list_items_mut(service, "security_opt") {
            resolve_seccomp_path(option, make_absolute);
        }
        if !interpolated {
            continue;
        }

        // The `.env` that defines a value may not exist where the output is deployed.
        for entry in inherited_variables(service) {
            if let Some(value) = context.env.get(&entry.key) {
                entry.node = Node::quoted(value, &entry.position);
            }
        }
    }
}

/// Warns about secrets and configs that read a variable defined only in `.env`. Their data is never
/// rendered, so it would be missing when deploying from another directory. `env` is the process
/// environment.
pub fn warn_dotenv_only(root: &Node, context: &LoadContext, env: &Variables, report: &mut Report) {
    for section in ["secrets", "configs"] {
        for (_, object) in report.map_entries(&View::new(root, ""), section) {
            let Some(variable) = object.get("environment") else { continue };
            let name = variable.str().unwrap_or_default();
            if context.variable(name, &variable.node.position).is_some() && !env.contains_key(name)
            {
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
fn resolve_seccomp_path(option: &mut Node, make_absolute: impl Fn(&mut String)) {
    let Value::Scalar(scalar) = &mut option.value else { return };
    let Some((key, file)) = scalar.text.split_once(['=', ':']) else { return };
    if key.trim() == "seccomp" && !["builtin", "default", "unconfined"].contains(&file.trim()) {
        let mut path = file.trim().to_owned();
        make_absolute(&mut path);
        scalar.text = format!("seccomp={path}");
    }
}

/// Returns the environment variables and build arguments of `service` that take their value from
/// the local environment.
pub fn inherited_variables(service: &mut Node) -> impl Iterator<Item = &mut Entry> {
    let maps = service.entries_mut().iter_mut().filter_map(|entry| match entry.key.as_str() {
        "environment" => Some(entry.node.entries_mut()),
        "build" => Some(entry.node.children_mut("args")),
        _ => None,
    });
    maps.flatten().filter(|entry| entry.node.is_null())
}
