//! Messages of `GET /events`.

pub mod cluster;
mod stack_sync;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::wire::objects;

/// Response header with the time from which the history of events is complete, in nanoseconds since
/// the Unix epoch. Docker does not send it.
pub const COMPLETE_SINCE_HEADER: &str = "swarm-events-complete-since";

/// Event on a container, service or other object.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EventMessage {
    /// Legacy copy of `action`, for container and image events.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status: String,
    /// Legacy copy of the actor's ID, for container and image events.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Legacy copy of the `image` attribute.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from: String,
    #[serde(rename = "Type")]
    pub kind: String,
    #[serde(rename = "Action")]
    pub action: String,
    #[serde(rename = "Actor")]
    pub actor: Actor,
    pub scope: String,
    pub time: i64,
    pub time_nano: i64,
}

objects! {
    /// Object that an event refers to.
    pub struct Actor {
        id: String as "ID",
        attributes: BTreeMap<String, String>,
    }
}
