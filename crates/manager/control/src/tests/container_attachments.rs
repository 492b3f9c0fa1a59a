//! Standalone containers attached to swarm networks.

use swarm_api::id::Id;
use swarm_orchestrator::testing::{World, on_network};
use tonic::Code;

use super::*;
use crate::attachments::AttachmentService;

fn new_attachment(container: &str, network: &str) -> ContainerAttachment {
    ContainerAttachment {
        container_id: container.into(),
        name: format!("name-of-{container}"),
        network_id: network.into(),
        ..ContainerAttachment::default()
    }
}

fn with_address(address: &str, attachment: ContainerAttachment) -> ContainerAttachment {
    ContainerAttachment { address: address.into(), ..attachment }
}

/// Creates two nodes, one attachable network and one non-attachable network.
fn world_with_networks() -> World {
    let mut world = World::new(&["a", "b"]);
    world.create_network("app", |spec| spec.attachable = true);
    world.create_network("closed", |_| {});
    world.run_passes();
    world
}

/// Replaces a node's attachments, based on `base_version`.
async fn sync(
    service: &AttachmentService,
    node: &str,
    base_version: u64,
    attachments: Vec<ContainerAttachment>,
) -> SyncAttachmentsResponse {
    service.sync(Id::new(node), SyncAttachmentsRequest { base_version, attachments }).await.unwrap()
}

fn attachment_service(world: &World) -> AttachmentService {
    AttachmentService::new(world.store.clone(), Clock::system())
}

#[tokio::test]
async fn attachments_hold_unique_addresses_until_removed() {
    let mut world = world_with_networks();
    let service = attachment_service(&world);
    let first = sync(&service, "a", 0, vec![new_attachment("c1", "app")]).await;
    let second =
        sync(&service, "b", 0, vec![new_attachment("c2", "app"), new_attachment("c3", "app")])
            .await;
    let mut addresses: Vec<String> = first
        .attachments
        .iter()
        .chain(&second.attachments)
        .map(|attachment| attachment.address.clone())
        .collect();
    let nodes = ["a", "b"].map(|id| world.get_node(id).attachments);
    let node_attachments = nodes.iter().flatten().filter(|attached| attached.network_id == "app");
    addresses.extend(node_attachments.map(|attached| attached.address.clone()));
    addresses.sort();
    addresses.dedup();
    assert_eq!(addresses.len(), 5, "{addresses:?}");
    world.create_service("web", 3, |s| on_network(s, "app"));
    world.run_passes();
    assert!(world.tasks("web").iter().all(|task| !addresses.contains(&task.networks[0].address)));
    // A retry after a lost response returns the same attachments.
    let retry = sync(&service, "a", first.version, vec![new_attachment("c1", "app")]).await;
    assert_eq!((retry.version, &retry.attachments), (first.version, &first.attachments));
    sync(&service, "a", first.version, Vec::new()).await;
    let freed = first.attachments[0].address.as_str();
    let reused =
        vec![second.attachments[0].clone(), with_address(freed, new_attachment("c4", "app"))];
    let reused = sync(&service, "b", second.version, reused).await;
    assert_eq!(reused.attachments[1].address, freed);
    world.remove::<swarm_api::Service>("web");
    world.advance_secs(100);
    let remaining = world.get_node("a").attachments;
    assert!(remaining.iter().all(|attached| attached.network_id != "app"), "{remaining:?}");
}

#[tokio::test]
async fn ignores_outdated_attachment_set() {
    let world = world_with_networks();
    let service = attachment_service(&world);
    let first = sync(&service, "a", 0, vec![new_attachment("c1", "app")]).await;
    let late = sync(&service, "a", 0, Vec::new()).await;
    assert!(late.outdated && late.version == first.version);
    assert_eq!(world.get_node("a").container_attachments, first.attachments);
}

#[tokio::test]
async fn rejects_invalid_attachments_individually() {
    let world = world_with_networks();
    world.create_network("lan", |spec| (spec.attachable, spec.driver) = (true, "macvlan".into()));
    let service = attachment_service(&world);
    let gateway = world.store.view().get::<Network>(Id::new("app")).unwrap().gateway.clone();
    let attachments = vec![
        new_attachment("c1", "closed"),
        new_attachment("c2", "nowhere"),
        new_attachment("c3", "ingress"),
        new_attachment("c4", "lan"),
        with_address("192.0.2.1", new_attachment("c5", "app")),
        with_address(&gateway, new_attachment("c6", "app")),
        ContainerAttachment { aliases: vec!["a b".into()], ..new_attachment("c7", "app") },
        new_attachment("c8", "app"),
        new_attachment("c8", "app"),
    ];
    let response = sync(&service, "a", 0, attachments).await;
    assert_eq!(response.attachments.len(), 1);
    let rejections: Vec<_> =
        response.rejected.iter().map(|r| (r.container_id.as_str(), Code::from(r.code))).collect();
    assert_eq!(
        rejections,
        [
            ("c1", Code::PermissionDenied),
            ("c2", Code::NotFound),
            ("c3", Code::PermissionDenied),
            ("c4", Code::Unimplemented),
            ("c7", Code::InvalidArgument),
            ("c8", Code::AlreadyExists),
            ("c5", Code::FailedPrecondition),
            ("c6", Code::FailedPrecondition),
        ]
    );
    assert_eq!(response.rejected[0].reason, "network closed not manually attachable");
}
