//! Parses the working directory of a container.

use swarm_image::excerpt;

use crate::error::{Error, Result};

/// Validates and normalizes `WorkingDir`. Returns `None` if it is empty.
pub(super) fn parse(path: &str) -> Result<Option<String>> {
    if path.is_empty() {
        return Ok(None);
    }
    if !path.starts_with('/') {
        return Err(Error::invalid(format!(
            "the working directory '{}' is invalid, it needs to be an absolute path",
            excerpt(path)
        )));
    }

    let mut components = Vec::new();
    for component in path.split('/') {
        match component {
            "" | "." => {}
            ".." => components.truncate(components.len().saturating_sub(1)),
            name => components.push(name),
        }
    }
    Ok(Some(format!("/{}", components.join("/"))))
}
