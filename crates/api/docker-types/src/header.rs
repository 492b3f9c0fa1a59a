//! Fields and responses that all cluster objects have in common.

use swarm_api::Meta;

use crate::time::rfc3339;
use crate::wire::objects;

objects! {
    /// The ID, version and timestamps of an object.
    pub struct Header {
        id: String as "ID",
        version: Version,
        created_at: String,
        updated_at: String,
    }

    /// The version of an object, or the iteration of a job.
    pub struct Version {
        index: u64,
    }

    /// The response to the creation of a secret or config.
    pub struct Created {
        id: String as "ID",
    }

    /// A driver that is identified only by its name.
    pub struct DriverName {
        name: String [omitempty],
    }
}

impl Header {
    pub(crate) fn new(id: &str, meta: Option<&Meta>) -> Self {
        Self {
            id: id.to_owned(),
            version: Version { index: meta.and_then(|m| m.version).map_or(0, |v| v.index) },
            created_at: rfc3339(meta.and_then(|m| m.created_at.as_ref())),
            updated_at: rfc3339(meta.and_then(|m| m.updated_at.as_ref())),
        }
    }
}
