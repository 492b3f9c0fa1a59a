//! Images for several platforms. Each is built on a node of its kind if the cluster has one, and otherwise on the connected node,
//! which needs an emulator for commands. Then they get one name.

use anyhow::{Result, bail};
use serde::Deserialize;
use swarm_api::constraint::architecture;
use swarm_api::{JoinImagesRequest, ListNodesRequest, ListedImage, Node, NodeRole};

use super::BuildFlags;
use crate::client::{Client, ask, local};
use crate::engine::steps::Show;
use crate::engine::{Engine, path};
use crate::image::{copy, tag};
use crate::output;

/// Builds an image for each platform, and gives the digest of their index.
pub async fn build(
    flags: &BuildFlags,
    client: &Client,
    platforms: &[&str],
    show: Show,
) -> Result<String> {
    if flags.node.is_given() {
        bail!("--node and several platforms cannot be used together: each has its own node");
    }
    let Some((name, others)) = flags.tag.split_first() else {
        bail!("an image for several platforms needs a name: give it one with --tag");
    };
    let (own, here) = (client.info().await?.node_id, Engine::of(client, None));
    // A worker does not know the others.
    let nodes = match ask!(client, list_nodes, ListNodesRequest::default()) {
        Ok(answer) => answer.nodes,
        Err(_) => Vec::new(),
    };
    let mut images = Vec::new();
    for platform in platforms {
        let node = node_for(&nodes, platform, &own);
        if show != Show::Nowhere {
            let place = node.map_or("this node", Node::hostname);
            output::line(format_args!("Building for {platform} on {place}"))?;
        }
        let engine = Engine::of(client, node.map(|node| node.id.as_str()));
        let image = flags.build_on(&engine, platform, &[], show).await?;
        if let Some(node) = node {
            if !copy(&engine, &here, &image, false).await? {
                bail!("the image for {platform} was removed before it could be fetched");
            }
            let inspected = here.get(path(&["images", &image, "json"], &[])).await?;
            check_platform(&serde_json::from_value(inspected)?, platform, node.hostname())?;
        }
        images.push(ListedImage { image, ..ListedImage::default() });
    }
    let request = JoinImagesRequest { name: name.clone(), images, amend: false };
    let joined = local(client.images().join_images(request).await)?;
    for other in others {
        tag(&here, name, other).await?;
    }
    Ok(joined.digest)
}

/// The platform in the response to `image inspect`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ImagePlatform {
    os: String,
    architecture: String,
}

/// Rejects an image for another platform than the node was asked to build. It would replace that platform's image in the index.
fn check_platform(image: &ImagePlatform, platform: &str, node: &str) -> Result<()> {
    if !is_platform(platform, &image.os, &image.architecture) {
        let actual = format!("{}/{}", image.os, image.architecture);
        bail!("node {node} returned an image for {actual:?} instead of {platform}");
    }
    Ok(())
}

/// Returns whether `platform` (`OS/ARCHITECTURE[/VARIANT]`) has this OS and architecture.
fn is_platform(platform: &str, os: &str, kind: &str) -> bool {
    let mut parts = platform.split('/');
    parts.next() == Some(os) && parts.next().map(architecture) == Some(architecture(kind))
}

/// The node to build on if it is not the connected one. Managers are preferred, because that node receives the build's context
/// and secrets, and determines the image.
fn node_for<'n>(nodes: &'n [Node], platform: &str, own: &str) -> Option<&'n Node> {
    let is_of_kind = |node: &&Node| {
        let described = node.description.as_ref().and_then(|it| it.platform.as_ref());
        described.is_some_and(|it| is_platform(platform, &it.os, &it.architecture))
    };
    let found: Vec<&Node> =
        nodes.iter().filter(|node| node.is_ready()).filter(is_of_kind).collect();
    if found.iter().any(|node| node.id == own) {
        return None;
    }
    found.into_iter().min_by_key(|node| node.role() != NodeRole::Manager)
}

#[cfg(test)]
mod tests {
    use swarm_api::{NodeDescription, NodeState, NodeStatus, Platform};

    use super::*;

    #[test]
    fn a_node_cannot_return_an_image_for_another_platform() {
        let image = ImagePlatform { os: "linux".into(), architecture: "arm64".into() };
        assert!(check_platform(&image, "linux/arm64/v8", "w1").is_ok());
        assert!(check_platform(&image, "linux/aarch64", "w1").is_ok());
        assert!(check_platform(&image, "linux/amd64", "w1").is_err());
    }

    #[test]
    fn an_image_is_built_on_a_node_of_its_kind_and_best_on_this_one() {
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
        let chosen = |platform| node_for(&nodes, platform, "c").map(|node| node.id.as_str());
        assert_eq!(chosen("linux/arm64/v8"), Some("b"));
        assert_eq!(
            (chosen("linux/amd64"), chosen("linux/riscv64"), chosen("x")),
            (None, None, None)
        );
    }
}
