//! Progress tracking and display for root CA rotation.

use anyhow::Result;
use swarm_api::{Node, RootCa};

use crate::output;
use crate::output::redraw::redraw;
use swarm_docker_types::node::state;

/// Maximum number of nodes listed by name.
const MAX_LISTED_NODES: usize = 5;

/// Snapshot of the rotation's progress.
#[derive(Debug, PartialEq)]
pub struct RotationProgress {
    desired_digest: String,
    node_count: usize,
    /// Number of nodes with a certificate issued by the new root CA.
    reissued_count: usize,
    /// Number of nodes that trust only the new root CA.
    trusting_count: usize,
    /// Whether the managers have switched to the new root CA. Nodes may still trust the old one.
    is_root_replaced: bool,
    /// Unavailable nodes that block the rotation, formatted as `name (state)`.
    blocking_nodes: Vec<String>,
}

impl RotationProgress {
    /// Computes the progress from the TLS state that the nodes report.
    pub fn new(root: &RootCa, nodes: &[Node]) -> Self {
        let desired_digest = root.rotation.as_ref().map_or(&root.digest, |r| &r.digest).clone();
        let tls = |node: &Node| node.description.as_ref().and_then(|d| d.tls.clone());
        let has_new_certificate = |n: &Node| tls(n).is_some_and(|t| t.issuer == desired_digest);
        let trusts_only_new_root = |n: &Node| {
            tls(n).is_some_and(|t| t.trust_roots == std::slice::from_ref(&desired_digest))
        };
        let unavailable = nodes.iter().filter(|n| !n.is_ready());
        let unavailable =
            unavailable.filter(|n| !(has_new_certificate(n) && trusts_only_new_root(n)));
        Self {
            node_count: nodes.len(),
            reissued_count: nodes.iter().filter(|n| has_new_certificate(n)).count(),
            trusting_count: nodes.iter().filter(|n| trusts_only_new_root(n)).count(),
            is_root_replaced: root.rotation.is_none(),
            blocking_nodes: unavailable
                .map(|n| format!("{} ({})", n.hostname(), state(n.state())))
                .collect(),
            desired_digest,
        }
    }

    /// Returns whether the rotation is complete on all nodes.
    pub fn is_done(&self) -> bool {
        self.is_root_replaced
            && self.reissued_count == self.node_count
            && self.trusting_count == self.node_count
    }

    /// Formats the unavailable nodes that block the rotation, if any.
    pub fn format_blocking_nodes(&self) -> Option<String> {
        let unavailable = &self.blocking_nodes;
        let mut names =
            unavailable.iter().take(MAX_LISTED_NODES).cloned().collect::<Vec<_>>().join(", ");
        if unavailable.len() > MAX_LISTED_NODES {
            names.push_str(&format!(" and {} more", unavailable.len() - MAX_LISTED_NODES));
        }
        Some(names).filter(|names| !names.is_empty())
    }

    fn lines(&self) -> Vec<String> {
        let Self { desired_digest, node_count, reissued_count, trusting_count, .. } = self;
        // Nodes drop the old root CA only after the managers have switched to the new one, so report 0 until then.
        let trusting = if self.is_root_replaced { *trusting_count } else { 0 };
        let mut lines = vec![
            format!("desired root digest: {desired_digest}"),
            format!("  rotated TLS certificates:  {reissued_count}/{node_count} nodes"),
            format!("  rotated CA certificates:   {trusting}/{node_count} nodes"),
        ];
        lines.extend(self.format_blocking_nodes().map(|names| format!("  waiting for: {names}")));
        lines
    }
}

/// Progress display. Redraws in place on a terminal and otherwise prints each changed line.
pub struct ProgressPrinter {
    quiet: bool,
    is_terminal: bool,
    last_lines: Vec<String>,
}

impl ProgressPrinter {
    /// Creates a printer, which is silent if `quiet` is set.
    pub fn new(quiet: bool) -> Self {
        Self { quiet, is_terminal: output::stdout_is_terminal(), last_lines: Vec::new() }
    }

    /// Prints the progress to stdout, as Docker does.
    pub fn print(&mut self, progress: &RotationProgress) -> Result<()> {
        let lines = progress.lines();
        if self.quiet || lines == self.last_lines {
            return Ok(());
        }
        if self.is_terminal {
            redraw(self.last_lines.len(), &[], &lines)?;
        } else {
            for line in lines.iter().filter(|line| !self.last_lines.contains(line)) {
                output::line(line)?;
            }
        }
        self.last_lines = lines;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{NodeDescription, NodeState, NodeStatus, NodeTlsInfo, RootRotation};

    use super::*;

    fn node(name: &str, state: NodeState, issuer: &str, roots: &[&str]) -> Node {
        let trust_roots = roots.iter().map(|&r| r.into()).collect();
        let description = NodeDescription {
            hostname: name.into(),
            tls: Some(NodeTlsInfo { trust_roots, issuer: issuer.into(), not_before: 0 }),
            ..NodeDescription::default()
        };
        let status = NodeStatus { state: state.into(), ..NodeStatus::default() };
        Node { description: Some(description), status: Some(status), ..Node::default() }
    }

    #[test]
    fn reports_node_counts_and_blocking_nodes() {
        let rotation = RootRotation { digest: "new".into(), ..RootRotation::default() };
        let root = RootCa { digest: "old".into(), rotation: Some(rotation), ..RootCa::default() };
        let ready = NodeState::NodeReady;
        let nodes = [
            node("m1", ready, "new", &["old", "new"]),
            node("w1", NodeState::NodeDown, "old", &["old"]),
        ];
        let progress = RotationProgress::new(&root, &nodes);
        let expected = [
            "desired root digest: new",
            "  rotated TLS certificates:  1/2 nodes",
            "  rotated CA certificates:   0/2 nodes",
            "  waiting for: w1 (down)",
        ];
        assert_eq!(progress.lines(), expected);
        assert!(!progress.is_done());
        let root = RootCa { digest: "new".into(), ..RootCa::default() };
        let partial =
            [node("m1", ready, "new", &["new"]), node("w1", ready, "new", &["old", "new"])];
        assert!(!RotationProgress::new(&root, &partial).is_done());
        let complete = [node("m1", ready, "new", &["new"]), node("w1", ready, "new", &["new"])];
        let progress = RotationProgress::new(&root, &complete);
        assert!(progress.is_done() && progress.lines().len() == 3, "{progress:?}");
    }
}
