//! Multi-platform builds. Each image is built on a node with a matching platform, or else on the
//! connected node, which requires an emulator for `RUN` instructions. The images are then combined
//! into a manifest list.

use swarm_api::service::constraint::normalize_arch;
use swarm_api::{Node, NodeRole};
use swarm_docker_types::image::ImageInspect;
use swarm_docker_types::progress::ProgressMessage;
use swarm_reference::ImageRef;
use swarm_rpc::{CreateManifestListRequest, ListNodesRequest, ManifestListEntry};

use super::request::ImageBuild;
use crate::engine::Engine;
use crate::image::ImageError;
use crate::image::transfer::copy_image;
use crate::{CallError, call};

/// Builds an image for each platform and returns the digest of the index.
pub(super) async fn build(build: &ImageBuild<'_>) -> Result<String, ImageError> {
    let client = build.client;
    let options = build.options;

    let Some((name, extra_tags)) = options.tags.split_first() else {
        let message = "a multi-platform image requires a name: specify one with --tag";
        return Err(ImageError::Failed(message.to_owned()));
    };
    for tag in &options.tags {
        ImageRef::parse(tag)?;
    }

    let local_id = client.node_info().await.map_err(CallError::Rejected)?.node_id;
    // If the nodes cannot be listed, as on a worker, build every platform on the connected node.
    let nodes = match call!(client, list_nodes, ListNodesRequest::default()) {
        Ok(response) => response.nodes,
        Err(_) => Vec::new(),
    };

    let mut images = Vec::new();
    for platform in &options.platforms {
        let node = select_node(&nodes, platform, &local_id);
        let image = build_platform(build, platform, node).await?;
        images.push(ManifestListEntry { image, ..ManifestListEntry::default() });
    }

    let request = CreateManifestListRequest { name: name.clone(), images, amend: false };
    let response = client.images().create_manifest_list(request).await;
    let digest = response.map_err(CallError::Rejected)?.into_inner().digest;

    for extra_tag in extra_tags {
        Engine::new(client, None).tag_image(name, extra_tag).await?;
    }
    Ok(digest)
}

/// Builds the image of one platform on `node`, and copies it to the connected node. Returns its ID.
async fn build_platform(
    build: &ImageBuild<'_>,
    platform: &str,
    node: Option<&Node>,
) -> Result<String, ImageError> {
    let hostname = node.map_or("this node", Node::hostname);
    let heading = ProgressMessage::stream(format!("Building for {platform} on {hostname}\n"));
    build.frontend.progress(&heading).map_err(ImageError::Output)?;

    let engine = Engine::new(build.client, node.map(|node| node.id.as_str()));
    let image = build.run_on(&engine, platform, &[]).await?;

    if node.is_some() {
        let local_engine = Engine::new(build.client, None);
        if !copy_image(&engine, &local_engine, &image, false).await? {
            let message =
                format!("the image for {platform} was removed before it could be fetched");
            return Err(ImageError::Interrupted(message));
        }

        let inspect = local_engine.inspect_image(&image).await?;
        check_platform(&inspect, platform, hostname)?;
    }

    Ok(image)
}

/// Rejects an image that does not match the requested platform, because it would replace another
/// platform's image in the index.
fn check_platform(image: &ImageInspect, platform: &str, node: &str) -> Result<(), ImageError> {
    if !platform_matches(platform, &image.os, &image.architecture) {
        let actual = format!("{}/{}", image.os, image.architecture);
        let message = format!("node {node} returned an image for {actual:?} instead of {platform}");
        return Err(ImageError::Failed(message));
    }
    Ok(())
}

/// Returns whether `platform` (`OS/ARCHITECTURE[/VARIANT]`) has this OS and architecture.
fn platform_matches(platform: &str, os: &str, arch: &str) -> bool {
    let mut parts = platform.split('/');
    parts.next() == Some(os) && parts.next().map(normalize_arch) == Some(normalize_arch(arch))
}

/// Selects a remote node to build on, or `None` for the connected node. Prefers managers, because
/// the selected node must be trusted: it receives the context and secrets and controls the image
/// content.
fn select_node<'n>(nodes: &'n [Node], platform: &str, local_id: &str) -> Option<&'n Node> {
    let candidates: Vec<&Node> =
        nodes.iter().filter(|node| node.is_ready() && has_platform(node, platform)).collect();
    if candidates.iter().any(|node| node.id == local_id) {
        return None;
    }

    let manager = candidates.iter().find(|node| node.role() == NodeRole::Manager);
    manager.or(candidates.first()).copied()
}

fn has_platform(node: &Node, platform: &str) -> bool {
    let reported = node.description.as_ref().and_then(|description| description.platform.as_ref());
    reported.is_some_and(|actual| platform_matches(platform, &actual.os, &actual.architecture))
}

#[cfg(test)]
mod tests {
    use swarm_api::{NodeDescription, NodeState, NodeStatus, Platform};

    use super::*;

    #[test]
    fn rejects_image_for_wrong_platform() {
        let image =
            ImageInspect { os: "linux".into(), architecture: "arm64".into(), ..Default::default() };
        assert!(check_platform(&image, "linux/arm64/v8", "w1").is_ok());
        assert!(check_platform(&image, "linux/aarch64", "w1").is_ok());
        assert!(check_platform(&image, "linux/amd64", "w1").is_err());
    }

    #[test]
    fn selects_matching_node_preferring_local() {
        let node = |id: &str, architecture: &str| {
            let platform = Platform { os: "linux".into(), architecture: architecture.into() };
            let state = NodeState::NodeReady.into();
            Node {
                id: id.into(),
                description: Some(NodeDescription {
                    platform: Some(platform),
                    ..NodeDescription::default()
                }),
                status: Some(NodeStatus { state, ..NodeStatus::default() }),
                ..Node::default()
            }
        };
        let nodes = [node("a", "x86_64"), node("b", "aarch64"), node("c", "x86_64")];
        let select = |platform| select_node(&nodes, platform, "c").map(|node| node.id.as_str());
        assert_eq!(select("linux/arm64/v8"), Some("b"));
        assert_eq!(
            (select("linux/amd64"), select("linux/riscv64"), select("x")),
            (None, None, None)
        );
    }
}
