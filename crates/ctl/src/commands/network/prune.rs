//! `swarmctl network prune`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_api::{ListNetworksRequest, Network, RemoveNetworkRequest};

use super::in_use;
use crate::age::parse_since;
use crate::client::{Client, call};
use crate::error::join_errors;
use crate::filter::{Filter, FilterSet};
use crate::natural_sort::natural_cmp;
use crate::{filter, input, output};

/// Options for `network prune`.
#[derive(Args, Debug)]
pub struct PruneFlags {
    /// Skip the confirmation prompt
    #[arg(short, long)]
    force: bool,
    /// Only remove objects that match a filter (e.g., until=24h; repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = filter::PRUNE_KEYS)]
    filter: Vec<Filter>,
}

impl PruneFlags {
    /// Removes unused networks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let filters = FilterSet::from(self.filter.as_slice());
        let until = match filters.values("until").first() {
            Some(text) => Some(to_nanos(&parse_since(text, SystemTime::now())?)),
            None => None,
        };
        let warning = "WARNING! This will remove all networks not used by at least one service";
        if !self.force && !input::confirm(warning).await? {
            return Ok(());
        }
        let mut networks = call!(client, list_networks, ListNetworksRequest::default())?.networks;
        let used = in_use::network_ids(client).await?;
        networks.retain(|n| !used.contains(&n.id) && should_prune(n, &filters, until));
        networks.sort_by(|a, b| natural_cmp(a.name(), b.name()));
        let (mut removed, mut errors) = (Vec::new(), Vec::new());
        for network in networks {
            let request = RemoveNetworkRequest { network: network.id.clone() };
            match call!(client, remove_network, request) {
                Ok(_) => removed.push(network.name().to_owned()),
                Err(error) => errors.push(error),
            }
        }
        if !removed.is_empty() {
            output::line(format_args!("Deleted Networks:\n{}", removed.join("\n")))?;
        }
        join_errors(errors)
    }
}

fn should_prune(network: &Network, filters: &FilterSet, until: Option<i64>) -> bool {
    let created = network.meta.as_ref().and_then(|m| m.created_at.as_ref()).map(to_nanos);
    let ingress = network.spec.as_ref().is_some_and(|s| s.ingress);
    let excluded =
        !filters.values("label!").is_empty() && filters.labels_match("label!", network.labels());
    let is_old_enough = until.is_none_or(|until| created.is_some_and(|created| created < until));
    !ingress && !excluded && is_old_enough && filters.labels_match("label", network.labels())
}

#[cfg(test)]
mod tests {
    use swarm_api::{Annotations, Meta, NetworkSpec};

    use super::*;

    fn network(label: &str, ingress: bool) -> Network {
        let labels = [(label.to_owned(), "1".to_owned())].into();
        let annotations = Some(Annotations { name: "n".into(), labels });
        let spec = NetworkSpec { annotations, ingress, ..NetworkSpec::default() };
        let created_at = Some(swarm_api::time::from_nanos(1000));
        let meta = Some(Meta { created_at, ..Meta::default() });
        Network { spec: Some(spec), meta, ..Network::default() }
    }

    #[test]
    fn skips_ingress_and_filtered_networks() {
        let filters = crate::filter::tests::filter_set;
        assert!(should_prune(&network("a", false), &filters(&[]), None));
        assert!(!should_prune(&network("a", true), &filters(&[]), None));
        assert!(!should_prune(&network("a", false), &filters(&["label!=a"]), None));
        assert!(should_prune(&network("a", false), &filters(&["label!=b", "label=a=1"]), None));
        assert!(!should_prune(&network("a", false), &filters(&["label=b"]), None));
        assert!(!should_prune(&network("a", false), &filters(&[]), Some(1000)));
        assert!(should_prune(&network("a", false), &filters(&[]), Some(1001)));
    }
}
