//! Nodes with managed volumes, and requests about them.

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_rpc::prelude::*;
use swarm_spec::mount;

use super::{annotations, spec};
use crate::ControlContext;
use crate::volume::{movement, operation};

pub type Started = Result<VolumeOperationResponse, ApiError>;

pub fn message<T>(result: Result<T, ApiError>) -> String {
    result.err().expect("the request should fail").to_string()
}

pub async fn edit<T: Stored>(context: &ControlContext, id: &str, change: impl Fn(&mut T) + Sync) {
    let write = context.store.transact(UnixTime::EPOCH, |tx| {
        let mut object = tx.view().get::<T>(Id::new(id)).cloned().unwrap();
        change(&mut object);
        tx.update(object)
    });
    write.await.unwrap();
}

/// Adds the ready nodes `a`, `b` and `c`.
pub async fn add_nodes(context: &ControlContext) {
    for id in ["a", "b", "c"] {
        let description = Some(NodeDescription { hostname: id.into(), ..Default::default() });
        let status = Some(NodeStatus { state: NodeState::NodeReady.into(), ..Default::default() });
        let spec = Some(NodeSpec::default());
        let node = Node { id: id.into(), spec, description, status, ..Node::default() };
        context.store.transact(UnixTime::EPOCH, |tx| tx.create(node.clone())).await.unwrap();
    }
}

pub async fn set_down(context: &ControlContext, node: &str) {
    edit::<Node>(context, node, |n| n.status.as_mut().unwrap().set_state(NodeState::NodeDown))
        .await;
}

/// Creates a managed volume on node `a`, with the ID `id-NAME`.
pub async fn add_volume(context: &ControlContext, name: &str) {
    let volume = Volume {
        id: format!("id-{name}"),
        annotations: annotations(name),
        node_id: "a".into(),
        hostname: "a".into(),
        generation: 1,
        condition: VolumeCondition::Present.into(),
        ..Volume::default()
    };
    context.store.transact(UnixTime::EPOCH, |tx| tx.create(volume.clone())).await.unwrap();
}

pub fn stored(context: &ControlContext, name: &str) -> Volume {
    context.store.view().by_name::<Volume>(name).unwrap().clone()
}

/// Returns a spec with mounts in the syntax of `--mount`, without their targets.
pub fn with_mounts(name: &str, replicas: u64, mounts: &[&str]) -> ServiceSpec {
    let mut spec = spec(name);
    spec.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas }));
    let parse = |(n, text)| mount::parse_csv(&format!("target=/m{n},{text}")).unwrap();
    let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
    container.mounts = mounts.iter().enumerate().map(parse).collect();
    spec
}

pub async fn move_to(context: &ControlContext, volume: &str, node: &str) -> Started {
    let request =
        MoveVolumeRequest { volume: volume.into(), node: node.into(), bandwidth_limit: 0 };
    movement::start(context, request).await
}

pub async fn cancel(context: &ControlContext, volume: &str) -> Started {
    operation::cancel(context, CancelVolumeOperationRequest { volume: volume.into() }).await
}
