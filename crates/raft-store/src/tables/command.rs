//! Encodes a [`RaftCommand`] directly from the changed objects, which avoids cloning objects shared
//! with the tables.

use prost::Message;
use prost::bytes::Bytes;
use prost::encoding::{encode_varint, encoded_len_varint};
use swarm_api::store_action::{Action as Act, Remove};
use swarm_api::time::UnixTime;
use swarm_api::{Object, RaftCommand, StoreAction};

use super::object;
use crate::tables::change::{Action, Change};

/// Protobuf keys matching `proto/`: the field number and wire type 2 (length-delimited) or 0
/// (varint).
const COMMAND_ACTIONS: u8 = (1 << 3) | 2;
const ACTION_CREATE: u8 = (1 << 3) | 2;
const ACTION_UPDATE: u8 = (2 << 3) | 2;
const ACTION_BASE_VERSION: u8 = 4 << 3;

/// The base version of an action that replaces no object. Protobuf omits this default value.
const NO_BASE_VERSION: u64 = 0;

/// Encodes a command that applies `changes` at `index`.
pub(crate) fn encode(
    changes: &[Change],
    request_ids: &[String],
    index: u64,
    proposed_at: UnixTime,
) -> Bytes {
    let mut out = Vec::new();
    for change in changes {
        match (change.action, &change.old) {
            (Action::Removed, _) => encode_removal(&mut out, &change.object),
            (_, None) => encode_object(&mut out, ACTION_CREATE, &change.object, NO_BASE_VERSION),
            (_, Some(old)) => {
                encode_object(&mut out, ACTION_UPDATE, &change.object, object::version(old));
            }
        }
    }

    // Concatenated protobuf messages are merged on decoding.
    let request_ids = request_ids.to_vec();
    let proposed_at_ns = proposed_at.as_nanos();
    let trailer = RaftCommand { actions: Vec::new(), request_ids, proposed_at_ns, index };
    out.extend_from_slice(&trailer.encode_to_vec());

    // The log's cache counts only the command's length, so spare capacity would go unnoticed.
    out.shrink_to_fit();
    out.into()
}

/// Appends an action that creates or updates `object`, depending on `key`.
fn encode_object(out: &mut Vec<u8>, key: u8, object: &Object, base_version: u64) {
    // The action's size precedes its fields, each of which has a one-byte key.
    let length = object.encoded_len();
    let mut size = 1 + encoded_len_varint(length as u64) + length;
    if base_version != NO_BASE_VERSION {
        size += 1 + encoded_len_varint(base_version);
    }

    out.push(COMMAND_ACTIONS);
    encode_varint(size as u64, out);
    out.push(key);
    encode_varint(length as u64, out);
    object.encode_raw(out);
    if base_version != NO_BASE_VERSION {
        out.push(ACTION_BASE_VERSION);
        encode_varint(base_version, out);
    }
}

fn encode_removal(out: &mut Vec<u8>, object: &Object) {
    let kind = object::kind(object) as i32;
    let id = object::id(object).to_owned();
    let action = StoreAction {
        action: Some(Act::Remove(Remove { kind, id })),
        base_version: NO_BASE_VERSION,
    };
    out.push(COMMAND_ACTIONS);
    encode_varint(action.encoded_len() as u64, out);
    action.encode_raw(out);
}
