//! Options for HTTP routes.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::{HttpMaintenance, HttpRoute, ServiceSpec, UpdateConfig, UpdateOrder};
use swarm_spec::route;

// Route options of `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct RouteFlags {
    /// Add an HTTP route, or replace the route with the same match (format: see --route of 'service create')
    #[arg(long, value_name = "ROUTE")]
    route_add: Vec<String>,
    /// Remove the HTTP routes with this host and path
    #[arg(long, value_name = "HOST[/PATH]")]
    route_rm: Vec<String>,
    /// Respond to the requests of all routes with a maintenance page, without changing the tasks
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    maintenance: Option<bool>,
    /// HTML document for --maintenance (default: a built-in page)
    #[arg(long, value_name = "FILE", requires = "maintenance")]
    maintenance_page: Option<PathBuf>,
}

/// Parses the values of `flag`. The error does not repeat a value, which may contain password hashes.
pub fn parse_routes(flag: &str, values: &[String]) -> Result<Vec<HttpRoute>> {
    values.iter().map(|value| route::parse(value).context(flag.to_owned())).collect()
}

impl RouteFlags {
    /// Applies the specified options to `spec`.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        for text in &self.route_rm {
            let is_selected = route::parse_selector(text).context("--route-rm")?;
            if !spec.routes.iter().any(&is_selected) {
                let hint = match spec.routes.is_empty() {
                    true => "in its spec; to remove a route from Traefik labels, use --label-rm",
                    false => "(see 'swarmctl route ls')",
                };
                bail!("service {} has no route {text} {hint}", spec.name());
            }
            spec.routes.retain(|route| !is_selected(route));
        }
        let added = parse_routes("--route-add", &self.route_add)?;
        spec.routes.retain(|old| !added.iter().any(|new| new.matches_same_requests(old)));
        spec.routes.extend(added);
        self.maintenance.map_or(Ok(()), |is_on| self.set_maintenance(spec, is_on))
    }

    fn set_maintenance(&self, spec: &mut ServiceSpec, is_on: bool) -> Result<()> {
        let page = match &self.maintenance_page {
            Some(_) if !is_on => bail!("--maintenance-page conflicts with --maintenance=false"),
            Some(path) => Some(
                std::fs::read_to_string(path)
                    .with_context(|| format!("--maintenance-page {}", path.display()))?,
            ),
            None => None,
        };
        let is_http =
            |route: &HttpRoute| route.protocol() != swarm_api::BackendProtocol::TlsPassthrough;
        if !spec.routes.iter().any(is_http) {
            bail!(
                "--maintenance requires an HTTP route in the spec of service {}; it does not apply \
                 to TLS passthrough or Traefik labels",
                spec.name()
            );
        }
        for route in spec.routes.iter_mut().filter(|route| is_http(route)) {
            let maintenance = &mut route.middleware.get_or_insert_default().maintenance;
            let page = page.clone().or_else(|| maintenance.take().map(|old| old.page));
            *maintenance = is_on.then(|| HttpMaintenance { page: page.unwrap_or_default() });
        }
        Ok(())
    }
}

/// Adjusts the update and rollback orders that no option sets. `before` is the spec before any option was applied.
pub fn apply_default_order(before: &ServiceSpec, spec: &mut ServiceSpec, is_explicit: [bool; 2]) {
    let (old_order, order) = (before.default_update_order(), spec.default_update_order());
    let mut defaults = ServiceSpec::default();
    defaults.fill_defaults();
    // A new mount or host port makes overlapping tasks unsafe. The first route only changes a config that nobody has customized.
    let has_routes = !spec.routes.is_empty();
    let follows = |old: &UpdateConfig| match (old_order, order) {
        (UpdateOrder::StartFirst, UpdateOrder::StopFirst) => has_routes,
        (UpdateOrder::StopFirst, UpdateOrder::StartFirst) => {
            before.routes.is_empty() && defaults.update.as_ref() == Some(old)
        }
        _ => false,
    };
    let configs = [(&before.update, &mut spec.update), (&before.rollback, &mut spec.rollback)];
    for ((old, config), is_explicit) in configs.into_iter().zip(is_explicit) {
        if !is_explicit && old.as_ref().is_none_or(follows) {
            config.iter_mut().for_each(|config| config.set_order(order));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(spec: &mut ServiceSpec, add: &[&str], rm: &[&str]) -> Result<Vec<String>> {
        let strings = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect();
        let before = spec.clone();
        RouteFlags { route_add: strings(add), route_rm: strings(rm), ..RouteFlags::default() }
            .apply(spec)?;
        apply_default_order(&before, spec, [false, true]);
        Ok(spec.routes.iter().map(HttpRoute::to_string).collect())
    }

    #[test]
    fn adds_replaces_and_removes_routes() {
        let mut spec = ServiceSpec::default();
        spec.fill_defaults();
        update(&mut spec, &["a.test", "a.test/api"], &[]).unwrap();
        let orders = [spec.update, spec.rollback].map(|config| config.unwrap().order());
        assert_eq!(orders, [UpdateOrder::StartFirst, UpdateOrder::StopFirst]);
        assert_eq!(update(&mut spec, &["a.test:81"], &["a.test/api"]).unwrap(), ["a.test:81"]);
        assert!(update(&mut spec, &[], &["b.test"]).is_err());
    }
}
