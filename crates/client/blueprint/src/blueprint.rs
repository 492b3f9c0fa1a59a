//! The files of a template, as they are stored in the directory `blueprints/ID` of a catalog.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Name of the file with the services.
pub const COMPOSE_FILE: &str = "docker-compose.yml";
/// Name of the file with the variables, routes and mounted files.
pub const DEFINITION_FILE: &str = "template.toml";
/// Name of the file with the [`Metadata`].
pub const METADATA_FILE: &str = "meta.json";

/// A template. All of its contents are untrusted.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Blueprint {
    /// Name of the directory.
    pub id: String,
    pub metadata: Metadata,
    /// Contents of [`COMPOSE_FILE`].
    pub compose: String,
    /// Contents of [`DEFINITION_FILE`].
    pub definition: String,
}

/// The description of a template.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Metadata {
    /// Name of the application.
    pub name: String,
    /// Version of the application.
    pub version: String,
    pub description: String,
    pub tags: Vec<String>,
    /// URLs by label, such as `website`.
    pub links: BTreeMap<String, String>,
    /// Name of an image file in the template's directory.
    pub logo: String,
}

impl Blueprint {
    /// Returns whether the template appears to need a hostname, without parsing it.
    pub fn mentions_host(&self) -> bool {
        ["${domain}", "[[config.domains]]"].iter().any(|text| self.definition.contains(text))
    }
}
