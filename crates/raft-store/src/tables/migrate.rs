//! Migrations of stored objects: each moves a value out of a field that the schema no longer has.
//!
//! The generated decoder drops such a field, so a migration reads it from the encoded object. Every
//! reader of the log and of snapshots must call this module. The next snapshot has the new format.

use std::collections::BTreeMap;

use prost::{DecodeError, Message};
use swarm_api::object::Stored;
use swarm_api::{Object, Stack};

/// Adds the values of removed fields to `object`, which was decoded from `encoded`.
pub(crate) fn object(object: &mut Object, encoded: &[u8]) -> Result<(), DecodeError> {
    if let Some(stack) = followed_stack(object) {
        adopt_variables(stack, OldObject::decode(encoded)?);
    }
    Ok(())
}

/// Like [`object()`], for an object that was decoded from the snapshot item `encoded`.
pub(crate) fn snapshot_object(object: &mut Object, encoded: &[u8]) -> Result<(), DecodeError> {
    if let Some(stack) = followed_stack(object) {
        adopt_variables(stack, OldSnapshotItem::decode(encoded)?.object);
    }
    Ok(())
}

fn followed_stack(object: &mut Object) -> Option<&mut Stack> {
    Stack::from_object_mut(object).filter(|stack| stack.follow.is_some())
}

/// Moves the values of `stack follow --env` from `FollowSpec.env` to `Stack.variables`. Without
/// them, the next sync would deploy the repository's Compose files with empty variables.
fn adopt_variables(stack: &mut Stack, old: OldObject) {
    let values = old.stack.follow.spec.env;
    if !values.is_empty() {
        stack.variables.get_or_insert_default().values.extend(values);
    }
}

#[derive(Clone, PartialEq, Message)]
struct OldSnapshotItem {
    #[prost(message, required, tag = "1")]
    object: OldObject,
}

#[derive(Clone, PartialEq, Message)]
struct OldObject {
    #[prost(message, required, tag = "9")]
    stack: OldStack,
}

#[derive(Clone, PartialEq, Message)]
struct OldStack {
    #[prost(message, required, tag = "80")]
    follow: OldFollow,
}

#[derive(Clone, PartialEq, Message)]
struct OldFollow {
    #[prost(message, required, tag = "1")]
    spec: OldFollowSpec,
}

#[derive(Clone, PartialEq, Message)]
struct OldFollowSpec {
    #[prost(btree_map = "string, string", tag = "6")]
    env: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use prost::encoding::{bytes, string};
    use swarm_api::store_action::Action;

    use super::*;
    use crate::raft::snapshot::SnapshotDecoder;
    use crate::raft::wire::SnapshotEnd;
    use crate::tables::decode::decode_command;
    use crate::tables::state::State;

    /// Returns a message that has only the field `number`, with the encoded message `content`.
    fn nest(number: u32, content: &[u8]) -> Vec<u8> {
        let mut message = Vec::new();
        bytes::encode(number, &content.to_vec(), &mut message);
        message
    }

    /// Returns the object that commit 0754f8958 stores for `stack follow --env TAG=7 shop URL`.
    fn old_object() -> Vec<u8> {
        let mut spec = Vec::new();
        string::encode(1, &"https://git.test/shop".to_owned(), &mut spec);
        spec.extend(nest(6, &[nest(1, b"TAG"), nest(2, b"7")].concat()));

        let stack = Stack { id: "s1".into(), ..Stack::default() }.encode_to_vec();
        nest(9, &[stack, nest(80, &nest(1, &spec))].concat())
    }

    #[track_caller]
    fn assert_migrated(object: &Object) {
        let stack = Stack::from_object(object).unwrap();
        assert_eq!(stack.variable_values(), [("TAG".to_owned(), "7".to_owned())].into());

        let spec = stack.follow.as_ref().unwrap().spec.as_ref().unwrap();
        assert_eq!(spec.url, "https://git.test/shop");
    }

    #[test]
    fn log_entry_keeps_the_variables_of_a_followed_stack() {
        let entry = nest(1, &nest(2, &old_object()));

        let command = decode_command(&State::default(), &entry).unwrap();

        let Some(Action::Update(object)) = &command.actions[0].action else {
            panic!("expected an update");
        };
        assert_migrated(object);
    }

    #[test]
    fn snapshot_keeps_the_variables_of_a_followed_stack() {
        let item = nest(1, &old_object());
        let mut chunk = Vec::new();
        prost::encode_length_delimiter(item.len(), &mut chunk).unwrap();
        chunk.extend(item);

        let mut decoder = SnapshotDecoder::default();
        decoder.add_chunk(&chunk).unwrap();
        let state = decoder.finish(1, SnapshotEnd { item_count: 1 }).unwrap();

        assert_migrated(state.table(Stack::KIND).get("s1").unwrap());
    }
}
