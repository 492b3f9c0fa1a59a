//! Applies a command to the tables atomically and deterministically.
//!
//! This module uses no clock, randomness or I/O.

use std::sync::Arc;

use parking_lot::Mutex;
use prost::bytes::Bytes;
use rustc_hash::FxHashSet;
use swarm_api::store_action::Action as Act;
use swarm_api::time::UnixTime;
use swarm_api::{Kind, Meta, Object, RaftCommand, StoreAction, Version};

use super::key;
use super::key::Key;
use super::object;
use super::state::State;
use crate::error::StoreError;
use crate::tables::change::{Action, Change};

/// Resulting state and changes of a command.
pub(crate) struct AppliedCommand {
    pub(crate) state: Arc<State>,
    pub(crate) changes: Vec<Change>,
}

/// Result of a command, computed by the proposer before replication.
pub(crate) struct Precomputed {
    /// Expected term and index.
    pub(crate) position: (u64, u64),
    pub(crate) command: Bytes,
    /// Exact state from which the result was computed.
    pub(crate) base: Arc<State>,
    pub(crate) applied: AppliedCommand,
}

/// Passes a precomputed result from the proposer to the local state machine, which avoids applying
/// the command twice.
#[derive(Clone, Default)]
pub(crate) struct PrecomputedCell(Arc<Mutex<Option<Precomputed>>>);

impl PrecomputedCell {
    pub(crate) fn put(&self, precomputed: Precomputed) {
        *self.0.lock() = Some(precomputed);
    }

    /// Takes the precomputed result if its position, command and base state all match.
    pub(crate) fn take(
        &self,
        position: (u64, u64),
        command: &Bytes,
        base: &Arc<State>,
    ) -> Option<AppliedCommand> {
        let precomputed = self.0.lock().take()?;
        let matches = precomputed.position == position
            && Arc::ptr_eq(&precomputed.base, base)
            && precomputed.command == *command;
        if matches { Some(precomputed.applied) } else { None }
    }
}

/// Single action, validated against the state before the command.
enum ValidatedAction {
    Put { object: Object, old: Option<Arc<Object>> },
    Remove { old: Arc<Object> },
}

/// Applies `command` to `base`. Written objects get version `index`.
pub(crate) fn apply(
    base: &State,
    command: RaftCommand,
    index: u64,
) -> Result<AppliedCommand, StoreError> {
    // The proposer has given its objects the version at which it expected the command. If another
    // entry has taken that index, the versions are wrong. An index of 0 means no expectation.
    if command.index != 0 && command.index != index {
        let expected_index = command.index;
        let message =
            format!("command for log index {expected_index} was committed at index {index}");
        return Err(StoreError::Rejected(message));
    }
    for request_id in &command.request_ids {
        if let Some(version) = base.request_version(request_id) {
            return Err(StoreError::DuplicateRequest { request_id: request_id.clone(), version });
        }
    }

    let mut seen = FxHashSet::default();
    seen.reserve(command.actions.len());
    let mut steps = Vec::with_capacity(command.actions.len());
    for action in command.actions {
        let (kind, id, step) = validate_action(base, action)?;
        if !seen.insert((kind as i32, Key::from(&*id))) {
            let reason = "written twice in one transaction".to_owned();
            return Err(StoreError::Invalid { kind: object::kind_name(kind), reason });
        }
        steps.push(step);
    }

    let mut state = base.clone();
    state.version = index;

    // Remove deleted and renamed objects first. Their old names are then free for any action, so
    // that name uniqueness does not depend on the order of actions.
    for step in &steps {
        let old = match step {
            ValidatedAction::Remove { old } => old,
            ValidatedAction::Put { object, old: Some(old) }
                if object::name(object) != object::name(old) =>
            {
                old
            }
            ValidatedAction::Put { .. } => continue,
        };
        state.remove(object::kind(old), object::id(old));
    }

    let proposed_at = UnixTime::from_nanos(command.proposed_at_ns);
    let mut changes = Vec::with_capacity(steps.len());
    for step in steps {
        changes.push(apply_action(&mut state, step, index, proposed_at)?);
    }
    for request_id in &command.request_ids {
        state.record_request(request_id, index);
    }

    Ok(AppliedCommand { state: Arc::new(state), changes })
}

fn validate_action(
    base: &State,
    action: StoreAction,
) -> Result<(Kind, String, ValidatedAction), StoreError> {
    let base_version = action.base_version;
    match action.action {
        Some(Act::Create(object)) => {
            let (kind, id) = validated_key(&object)?;
            match base.table(kind).get(&*id) {
                Some(_) => {
                    Err(StoreError::AlreadyExists { kind: object::kind_name(kind), name: id })
                }
                None => Ok((kind, id, ValidatedAction::Put { object, old: None })),
            }
        }
        Some(Act::Update(object)) => {
            let (kind, id) = validated_key(&object)?;
            let old = require_object(base, kind, &id)?;
            // A command from a batch contains objects that already have their new version, and
            // gives the replaced version in `base_version`. If that is unset (0), the object's own
            // version is the one that it replaces.
            let expected = if base_version == 0 { object::version(&object) } else { base_version };
            let actual = object::version(&old);
            if expected != actual {
                return Err(StoreError::OutOfSequence {
                    kind: object::kind_name(kind),
                    id,
                    expected,
                    actual,
                });
            }
            Ok((kind, id, ValidatedAction::Put { object, old: Some(old) }))
        }
        Some(Act::Remove(remove)) => {
            let kind = remove.kind();
            let old = require_object(base, kind, &remove.id)?;
            Ok((kind, remove.id, ValidatedAction::Remove { old }))
        }
        None => Err(unsupported_error()),
    }
}

fn apply_action(
    state: &mut State,
    step: ValidatedAction,
    index: u64,
    now: UnixTime,
) -> Result<Change, StoreError> {
    let (mut object, old) = match step {
        ValidatedAction::Remove { old } => {
            // `apply` has already removed the object.
            let object = Arc::clone(&old);
            return Ok(Change { action: Action::Removed, object, old: Some(old) });
        }
        ValidatedAction::Put { object, old } => (object, old),
    };

    let kind = object::kind(&object);
    let name = object::name(&object);
    let owner = if name.is_empty() { None } else { state.table(kind).by_name(name) };
    if owner.is_some_and(|owner| object::id(owner) != object::id(&object)) {
        return Err(StoreError::AlreadyExists {
            kind: object::kind_name(kind),
            name: name.to_owned(),
        });
    }

    let now = now.into();
    let (created_at, created_index) = match &old {
        Some(old) => object::meta(old).map_or((None, 0), |m| (m.created_at, m.created_index)),
        None => (Some(now), index),
    };
    let version = Some(Version { index });
    let meta = Meta { version, created_at, updated_at: Some(now), created_index };
    object::set_meta(&mut object, meta);

    let object = state.compact(object, old.as_deref());
    state.put(Arc::clone(&object));
    let action = if old.is_some() { Action::Updated } else { Action::Created };
    Ok(Change { action, object, old })
}

/// Validates an object and returns its kind and ID.
pub(crate) fn validated_key(object: &Object) -> Result<(Kind, String), StoreError> {
    let kind = object::kind(object);
    let id = object::id(object);
    if kind == Kind::Unknown {
        return Err(unsupported_error());
    }

    key::validate(object::kind_name(kind), id)?;
    Ok((kind, id.to_owned()))
}

fn require_object(base: &State, kind: Kind, id: &str) -> Result<Arc<Object>, StoreError> {
    base.table(kind)
        .get(id)
        .cloned()
        .ok_or_else(|| StoreError::NotFound { kind: object::kind_name(kind), id: id.to_owned() })
}

fn unsupported_error() -> StoreError {
    let reason = "kind or action is not supported by this version".to_owned();
    StoreError::Invalid { kind: "object", reason }
}
