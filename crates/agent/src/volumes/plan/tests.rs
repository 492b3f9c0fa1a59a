//! Tests for the planner. The local node is `me`, and the volume is `data` with the ID `v`.

use swarm_api::{Annotations, RetainedCopy, VolumeOperation};
use swarm_engine::volume::ActiveCopy;

use super::*;

fn id(generation: u64) -> CopyId {
    CopyId { volume_id: "v".into(), generation }
}

fn volume(node: &str, generation: u64, condition: VolumeCondition) -> Volume {
    Volume {
        id: "v".into(),
        annotations: Some(Annotations { name: "data".into(), ..Annotations::default() }),
        node_id: node.into(),
        generation,
        condition: condition.into(),
        ..Volume::default()
    }
}

fn present(node: &str, generation: u64) -> Volume {
    volume(node, generation, VolumeCondition::Present)
}

fn retaining(volume: Volume, generation: u64, expired: bool) -> Volume {
    let copy =
        RetainedCopy { node_id: "me".into(), generation, expired, ..RetainedCopy::default() };
    Volume { retained: vec![copy], ..volume }
}

fn operating(volume: Volume, generation: u64) -> Volume {
    let operation = VolumeOperation { id: "op".into(), generation, ..VolumeOperation::default() };
    Volume { operation: Some(operation), ..volume }
}

fn active(id: CopyId, fence: Option<&str>) -> Copies {
    let copy = ActiveCopy { id, fence: fence.map(str::to_owned) };
    Copies { active: [("data".to_owned(), copy)].into(), ..Copies::default() }
}

fn staged(generation: u64, is_sealed: bool) -> Copies {
    Copies { staged: [(id(generation), is_sealed)].into(), ..Copies::default() }
}

fn run(volumes: &[Volume], copies: &Copies) -> Plan {
    plan(Id::new("me"), &volumes.iter().map(|volume| (volume.id(), volume)).collect(), copies)
}

fn only_state(generation: u64, state: CopyState) -> Plan {
    Plan { actions: Vec::new(), states: [(id(generation), state)].into() }
}

fn retire(id: CopyId) -> Action {
    Action::Retire { name: "data".into(), id }
}

fn adopt(generation: u64, previous: Option<CopyId>) -> Action {
    Action::Adopt { name: "data".into(), id: id(generation), previous, labels: BTreeMap::new() }
}

#[test]
fn creates_only_new_volumes() {
    let new = volume("me", 1, VolumeCondition::New);
    assert_eq!(run(&[new], &Copies::default()).actions, [adopt(1, None)]);
    for condition in [VolumeCondition::Present, VolumeCondition::Missing] {
        let volumes = [volume("me", 1, condition)];
        assert_eq!(run(&volumes, &Copies::default()), only_state(1, CopyState::Missing));
        assert_eq!(run(&volumes, &staged(1, false)), only_state(1, CopyState::Missing));
        assert_eq!(run(&volumes, &active(id(1), None)), only_state(1, CopyState::Present));
    }
}

#[test]
fn adopts_unknown_copy_but_retires_known_one() {
    let new = volume("me", 1, VolumeCondition::New);
    let other = CopyId { volume_id: "other".into(), generation: 7 };
    let alone = [new.clone()];
    let copies = active(other.clone(), None);
    assert_eq!(run(&alone, &copies).actions, [adopt(1, Some(other.clone()))]);
    let removed = Volume { id: "other".into(), pending_delete: true, ..present("", 7) };
    let plan = run(&[new, retaining(removed, 7, true)], &copies);
    assert_eq!(plan.actions, [retire(other), adopt(1, None)]);
    assert!(plan.states.is_empty(), "a copy that still exists must not be reported as deleted");
}

#[test]
fn never_replaces_newer_generation() {
    let new = volume("me", 1, VolumeCondition::New);
    assert_eq!(run(&[new], &active(id(2), None)), only_state(1, CopyState::Missing));
}

#[test]
fn promotes_committed_copy_after_retiring_previous() {
    let copies = Copies { staged: staged(2, true).staged, ..active(id(1), Some("op")) };
    let promote = Action::Promote { name: "data".into(), id: id(2) };
    let plan = run(&[retaining(present("me", 2), 1, false)], &copies);
    assert_eq!(plan.actions, [retire(id(1)), promote]);
}

#[test]
fn lifts_fence_only_if_operation_ended_without_commit() {
    let copies = active(id(1), Some("op"));
    let lift = [Action::LiftFence { name: "data".into(), operation_id: "op".into() }];
    assert_eq!(run(&[operating(present("me", 1), 2)], &copies).actions, []);
    assert_eq!(run(&[present("me", 1)], &copies).actions, lift);
    assert_eq!(run(&[], &copies).actions, lift);
    assert_eq!(run(&[present("other", 1)], &copies).actions, []);
    assert_eq!(run(&[retaining(present("other", 2), 1, false)], &copies).actions, [retire(id(1))]);
}

#[test]
fn deletes_staging_only_if_it_cannot_be_committed() {
    let (copies, delete) = (staged(2, false), [Action::DeleteStaged(id(2))]);
    assert_eq!(run(&[operating(present("other", 1), 2)], &copies).actions, []);
    assert_eq!(run(&[retaining(present("other", 3), 2, false)], &copies).actions, []);
    assert_eq!(run(&[operating(present("other", 1), 3)], &copies).actions, delete);
    assert_eq!(run(&[], &copies).actions, delete);
}

#[test]
fn deletes_sealed_copy_only_when_expired() {
    let copies = staged(2, true);
    assert_eq!(run(&[], &copies).actions, []);
    assert_eq!(run(&[present("other", 1)], &copies).actions, []);
    let expired = [retaining(present("other", 1), 2, true)];
    assert_eq!(run(&expired, &copies).actions, [Action::Delete(id(2))]);
}

#[test]
fn deletes_retired_copy_only_when_expired() {
    let copies = Copies { retired: [id(1)].into(), ..Copies::default() };
    let expired = [retaining(present("other", 2), 1, true)];
    assert_eq!(run(&[], &copies), Plan::default());
    assert_eq!(run(&[retaining(present("other", 2), 1, false)], &copies), Plan::default());
    assert_eq!(run(&expired, &copies).actions, [Action::Delete(id(1))]);
    assert_eq!(run(&expired, &Copies::default()), only_state(1, CopyState::Deleted));
}

#[test]
fn abandoned_volume_starts_empty() {
    let abandoned = [volume("me", 2, VolumeCondition::New)];
    let create = || Action::Create { name: "data".into(), id: id(2), labels: BTreeMap::new() };
    let unknown = active(CopyId { volume_id: "other".into(), generation: 7 }, None);
    for copies in [Copies::default(), unknown, staged(2, false)] {
        assert_eq!(run(&abandoned, &copies).actions, [create()]);
    }
    assert_eq!(run(&abandoned, &active(id(1), None)).actions, [retire(id(1)), create()]);
}

#[test]
fn promotion_renames_its_source_and_never_creates_an_empty_copy() {
    let source = CopyRef { node_id: "me".into(), volume_id: "v".into(), generation: 1 };
    let new = Volume { promoted_from: Some(source), ..volume("me", 3, VolumeCondition::New) };
    let promoted = [retaining(new, 1, false)];

    let plan = run(&promoted, &active(id(1), None));
    assert_eq!(plan, Plan { actions: vec![retire(id(1))], ..Plan::default() });

    let retired = Copies { retired: [id(1)].into(), ..Copies::default() };
    let restage =
        Action::Restage { name: "data".into(), source: id(1), id: id(3), labels: BTreeMap::new() };
    assert_eq!(run(&promoted, &retired).actions, [restage]);

    let plan = run(&promoted, &Copies::default());
    assert_eq!((plan.actions.len(), plan.states[&id(3)]), (0, CopyState::Missing));
}
