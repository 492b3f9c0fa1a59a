//! The HTTP ingress options of `swarmctl init` and `swarmctl update`.

use anyhow::Result;
use clap::{Args, value_parser};
use swarm_api::{ClusterSpec, HttpSettings, ListNodesRequest, Node};

use crate::client::{Client, call};
use crate::commands::route::print_label_warnings;
use crate::output;

// Cluster-wide settings of the HTTP ingress.
#[derive(Args, Debug, Default, PartialEq)]
pub struct HttpFlags {
    /// Port on which routes are served over HTTP (default: 80)
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// Port on which routes are served over HTTPS (default: 443)
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    https_port: Option<u16>,
    /// Serve routes only on the nodes that match this placement constraint (repeatable; replaces the list; "" for all nodes)
    #[arg(long, value_name = "CONSTRAINT")]
    http_constraint: Vec<String>,
    /// Trust the forwarding headers from this address or network (repeatable; replaces the list; "" for none)
    #[arg(long, value_name = "CIDR")]
    http_trusted_proxy: Vec<String>,
    /// Log every request to a route (default: false)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    http_access_log: Option<bool>,
    /// Create routes from the Traefik labels of services (default: false)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    traefik_labels: Option<bool>,
}

impl HttpFlags {
    /// Returns whether any option is set.
    pub fn has_changes(&self) -> bool {
        *self != Self::default()
    }

    /// Rejects invalid settings, so that `init` fails before it creates the cluster. `is_new` is set for `init`.
    pub fn validate(&self, is_new: bool) -> Result<()> {
        let mut settings = HttpSettings::default();
        self.apply_to_settings(&mut settings);
        // The other port of an existing cluster may differ from its default.
        if !is_new {
            (settings.http_port, settings.https_port) = (0, 0);
        }
        Ok(settings.canonicalize()?)
    }

    /// Replaces the settings that the options specify.
    pub fn apply(&self, spec: &mut ClusterSpec) {
        if self.has_changes() {
            self.apply_to_settings(spec.http.get_or_insert_default());
        }
    }

    /// Prints the warnings about the settings that the options have changed.
    pub async fn print_warnings(&self, client: &Client) -> Result<()> {
        if !self.http_constraint.is_empty() {
            let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
            if !self.selects_any(&nodes) {
                output::diagnostic(
                    "no node matches --http-constraint: routes are not served until one does",
                );
            }
        }
        if self.traefik_labels == Some(true) {
            print_label_warnings(client).await?;
        }
        Ok(())
    }

    fn selects_any(&self, nodes: &[Node]) -> bool {
        let mut settings = HttpSettings::default();
        self.apply_to_settings(&mut settings);
        nodes.iter().any(|node| settings.selects(node))
    }

    fn apply_to_settings(&self, settings: &mut HttpSettings) {
        settings.http_port = self.http_port.map_or(settings.http_port, u32::from);
        settings.https_port = self.https_port.map_or(settings.https_port, u32::from);
        for (values, list) in [
            (&self.http_constraint, &mut settings.constraints),
            (&self.http_trusted_proxy, &mut settings.trusted_proxies),
        ] {
            if !values.is_empty() {
                *list = values.iter().filter(|value| !value.is_empty()).cloned().collect();
            }
        }
        settings.access_log = self.http_access_log.unwrap_or(settings.access_log);
        settings.traefik_labels = self.traefik_labels.unwrap_or(settings.traefik_labels);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_constraints_that_no_node_matches() {
        let nodes = [Node { id: "a".into(), ..Node::default() }];
        for (constraint, expected) in [("node.id==a", true), ("", true), ("node.id==b", false)] {
            let flags =
                HttpFlags { http_constraint: vec![constraint.into()], ..Default::default() };
            assert_eq!(flags.selects_any(&nodes), expected, "{constraint}");
        }
    }
}
