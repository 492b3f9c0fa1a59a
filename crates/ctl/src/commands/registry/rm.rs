//! `swarmctl registry rm`.

use std::collections::BTreeMap;

use anyhow::{Error, Result};
use clap::Args;
use swarm_api::object::Stored;
use swarm_api::{
    Filters, ListSecretsRequest, ListServicesRequest, RemoveSecretRequest, RemoveServiceRequest,
    SetRegistryRequest,
};

use crate::client::{Client, call};
use crate::error::{is_not_found, join_errors};
use crate::output;
use crate::registry_auth::cluster::{OWNER_LABEL, REGISTRY_SERVICE, cluster_registry};

/// Options for `registry rm`.
#[derive(Args, Debug)]
pub struct RmFlags {}

impl RmFlags {
    /// Removes the registry. Services keep running because nodes can fetch images from each other.
    pub async fn run(self, client: &Client) -> Result<()> {
        let existing = cluster_registry(client).await?;
        remove(client).await?;
        Ok(output::line(existing.hosts.first().map_or(REGISTRY_SERVICE, String::as_str))?)
    }
}

/// Removes the registry service, secrets and cluster record, ignoring any that do not exist.
pub async fn remove(client: &Client) -> Result<()> {
    let labels = BTreeMap::from([(OWNER_LABEL.to_owned(), "true".to_owned())]);
    let filters = Some(Filters { labels, ..Filters::default() });
    let request = ListServicesRequest { filters: filters.clone(), ..Default::default() };
    let mut errors = Vec::new();
    for service in call!(client, list_services, request)?.services {
        let request = RemoveServiceRequest { service: service.id };
        collect_error(&mut errors, call!(client, remove_service, request).map(drop));
    }
    for secret in call!(client, list_secrets, ListSecretsRequest { filters })?.secrets {
        let request = RemoveSecretRequest { secret: secret.id().to_owned() };
        collect_error(&mut errors, call!(client, remove_secret, request).map(drop));
    }
    collect_error(
        &mut errors,
        call!(client, set_registry, SetRegistryRequest::default()).map(drop),
    );
    join_errors(errors)
}

/// Adds the error of `result` to `errors`, unless the object was not found.
fn collect_error(errors: &mut Vec<Error>, result: Result<()>) {
    errors.extend(result.err().filter(|error| !is_not_found(error)));
}
