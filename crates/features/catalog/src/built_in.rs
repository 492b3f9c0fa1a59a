//! The templates in `deploy/templates`. They are ordinary Compose projects, and are trusted.

use std::collections::BTreeMap;

use swarm_blueprint::{METADATA_FILE, Metadata};
use swarm_client::template::COMPOSE_FILE;

/// The template ID, the relative path and the contents of each file.
const FILES: &[(&str, &str, &str)] = include!(concat!(env!("OUT_DIR"), "/built_in.rs"));

/// Returns the ID and the description of each template.
pub fn list() -> Vec<(&'static str, Metadata)> {
    let descriptions = FILES.iter().filter(|(_, path, _)| *path == METADATA_FILE);
    // A test checks that the files are valid.
    descriptions
        .map(|(id, _, text)| (*id, serde_json::from_str(text).unwrap_or_default()))
        .collect()
}

/// Returns the Compose file of a template, and the other files of its project by path.
pub fn project(id: &str) -> Option<(String, BTreeMap<String, String>)> {
    let mut files = BTreeMap::new();
    for (_, path, text) in FILES.iter().filter(|(owner, ..)| *owner == id) {
        files.insert((*path).to_owned(), (*text).to_owned());
    }

    files.remove(METADATA_FILE);
    Some((files.remove(COMPOSE_FILE)?, files))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directory_has_a_description_and_a_compose_file() {
        let templates = list();
        for (id, ..) in FILES {
            let (_, metadata) = templates.iter().find(|(listed, _)| listed == id).expect(id);
            assert!(!metadata.name.is_empty() && !metadata.description.is_empty(), "{id}");
            assert!(project(id).is_some(), "{id}");
        }
        assert!(project("missing").is_none());
    }
}
