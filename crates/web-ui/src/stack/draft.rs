//! The contents of the Compose editor, as submitted by the browser.

use std::collections::BTreeMap;

use swarm_api::ComposeFile;
use swarm_stack_source::{ConvertRequest, LoadOptions};

use super::form::{Fields, FormError, MAX_FILES, parse_variables};

/// Name of a file that was deployed from the standard input.
const STDIN_NAME: &str = "<stdin>";
/// Name of the first file of a new stack.
pub const DEFAULT_NAME: &str = "compose.yaml";

/// A submitted form. Does not implement `Debug`, because variables and referenced files can be
/// secret.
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
    /// Parses the fields of the form, in which `name`, `kind` and `text` are repeated for each
    /// file.
    pub fn parse(fields: &[(String, String)]) -> Result<Self, FormError> {
        let fields = Fields(fields);
        let stack = fields.trimmed("stack").to_owned();
        swarm_api::name::validate_service(&stack).map_err(FormError::StackName)?;

        let mut top_level = Vec::new();
        let mut contents = BTreeMap::new();
        let names = fields.all("name").map(str::trim);
        for ((name, kind), text) in names.zip(fields.all("kind")).zip(fields.all("text")) {
            if name.is_empty() || contents.contains_key(name) {
                return Err(FormError::FileName(name.to_owned()));
            }
            contents.insert(name.to_owned(), text.to_owned());
            if kind == "compose" {
                top_level.push(name.to_owned());
            }
        }
        if top_level.is_empty() || contents.len() > MAX_FILES {
            return Err(FormError::FileCount);
        }

        let profiles = fields.first("profiles").split([',', ' ']).filter(|name| !name.is_empty());
        let options = LoadOptions {
            stack,
            files: top_level,
            profiles: profiles.map(str::to_owned).collect(),
            variables: parse_variables(fields.first("variables"))?,
        };

        Ok(Self {
            files: ConvertRequest { options, contents },
            prune: !fields.first("prune").is_empty(),
            update_images: !fields.first("update_images").is_empty(),
            base_revision: fields.first("revision").parse().unwrap_or(0),
            preview: fields.first("preview").to_owned(),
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
    if !is_default_used && let Some(file) = files.iter_mut().find(|file| file.name == STDIN_NAME) {
        DEFAULT_NAME.clone_into(&mut file.name);
    }
    files
}
