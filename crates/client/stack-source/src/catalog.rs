//! The templates of a Git repository in Dokploy's format: how `swarmd-stack` reads and sends them,
//! and how the daemon receives them. Both sides limit their total size.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use swarm_blueprint::{Blueprint, COMPOSE_FILE, DEFINITION_FILE, METADATA_FILE, Metadata};
use swarm_compose::{ConfinedDirectory, FileAccess};
use swarm_git::limits::RESPONSE_TIMEOUT;
use swarm_git::protocol::Channel;
use swarm_git::{Process, SourceError};

use crate::protocol::CheckoutRequest;

/// The directory that has a subdirectory for each template.
const BLUEPRINTS_DIR: &str = "blueprints";
const MAX_TEMPLATES: usize = 5000;
const MAX_ID_LEN: usize = 64;
const MAX_FILE_BYTES: usize = 1 << 20;
const MAX_METADATA_BYTES: usize = 16 << 10;
/// Maximum size of the Compose files and definitions of all templates.
const MAX_TOTAL_TEXT_BYTES: usize = 24 << 20;
/// A template with a larger logo is listed without it.
const MAX_LOGO_BYTES: usize = 128 << 10;
const MAX_TOTAL_LOGO_BYTES: usize = 24 << 20;

/// The contents of a catalog, which are untrusted.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Catalog {
    /// Sorted by ID.
    pub blueprints: Vec<Blueprint>,
    /// For each directory that is not a valid template, its name and the reason.
    pub invalid: BTreeMap<String, String>,
    /// Image files by template ID. Sent in separate frames, one for each blueprint.
    #[serde(skip)]
    pub logos: BTreeMap<String, Vec<u8>>,
}

/// Requests the catalog from a process that has checked out a commit.
pub(crate) async fn request(process: &mut Process) -> Result<Catalog, SourceError> {
    let mut catalog: Catalog = process.call(&CheckoutRequest::Catalog, RESPONSE_TIMEOUT).await?;

    let mut total_bytes = 0;
    for blueprint in &catalog.blueprints {
        let logo = process.read_frame(RESPONSE_TIMEOUT).await?;
        if !logo.is_empty() && total_bytes + logo.len() <= MAX_TOTAL_LOGO_BYTES {
            total_bytes += logo.len();
            catalog.logos.insert(blueprint.id.clone(), logo);
        }
    }
    Ok(catalog)
}

/// Responds with the catalog in the checkout `dir`.
pub fn respond(channel: &mut Channel, dir: &Path) -> io::Result<()> {
    let files = ConfinedDirectory::open(dir)?;
    let response = read(&files);
    channel.respond(&response)?;

    for Blueprint { id, metadata, .. } in response.iter().flat_map(|catalog| &catalog.blueprints) {
        let path = Path::new(BLUEPRINTS_DIR).join(id).join(&metadata.logo);
        channel.write_frame(&files.read(&path, MAX_LOGO_BYTES).unwrap_or_default())?;
    }
    Ok(())
}

fn read(files: &ConfinedDirectory) -> Result<Catalog, SourceError> {
    let ids = list_directories(files).map_err(|error| {
        let problem = format!("failed to read its directory {BLUEPRINTS_DIR}: {error}");
        SourceError::invalid_content(format!("the repository is not a catalog: {problem}"))
    })?;

    let mut catalog = Catalog::default();
    let mut total_bytes = 0;
    for (index, id) in ids.into_iter().enumerate() {
        match read_blueprint(files, &id) {
            Ok(blueprint) => {
                total_bytes += blueprint.compose.len() + blueprint.definition.len();
                catalog.blueprints.push(blueprint);
            }
            Err(error) => drop(catalog.invalid.insert(id, error.to_string())),
        }

        if index >= MAX_TEMPLATES || total_bytes > MAX_TOTAL_TEXT_BYTES {
            return Err(SourceError::invalid_content(format!(
                "the catalog is too large: the limits are {MAX_TEMPLATES} templates and {} MiB of text",
                MAX_TOTAL_TEXT_BYTES >> 20
            )));
        }
    }
    Ok(catalog)
}

fn list_directories(files: &ConfinedDirectory) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(files.host_path(Path::new(BLUEPRINTS_DIR))?)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

fn read_blueprint(files: &ConfinedDirectory, id: &str) -> io::Result<Blueprint> {
    // Users copy the ID into a shell.
    let is_id_char = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if id.len() > MAX_ID_LEN || id.starts_with('-') || !id.chars().all(is_id_char) {
        let rule = format!("up to {MAX_ID_LEN} letters, digits, dots, dashes and underscores");
        return Err(io::Error::other(format!("invalid name: expected {rule}")));
    }

    let dir = Path::new(BLUEPRINTS_DIR).join(id);
    let read_text = |name: &str, max_bytes: usize| {
        let data = files.read(&dir.join(name), max_bytes);
        let text = data.and_then(|data| Ok(swarm_text::decode_with_comments(&data)?));
        text.map_err(|error| io::Error::other(format!("{name}: {error}")))
    };

    let mut metadata = Metadata::default();
    if files.exists(&dir.join(METADATA_FILE)) {
        metadata = serde_json::from_str(&read_text(METADATA_FILE, MAX_METADATA_BYTES)?)
            .map_err(|error| io::Error::other(format!("{METADATA_FILE}: {error}")))?;
    }

    let compose = read_text(COMPOSE_FILE, MAX_FILE_BYTES)?;
    let definition = read_text(DEFINITION_FILE, MAX_FILE_BYTES)?;
    Ok(Blueprint { id: id.to_owned(), metadata, compose, definition })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_invalid_templates_and_follows_no_link_out_of_the_checkout() {
        let root = tempfile::tempdir().unwrap();
        let (checkout, private) = (root.path().join("checkout"), root.path().join("private"));
        fs::write(&private, "hunter2").unwrap();
        for id in ["blog", "linked", "odd;name"] {
            let dir = checkout.join(BLUEPRINTS_DIR).join(id);
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join(METADATA_FILE), r#"{"name": "Blog", "stars": 1}"#).unwrap();
            fs::write(dir.join(DEFINITION_FILE), "").unwrap();
            match id {
                "linked" => std::os::unix::fs::symlink(&private, dir.join(COMPOSE_FILE)).unwrap(),
                _ => fs::write(dir.join(COMPOSE_FILE), "services: {}").unwrap(),
            }
        }

        let catalog = read(&ConfinedDirectory::open(&checkout).unwrap()).unwrap();
        assert_eq!(Vec::from_iter(catalog.blueprints.iter().map(|b| &b.metadata.name)), ["Blog"]);
        assert_eq!(Vec::from_iter(catalog.invalid.keys()), ["linked", "odd;name"]);

        let error = read(&ConfinedDirectory::open(root.path()).unwrap()).unwrap_err();
        assert!(error.message.contains("not a catalog"), "{error}");
    }
}
