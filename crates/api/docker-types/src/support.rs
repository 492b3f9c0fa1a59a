//! Responses of the `/support-bundle` endpoints, which Docker does not have.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Maximum total size of the files in a report, in bytes.
pub const MAX_REPORT_SIZE: usize = 32 << 20;

/// The part of a support bundle that a request collects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Section {
    /// The logs, configuration, containers and kernel settings of the node.
    Node,
    /// The node's copy of the cluster state. Empty unless the node is a manager.
    Cluster,
}

/// Text files for a support bundle, without secrets.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Report {
    /// Contents by file name. The names come from the node, so a client must validate them.
    pub files: BTreeMap<String, String>,
    /// Members of the cluster. Only set for [`Section::Cluster`].
    pub nodes: Vec<Member>,
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Member {
    #[serde(rename = "ID")]
    pub id: String,
    pub hostname: String,
}
