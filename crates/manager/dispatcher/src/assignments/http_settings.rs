//! The cluster's settings for the HTTP ingress.

use swarm_api::ingress::proxy_node::ExcludedDomains;
use swarm_api::{HttpSettings, Node};
use swarm_raft_store::View;

/// Returns the settings, or `None` if the defaults apply.
pub(crate) fn cluster_settings(view: &View) -> Option<&HttpSettings> {
    view.cluster()?.spec.as_ref()?.http.as_ref()
}

/// Returns whether the settings select `node` to run the proxy while a route exists.
pub(crate) fn is_proxy_node(view: &View, node: &Node) -> bool {
    cluster_settings(view).is_none_or(|settings| settings.selects(node))
}

/// Returns the domains that the proxy of `node` must not serve.
pub(crate) fn excluded_domains<'v>(view: &'v View, node: &Node) -> ExcludedDomains<'v> {
    cluster_settings(view).map(|settings| settings.excluded_domains(node)).unwrap_or_default()
}
