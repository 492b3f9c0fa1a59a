//! Options for HTTP routes.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::{HttpMaintenance, HttpRoute, ServiceSpec, UpdateConfig, UpdateOrder};
use swarm_spec::route;

// Route options of `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct RouteFlags {
    /// Add an HTTP route, or change the named options of the route with the same match (format: see
    /// --route of 'service create')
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

/// Parses the values of `flag`. The error does not repeat a value, which may contain password
/// hashes.
pub fn parse_routes(flag: &str, values: &[String]) -> Result<Vec<HttpRoute>> {
    values.iter().map(|value| route::parse(value).context(flag.to_owned())).collect()
}

impl RouteFlags {
    /// Applies the specified options to `spec`.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        for text in &self.route_rm {
            let is_selected = route::parse_selector(text).context("--route-rm")?;
            if !spec.routes.iter().any(&is_selected) {
                let hint = if spec.routes.is_empty() {
                    "in its spec; to remove a route from Traefik labels, use --label-rm"
                } else {
                    "(see 'swarmctl route ls')"
                };
                bail!("service {} has no route {text} {hint}", spec.name());
            }
            spec.routes.retain(|route| !is_selected(route));
        }

        let added = self.route_add.iter().map(|text| added_route(&spec.routes, text));
        let added: Vec<HttpRoute> = added.collect::<Result<_>>().context("--route-add")?;
        spec.routes.retain(|old| !added.iter().any(|new| new.matches_same_requests(old)));
        spec.routes.extend(added);

        if let Some(is_on) = self.maintenance {
            self.set_maintenance(spec, is_on)?;
        }
        Ok(())
    }

    fn set_maintenance(&self, spec: &mut ServiceSpec, is_on: bool) -> Result<()> {
        let page = match &self.maintenance_page {
            Some(_) if !is_on => bail!("--maintenance-page conflicts with --maintenance=false"),
            Some(path) => Some(
                crate::input::read_text_file(path)
                    .with_context(|| format!("--maintenance-page {}", path.display()))?,
            ),
            None => None,
        };
        if !spec.routes.iter().any(is_http) {
            bail!(
                "--maintenance requires an HTTP route in the spec of service {}; it does not apply \
                 to TLS passthrough or Traefik labels",
                spec.name()
            );
        }

        for route in spec.routes.iter_mut().filter(|route| is_http(route)) {
            let maintenance = &mut route.middleware.get_or_insert_default().maintenance;
            match &page {
                Some(page) => *maintenance = Some(HttpMaintenance { page: page.clone() }),
                // A route that is already in maintenance keeps its page.
                None if is_on => {
                    maintenance.get_or_insert_default();
                }
                None => *maintenance = None,
            }
        }
        Ok(())
    }
}

/// Parses `text` as a change of the route with the same match, if there is one.
fn added_route(routes: &[HttpRoute], text: &str) -> Result<HttpRoute> {
    let new = route::parse(text)?;
    let replaced: Vec<_> = routes.iter().filter(|old| new.matches_same_requests(old)).collect();
    match replaced[..] {
        [] => Ok(new),
        [first, second] if first.middleware != second.middleware => bail!(
            "route {} has different options for HTTP and HTTPS: name one with scheme=http or \
             scheme=https, or remove both with --route-rm",
            new.name()
        ),
        [old, ..] => Ok(route::amend(old, text)?),
    }
}

fn is_http(route: &HttpRoute) -> bool {
    route.protocol() != swarm_api::BackendProtocol::TlsPassthrough
}

/// Adjusts the update and rollback orders that no option sets. `before` is the spec before any
/// option was applied. `is_explicit` says whether an option sets the update and the rollback order.
pub fn apply_default_order(before: &ServiceSpec, spec: &mut ServiceSpec, is_explicit: [bool; 2]) {
    let [is_update_explicit, is_rollback_explicit] = is_explicit;
    let order = spec.default_update_order();

    if !is_update_explicit
        && takes_default_order(before.update.as_ref(), before, spec)
        && let Some(config) = &mut spec.update
    {
        config.set_order(order);
    }
    if !is_rollback_explicit
        && takes_default_order(before.rollback.as_ref(), before, spec)
        && let Some(config) = &mut spec.rollback
    {
        config.set_order(order);
    }
}

/// Returns whether an update or rollback config, which was `old` in `before`, takes the default
/// order of `after`.
fn takes_default_order(
    old: Option<&UpdateConfig>,
    before: &ServiceSpec,
    after: &ServiceSpec,
) -> bool {
    let Some(old) = old else { return true };

    match (before.default_update_order(), after.default_update_order()) {
        // A new mount or host port makes it unsafe for the old and the new task to overlap.
        (UpdateOrder::StartFirst, UpdateOrder::StopFirst) => !after.routes.is_empty(),
        // The first route changes the order only if the user has not customized the config.
        (UpdateOrder::StopFirst, UpdateOrder::StartFirst) => {
            let mut defaults = ServiceSpec::default();
            defaults.fill_defaults();
            before.routes.is_empty() && defaults.update.as_ref() == Some(old)
        }
        _ => false,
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

    #[test]
    fn change_of_a_route_keeps_the_options_that_it_does_not_name() {
        let protected = "a.test:8080,allow=10.0.0.0/8,basic-auth-secret=users";
        let mut spec = ServiceSpec::default();
        spec.fill_defaults();
        update(&mut spec, &[&format!("{protected},compress=true")], &[]).unwrap();
        let mut expect = |add: &str, rm: &[&str], expected: &str| {
            update(&mut spec, &[add], rm).unwrap();
            assert_eq!(spec.routes, [route::parse(expected).unwrap()], "{add}");
        };

        let secured = format!("{protected},certificate-secret=tls");
        expect("a.test,certificate-secret=tls,compress=false", &[], &secured);
        expect("a.test,allow=10.1.0.0/16", &[], &secured.replace("10.0.0.0/8", "10.1.0.0/16"));
        expect("a.test", &["a.test"], "a.test");
    }
}
