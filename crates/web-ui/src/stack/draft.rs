//! A change to a stack, as submitted by the Compose editor or by a form.

use std::collections::BTreeMap;

use swarm_api::{ComposeFile, VariableChanges};
use swarm_rpc::GetStackResponse;
use swarm_stack_source::{ConvertRequest, Fallback, LoadOptions, Settings};

use super::form::{Fields, FormError, MAX_FILES, variable_changes};
use super::settings;

/// Name of a file that was deployed from the standard input.
const STDIN_NAME: &str = "<stdin>";
/// Name of the first file of a new stack.
pub const DEFAULT_NAME: &str = "compose.yaml";

/// A submitted form. Does not implement `Debug`, because variables and referenced files can be
/// secret.
pub struct Draft {
    stack: String,
    pub files: DraftFiles,
    pub variables: VariableChanges,
    /// Whether to remove the services that the files do not define.
    pub prune: bool,
    /// Whether to resolve the tags of images that the edit does not change.
    pub update_images: bool,
    /// The latest revision when the editor was opened, or 0 for a new stack.
    pub base_revision: u64,
    /// Token of the preview that the user has confirmed. Empty in a request for a preview.
    pub preview: String,
}

/// The source of the Compose files of a draft.
pub enum DraftFiles {
    /// The contents of the editor, without variables.
    Submitted(ConvertRequest),
    /// The files of the latest revision.
    Stored,
    /// The files of the latest revision, edited so that `service` has these settings.
    Edited { service: String, settings: Settings },
}

impl Draft {
    /// Parses the fields of the editor, or of the form that the field `form` names.
    pub fn parse(fields: &[(String, String)]) -> Result<Self, FormError> {
        let fields = Fields(fields);
        let stack = fields.trimmed("stack").to_owned();
        swarm_api::name::validate_service(&stack).map_err(FormError::StackName)?;

        let files = match fields.first("form") {
            "variables" => DraftFiles::Stored,
            "settings" => DraftFiles::Edited {
                service: fields.first("service").to_owned(),
                settings: settings::parse(fields)?,
            },
            _ => DraftFiles::Submitted(parse_files(&stack, fields)?),
        };

        Ok(Self {
            stack,
            files,
            variables: variable_changes(fields)?,
            prune: !fields.first("prune").is_empty(),
            update_images: !fields.first("update_images").is_empty(),
            base_revision: fields.first("revision").parse().unwrap_or(0),
            preview: fields.first("preview").to_owned(),
        })
    }

    /// Returns the name of the stack.
    pub fn stack(&self) -> &str {
        &self.stack
    }
}

/// Parses the fields of the editor, in which `name`, `kind` and `text` are repeated for each file.
fn parse_files(stack: &str, fields: Fields<'_>) -> Result<ConvertRequest, FormError> {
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
        stack: stack.to_owned(),
        files: top_level,
        profiles: profiles.map(str::to_owned).collect(),
        variables: BTreeMap::new(),
        fallback: Fallback::default(),
        already_deployed: false,
    };
    Ok(ConvertRequest { options, contents })
}

/// Returns the files and profiles of the latest revision of the stack `name`, without variables.
pub fn stored_files(name: &str, stack: &GetStackResponse) -> ConvertRequest {
    let files = editable_files(&stack.sources);
    let top_level = files.iter().filter(|file| !file.referenced);
    let options = LoadOptions {
        stack: name.to_owned(),
        files: top_level.map(|file| file.name.clone()).collect(),
        profiles: stack.profiles.clone(),
        variables: BTreeMap::new(),
        fallback: Fallback::default(),
        already_deployed: true,
    };
    let contents = files.into_iter().map(|file| (file.name, file.text)).collect();
    ConvertRequest { options, contents }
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
