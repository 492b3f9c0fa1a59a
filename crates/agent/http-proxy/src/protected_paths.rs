//! Keeps a route from serving the paths that another route of its service and host protects.
//!
//! Paths are compared as the task receives them, after the removal and addition of prefixes. Case is
//! ignored, because Express and ASP.NET serve `/ADMIN` as `/admin`.

use std::sync::Arc;

use fnv::FnvHashMap;
use swarm_api::HttpRoute;

use crate::request::path;
use crate::routing::{InvalidRoute, Query, RouteTable};
use crate::snapshot::Route;

/// The routes that protect only some paths of their service, by the name of that service.
#[derive(Default)]
pub struct ProtectedPaths(FnvHashMap<Box<str>, RouteTable<Arc<Route>>>);

impl ProtectedPaths {
    /// Adds `route`, which was compiled from `spec`, if it protects only some paths.
    pub fn insert(&mut self, spec: &HttpRoute, route: &Arc<Route>) -> Result<(), InvalidRoute> {
        if !spec.restricts_clients() {
            return Ok(());
        }
        let path = own_path(route);
        if path == "/" {
            return Ok(());
        }

        // The longest path must win, whatever the priorities.
        let folded = HttpRoute { path, priority: 0, ..spec.clone() };
        self.0.entry(route.service_name.clone()).or_default().insert(&folded, Arc::clone(route))
    }

    /// Returns the route that serves `query`, which has matched `route`. Returns `None` if the
    /// request would reach a protected path, and the protected route would forward it differently.
    pub fn select<'a>(&'a self, route: &'a Arc<Route>, query: Query<'_>) -> Option<&'a Arc<Route>> {
        let Some(table) = self.0.get(&route.service_name) else { return Some(route) };
        let forwarded = route.rewrite.forwarded_path(query.path);
        let Some(protected) = find_bypassed(table, route, Query { path: &forwarded, ..query })
        else {
            return Some(route);
        };

        if protected.rewrite.forwarded_path(query.path) != forwarded {
            return None;
        }
        // If the path matches as it is, the priorities have already decided against that route.
        Some(if query.path.starts_with(&*protected.path) { route } else { protected })
    }
}

/// Returns the route that protects the forwarded path in `query` against `route`.
fn find_bypassed<'a>(
    table: &'a RouteTable<Arc<Route>>,
    route: &Route,
    query: Query<'_>,
) -> Option<&'a Arc<Route>> {
    let find = |path: &str| table.find_literal(Query { path: &path.to_ascii_lowercase(), ..query });

    // A route whose own path is a protected one is an intended exception, such as `/admin/public`.
    let is_bypassed = |protected: &&Arc<Route>| {
        let is_other_port = protected.port != route.port && protected.port != 0 && route.port != 0;
        !is_other_port && find(&own_path(route)).is_none_or(|own| !Arc::ptr_eq(own, protected))
    };

    let interpretations = path::interpretations(query.path);
    let paths = interpretations.iter().map(String::as_str).chain([query.path]);
    paths.filter_map(find).find(is_bypassed)
}

/// Returns the path of `route` as its task receives it, in lower case.
fn own_path(route: &Route) -> String {
    let path = if route.path.is_empty() { "/" } else { &*route.path };
    route.rewrite.forwarded_path(path).to_ascii_lowercase()
}
