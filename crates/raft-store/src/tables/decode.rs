//! Decodes a [`RaftCommand`] with one allocation for each distinct task spec. A command can contain
//! thousands of tasks, and their specs are most of its size.
//!
//! The messages are nested as command, action, object, task and spec. Each level intercepts only
//! the field that leads to the next, and leaves all others to prost. Protobuf merges a singular
//! field that occurs several times, so repeated occurrences are left to prost as well.

use std::collections::HashMap;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint};
use prost::{DecodeError, Message};
use swarm_api::cow_arc::CowArc;
use swarm_api::object::Stored;
use swarm_api::store_action::Action;
use swarm_api::{Object, RaftCommand, StoreAction, Task, TaskSpec};

use super::migrate;
use super::state::State;

/// Field numbers, as in `proto/`.
const COMMAND_ACTIONS: u32 = 1;
const ACTION_CREATE: u32 = 1;
const ACTION_UPDATE: u32 = 2;
const OBJECT_TASK: u32 = 3;
const TASK_SPEC: u32 = 3;

/// The response of an interceptor to a field.
#[derive(PartialEq)]
enum Field {
    Handled,
    /// The regular decoder must handle the field.
    Declined,
}

/// Returns the same command as [`Message::decode`], with its objects [migrated](migrate). Its tasks
/// share their specs with each other and with those in `state`.
pub(crate) fn decode_command(state: &State, bytes: &[u8]) -> Result<RaftCommand, DecodeError> {
    let mut decoder = Decoder { state, specs: HashMap::new() };
    decode_with(bytes, |command: &mut RaftCommand, field, body| {
        if field != COMMAND_ACTIONS {
            return Ok(Field::Declined);
        }
        command.actions.push(decoder.action(body)?);
        Ok(Field::Handled)
    })
}

struct Decoder<'a> {
    state: &'a State,
    /// Specs by their encoding.
    specs: HashMap<&'a [u8], CowArc<TaskSpec>>,
}

impl<'a> Decoder<'a> {
    fn action(&mut self, bytes: &'a [u8]) -> Result<StoreAction, DecodeError> {
        decode_with(bytes, |action: &mut StoreAction, field, body| {
            if action.action.is_some() {
                return Ok(Field::Declined);
            }
            action.action = match field {
                ACTION_CREATE => Some(Action::Create(self.object(body)?)),
                ACTION_UPDATE => Some(Action::Update(self.object(body)?)),
                _ => return Ok(Field::Declined),
            };
            Ok(Field::Handled)
        })
    }

    fn object(&mut self, bytes: &'a [u8]) -> Result<Object, DecodeError> {
        let mut object = decode_with(bytes, |object: &mut Object, field, body| {
            if field != OBJECT_TASK || object.object.is_some() {
                return Ok(Field::Declined);
            }
            *object = self.task(body)?.into_object();
            Ok(Field::Handled)
        })?;

        migrate::object(&mut object, bytes)?;
        Ok(object)
    }

    fn task(&mut self, bytes: &'a [u8]) -> Result<Task, DecodeError> {
        // Decode everything except the spec, and remember where that is.
        let mut encoded_spec = None;
        let mut is_spec_repeated = false;
        let mut task: Task = decode_with(bytes, |_, field, body| {
            if field != TASK_SPEC {
                return Ok(Field::Declined);
            }
            is_spec_repeated = encoded_spec.is_some();
            encoded_spec = Some(body);
            Ok(Field::Handled)
        })?;

        if is_spec_repeated {
            return Task::decode(bytes);
        }
        let Some(encoded_spec) = encoded_spec else { return Ok(task) };

        if let Some(spec) = self.specs.get(encoded_spec) {
            task.spec = Some(spec.clone());
            return Ok(task);
        }

        // This is the command's first task with this spec, but a stored task may already have it.
        task.spec = Some(TaskSpec::decode(encoded_spec)?.into());
        self.state.share_task_spec(&mut task);
        if let Some(spec) = &task.spec {
            self.specs.insert(encoded_spec, spec.clone());
        }
        Ok(task)
    }
}

/// Decodes a message. Each length-delimited field is first offered to `intercept`, which receives
/// the message so far, the field number and the field's content.
fn decode_with<'a, M: Message + Default>(
    mut bytes: &'a [u8],
    mut intercept: impl FnMut(&mut M, u32, &'a [u8]) -> Result<Field, DecodeError>,
) -> Result<M, DecodeError> {
    let mut message = M::default();
    while !bytes.is_empty() {
        let (field, wire_type) = decode_key(&mut bytes)?;

        // The length is read from a copy, because prost needs it again if the field is declined.
        let mut after_length = bytes;
        if wire_type == WireType::LengthDelimited
            && let Ok(length) = usize::try_from(decode_varint(&mut after_length)?)
            && let Some((body, after_field)) = after_length.split_at_checked(length)
            && intercept(&mut message, field, body)? == Field::Handled
        {
            bytes = after_field;
        } else {
            message.merge_field(field, wire_type, &mut bytes, DecodeContext::default())?;
        }
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use swarm_api::Node;

    use super::*;

    fn task(id: &str, force_update: u64) -> Object {
        let spec = Some(TaskSpec { force_update, ..TaskSpec::default() }.into());
        Task { id: id.into(), service_id: "s".into(), spec, ..Task::default() }.into_object()
    }

    #[test]
    fn matches_the_generated_decoder_and_decodes_each_spec_once() {
        let mut state = State::default();
        state.put(task("stored", 1).into());
        let others = [Task::default().into_object(), Node::default().into_object()];
        let objects = [task("a", 1), task("b", 2), task("c", 2)].into_iter().chain(others);
        let action = |object| StoreAction { action: Some(Action::Update(object)), base_version: 4 };
        let actions = objects.map(action).collect();
        let bytes = RaftCommand { actions, index: 9, ..RaftCommand::default() }.encode_to_vec();
        for end in 0..=bytes.len() {
            let bytes = &bytes[..end];
            assert_eq!(decode_command(&state, bytes).ok(), RaftCommand::decode(bytes).ok());
        }
        let command = decode_command(&state, &bytes).unwrap();
        let spec = |object: &Object| Task::from_object(object).unwrap().spec.clone().unwrap();
        let decoded = |index: usize| match &command.actions[index].action {
            Some(Action::Update(object)) => spec(object),
            _ => panic!("expected an update"),
        };
        assert!(decoded(0).ptr_eq(&spec(state.table(Task::KIND).get("stored").unwrap())));
        assert!(decoded(1).ptr_eq(&decoded(2)));
    }
}
