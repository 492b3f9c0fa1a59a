//! Random changes to a [`World`] with the service `web`, for property tests.

use proptest::prelude::*;
use swarm_api::ContainerAttachment;
use swarm_api::id::Id;

use super::*;
use crate::NetworkConnector;

/// A random change to the cluster. Node arguments are indexes into [`NODES`].
#[derive(Clone, Debug)]
pub enum Event {
    Scale(u64),
    NodeDown(usize),
    NodeUp(usize),
    DrainNode(usize),
    ActivateNode(usize),
    /// Fails the running task with this index.
    FailTask(usize),
    SetImage(u8),
    /// Sets the number of attached containers on a node.
    Attach(usize, usize),
    RunPass,
    RunAgents,
    WaitSecs(u32),
}

pub const NODES: [&str; 3] = ["a", "b", "c"];

pub fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        1 => (0u64..6).prop_map(Event::Scale),
        1 => (0usize..3).prop_map(Event::NodeDown),
        1 => (0usize..3).prop_map(Event::NodeUp),
        1 => (0usize..3).prop_map(Event::DrainNode),
        1 => (0usize..3).prop_map(Event::ActivateNode),
        1 => (0usize..6).prop_map(Event::FailTask),
        1 => (0u8..3).prop_map(Event::SetImage),
        1 => (0usize..3, 0usize..3).prop_map(|(node, containers)| Event::Attach(node, containers)),
        4 => Just(Event::RunPass),
        4 => Just(Event::RunAgents),
        3 => (1u32..20).prop_map(Event::WaitSecs),
    ]
}

pub fn apply_event(world: &mut World, event: &Event) {
    match event {
        Event::Scale(replicas) => world.update_service("web", |s| {
            let mode = ReplicatedMode { replicas: *replicas };
            s.mode = Some(service_spec::Mode::Replicated(mode));
        }),
        Event::NodeDown(i) => world.set_node_state(NODES[*i], NodeState::NodeDown),
        Event::NodeUp(i) => world.set_node_state(NODES[*i], NodeState::NodeReady),
        Event::DrainNode(i) => world.set_availability(NODES[*i], NodeAvailability::Drain),
        Event::ActivateNode(i) => world.set_availability(NODES[*i], NodeAvailability::Active),
        Event::FailTask(i) => {
            let running = |t: &Task| t.state() == TaskState::Running;
            if let Some(task) = world.tasks("web").into_iter().filter(running).nth(*i) {
                world.report_state(&task.id, TaskState::Failed);
            }
        }
        Event::Attach(i, containers) => set_attachments(world, NODES[*i], *containers),
        Event::SetImage(version) => world.set_image("web", &format!("app:{version}")),
        Event::RunPass => {
            world.run_pass();
        }
        Event::RunAgents => world.run_agents(),
        Event::WaitSecs(seconds) => world.now += *seconds * SECOND,
    }
}

/// Attaches `containers` containers on a node to the network `app`, if it has a subnet.
fn set_attachments(world: &World, node: &str, containers: usize) {
    let result = world.store.transact(world.now, |tx| {
        let view = tx.view().clone();
        if view.get::<Network>(Id::new("app")).is_none_or(|network| network.subnet.is_empty()) {
            return Ok::<_, StoreError>(());
        }

        let attachment = |number| ContainerAttachment {
            container_id: format!("{node}-{number}"),
            network_id: "app".into(),
            ..ContainerAttachment::default()
        };
        let requested = (0..containers).map(attachment).collect();
        let node = view.get::<Node>(Id::new(node)).unwrap();
        let synced = NetworkConnector::new(&view).sync_attachments(&view, node, requested);
        assert!(synced.results.iter().all(Result::is_ok), "{:?}", synced.results);
        tx.update(synced.node)
    });
    block_on(result).unwrap();
}

/// Returns a config for `cases` cases that does not persist failures in the source tree.
pub fn config_with_cases(cases: u32) -> ProptestConfig {
    // The default configuration reads the variable.
    let is_overridden = std::env::var_os("PROPTEST_CASES").is_some();
    let cases = if is_overridden { ProptestConfig::default().cases } else { cases };
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}
