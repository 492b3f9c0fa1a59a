//! Images for several platforms. Each is built on a node of its kind if the cluster has one, and otherwise on the connected node,
//! which needs an emulator for commands. Then they get one name.

use anyhow::{Result, bail};
use swarm_api::constraint::architecture;
use swarm_api::{JoinImagesRequest, ListNodesRequest, ListedImage, Node};

use super::BuildFlags;
use crate::client::{Client, ask, local};
use crate::engine::Engine;
use crate::engine::steps::Show;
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
        if node.is_some() && !copy(&engine, &here, &image, false).await? {
            bail!("the image for {platform} was removed before it could be fetched");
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

/// The node to build on if it is not the connected one.
fn node_for<'n>(nodes: &'n [Node], platform: &str, own: &str) -> Option<&'n Node> {
    let is_of_kind = |node: &&Node| {
        let described = node.description.as_ref().and_then(|it| it.platform.as_ref());
        let known = described.map(|it| format!("{}/{}", it.os, architecture(&it.architecture)));
        let mut parts = platform.splitn(3, '/');
        let wanted = parts.next().zip(parts.next());
        known.is_some() && known == wanted.map(|(os, kind)| format!("{os}/{}", architecture(kind)))
    };
    let found: Vec<&Node> =
        nodes.iter().filter(|node| node.is_ready()).filter(is_of_kind).collect();
    if found.iter().any(|node| node.id == own) { None } else { found.first().copied() }
}

#[cfg(test)]
mod tests {
    use swarm_api::{NodeDescription, NodeState, NodeStatus, Platform};

    use super::*;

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
