//! The HTTP ingress options of `swarmctl init` and `swarmctl cluster update`.

use anyhow::{Context, Result};
use clap::{Args, value_parser};
use swarm_api::{ClusterSpec, DomainConstraint, HttpSettings};

// Cluster-wide settings of the HTTP ingress.
#[derive(Args, Debug, Default, PartialEq)]
pub struct HttpFlags {
    /// Port on which routes are served over HTTP (default: 80)
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// Port on which routes are served over HTTPS (default: 443)
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    https_port: Option<u16>,
    /// Serve routes only on the nodes that match this placement constraint (repeatable; replaces
    /// the list; "" for all nodes)
    #[arg(long, value_name = "CONSTRAINT")]
    http_constraint: Vec<String>,
    /// Serve a domain, and hold its private keys, only on the nodes that also match this constraint
    /// (repeatable; replaces the list; "" for none)
    #[arg(long, value_name = "DOMAIN=CONSTRAINT", value_parser = parse_domain_constraint)]
    http_domain_constraint: Vec<DomainConstraint>,
    /// Trust the forwarding headers from this address or network (repeatable; replaces the list; ""
    /// for none)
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

    /// Rejects invalid settings, so that `init` fails before it creates the cluster. `is_new` is
    /// set for `init`.
    pub fn validate(&self, is_new: bool) -> Result<()> {
        let mut settings = HttpSettings::default();
        self.apply_to_settings(&mut settings);

        // The other port of an existing cluster may differ from its default.
        if !is_new {
            settings.http_port = 0;
            settings.https_port = 0;
        }

        Ok(swarm_spec::route::canonicalize_settings(&mut settings)?)
    }

    /// Replaces the settings that the options specify.
    pub fn apply(&self, spec: &mut ClusterSpec) {
        if self.has_changes() {
            self.apply_to_settings(spec.http.get_or_insert_default());
        }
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
        if !self.http_domain_constraint.is_empty() {
            settings.domain_constraints.clone_from(&self.http_domain_constraint);
            settings.domain_constraints.retain(|entry| *entry != DomainConstraint::default());
        }

        settings.access_log = self.http_access_log.unwrap_or(settings.access_log);
        settings.traefik_labels = self.traefik_labels.unwrap_or(settings.traefik_labels);
    }
}

/// Parses `DOMAIN=CONSTRAINT`. An empty text, which clears the list, yields the default value.
fn parse_domain_constraint(text: &str) -> Result<DomainConstraint> {
    if text.is_empty() {
        return Ok(DomainConstraint::default());
    }

    // A constraint without a domain would be split at its operator.
    let parts = text.split_once('=').filter(|(_, constraint)| !constraint.starts_with('='));
    let (domain, constraint) =
        parts.context("expected DOMAIN=CONSTRAINT, such as example.com=node.role==manager")?;
    Ok(DomainConstraint { domain: domain.to_owned(), constraint: constraint.to_owned() })
}
