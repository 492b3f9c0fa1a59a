//! The contents of the Compose editor, as submitted by the browser.

use std::collections::BTreeMap;

use swarm_api::ComposeFile;
use swarm_stack_source::{ConvertRequest, LoadOptions};

/// Maximum number of files in a draft.
const MAX_FILES: usize = 256;
/// Name of a file that was deployed from the standard input.
const STDIN_NAME: &str = "<stdin>";
/// Name of the first file of a new stack.
pub const DEFAULT_NAME: &str = "compose.yaml";

/// A submitted form. Does not implement `Debug`, because variables and referenced files can be secret.
pub struct Draft {
    pub files: ConvertRequest,
    /// Whether to remove the services that the files do not define.
    pub prune: bool,
    /// Whether to resolve the tags of images that the edit does not change.
    pub update_images: bool,
    /// The latest revision when the editor was opened, or 0 for a new stack.
    pub base_revision: u64,
    /// Token of the preview that the user has confirmed. Empty in a request for a preview.
    pub preview: String,
}

impl Draft {
    /// Parses the fields of the form, in which `name`, `kind` and `text` are repeated for each file.
    pub fn parse(fields: &[(String, String)]) -> Result<Self, String> {
        let all = |name: &'static str| {
            fields.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
        };
        let first = |name: &'static str| all(name).next().unwrap_or_default();
        let stack = first("stack").trim().to_owned();
        swarm_api::name::validate_service(&stack)
            .map_err(|error| format!("invalid stack name: {error}"))?;
        let (mut top_level, mut contents) = (Vec::new(), BTreeMap::new());
        for ((name, kind), text) in all("name").map(str::trim).zip(all("kind")).zip(all("text")) {
            if name.is_empty() || contents.insert(name.to_owned(), text.to_owned()).is_some() {
                return Err(format!("invalid file name {name:?}: each file needs a unique name"));
            }
            top_level.extend((kind == "compose").then(|| name.to_owned()));
        }
        if top_level.is_empty() || contents.len() > MAX_FILES {
            return Err(format!(
                "expected at least one Compose file, and at most {MAX_FILES} files"
            ));
        }
        let profiles = first("profiles").split([',', ' ']).filter(|name| !name.is_empty());
        let options = LoadOptions {
            stack,
            files: top_level,
            profiles: profiles.map(str::to_owned).collect(),
            variables: parse_variables(first("variables"))?,
        };
        Ok(Self {
            files: ConvertRequest { options, contents },
            prune: !first("prune").is_empty(),
            update_images: !first("update_images").is_empty(),
            base_revision: first("revision").parse().unwrap_or(0),
            preview: first("preview").to_owned(),
        })
    }

    /// Returns the name of the stack.
    pub fn stack(&self) -> &str {
        &self.files.options.stack
    }
}

/// Returns the stored files of a revision with the names that they have in the editor.
pub fn editable_files(sources: &[ComposeFile]) -> Vec<ComposeFile> {
    let is_default_used = sources.iter().any(|file| file.name == DEFAULT_NAME);
    let mut files = sources.to_vec();
    if let Some(file) = files.iter_mut().find(|file| file.name == STDIN_NAME && !is_default_used) {
        DEFAULT_NAME.clone_into(&mut file.name);
    }
    files
}

/// Parses lines of the form `NAME=VALUE`. Errors do not quote the line, which can contain a secret.
pub fn parse_variables(text: &str) -> Result<BTreeMap<String, String>, String> {
    let lines = text.lines().map(str::trim_start).enumerate();
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let parse = |(index, line): (usize, &str)| match line.split_once('=') {
        Some((name, value)) if !name.is_empty() && !name.contains(char::is_whitespace) => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err(format!("variables, line {}: expected NAME=VALUE", index + 1)),
    };
    lines.map(parse).collect()
}
