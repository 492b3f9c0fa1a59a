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
        let desired_digest = match &root.rotation {
            Some(rotation) => &rotation.digest,
            None => &root.digest,
        };
        let mut progress = Self {
            desired_digest: desired_digest.clone(),
            node_count: nodes.len(),
            reissued_count: 0,
            trusting_count: 0,
            is_root_replaced: root.rotation.is_none(),
            blocking_nodes: Vec::new(),
        };

        for node in nodes {
            let tls = node.description.as_ref().and_then(|description| description.tls.as_ref());
            let is_reissued = tls.is_some_and(|tls| tls.issuer == *desired_digest);
            let trusts_only_new_root =
                tls.is_some_and(|tls| tls.trust_roots == std::slice::from_ref(desired_digest));
            progress.reissued_count += usize::from(is_reissued);
            progress.trusting_count += usize::from(trusts_only_new_root);

            let is_rotated = is_reissued && trusts_only_new_root;
            if !is_rotated && !node.is_ready() {
                progress.blocking_nodes.push(format!(
                    "{} ({})",
                    node.hostname(),
                    state(node.state())
                ));
            }
        }

        progress
    }

    /// Returns whether the rotation is complete on all nodes.
    pub fn is_done(&self) -> bool {
        self.is_root_replaced
            && self.reissued_count == self.node_count
            && self.trusting_count == self.node_count
    }

    /// Formats the unavailable nodes that block the rotation, if any.
    pub fn format_blocking_nodes(&self) -> Option<String> {
        if self.blocking_nodes.is_empty() {
            return None;
        }

        let listed = self.blocking_nodes.len().min(MAX_LISTED_NODES);
        let names = self.blocking_nodes[..listed].join(", ");
        match self.blocking_nodes.len() - listed {
            0 => Some(names),
            omitted => Some(format!("{names} and {omitted} more")),
        }
    }

    fn lines(&self) -> Vec<String> {
        let Self { desired_digest, node_count, reissued_count, trusting_count, .. } = self;
        // Nodes drop the old root CA only after the managers have switched to the new one, so
        // report 0 until then.
        let trusting = if self.is_root_replaced { *trusting_count } else { 0 };

        let mut lines = vec![
            format!("desired root digest: {desired_digest}"),
            format!("  rotated TLS certificates:  {reissued_count}/{node_count} nodes"),
            format!("  rotated CA certificates:   {trusting}/{node_count} nodes"),
        ];
        if let Some(names) = self.format_blocking_nodes() {
            lines.push(format!("  waiting for: {names}"));
        }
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
