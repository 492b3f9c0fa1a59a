//! `/services`: swarm services.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use futures::future::try_join;
use swarm_api::{Filters, Service, ServiceCounts, ServiceSpec, Task};
use swarm_client::call;
use swarm_docker_types::attachment::Networks;
use swarm_docker_types::service::{self as json, ServiceResponse, status};
use swarm_docker_types::spec;
use swarm_docker_types::submitted::{self, Defaults, TaskTemplates};
use swarm_docker_types::wire::Mirror;
use swarm_rpc::{
    CreateServiceRequest, GetServiceRequest, ListNetworksRequest, ListServicesRequest, LogSelector,
    RemoveServiceRequest, UpdateServiceRequest,
};
use swarm_spec::redact;

use super::distribution::keep_deployed_digest;
use super::networks::local;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::list;
use crate::logs::{self, LogQuery};
use crate::query::Query;
use crate::registry_auth;
use crate::route::Path;
use crate::version::{DOCKER_29, Version};

/// Maximum number of services to request by ID. If more have changed, all services are requested,
/// because the managers scan every service for each ID.
const MAX_ID_FILTERS: usize = 64;

/// Fetches the networks, which are needed to format addresses.
pub async fn fetch_networks(api: &Api) -> Result<Networks> {
    let response = call!(api, list_networks, ListNetworksRequest::default())?;
    Ok(Networks::new(&response.networks))
}

/// Fetches the task templates of the services that `tasks` belong to.
pub async fn fetch_templates(api: &Api, tasks: &[Task]) -> Result<TaskTemplates> {
    let ids: BTreeSet<&String> = tasks.iter().map(|task| &task.service_id).collect();
    let ids: Vec<&String> = ids.into_iter().collect();
    let request = ListServicesRequest { omit_history: true, ..ListServicesRequest::default() };
    Ok(TaskTemplates::new(fetch(api, request, &ids).await?))
}

/// `GET /services`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Response> {
    let filters = query.filters(&["id", "label", "mode", "name", "runtime"])?;
    let runtimes = filters.values("runtime");
    if !runtimes.is_empty() && !runtimes.iter().any(|runtime| runtime == "container") {
        return Ok(Json([(); 0]).into_response());
    }

    // Request only the versions first, and then the services that are not cached in that version.
    let request = ListServicesRequest {
        filters: Some(filters.to_object_filters()),
        modes: filters.values("mode").to_vec(),
        omit_history: true,
        versions_only: true,
        include_status: false,
        cursor: None,
    };
    let response = call!(api, list_services, request.clone())?;

    let cache = api.service_cache();
    let lookup = |service: Service| (cache.and_then(|cache| cache.get(&service)), service.id);
    let cached: Vec<_> = response.services.into_iter().map(lookup).collect();
    let uncached_ids: Vec<&String> =
        cached.iter().filter(|(json, _)| json.is_none()).map(|(_, id)| id).collect();
    let fetched = fetch_and_cache(&api, request, &uncached_ids).await?;

    let mut entries = Vec::new();
    for (cached_json, id) in cached {
        // Skip services that were removed between the two requests.
        if let Some(json) = cached_json.or_else(|| fetched.get(&id).cloned()) {
            entries.push((json, id));
        }
    }

    let with_counts = query.flag("status");
    Ok(list::response(entries, move |(json, id), out| {
        let counts = if with_counts { response.counts.get(&id) } else { None };
        append_service(out, &json, counts);
    }))
}

/// Fetches at least the services in `ids`, a subset of the results of `base_request`. They are
/// redacted if the caller is restricted.
async fn fetch(
    api: &Api,
    base_request: ListServicesRequest,
    ids: &[&String],
) -> Result<Vec<Service>> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }

    let mut request = ListServicesRequest { versions_only: false, ..base_request };
    if ids.len() <= MAX_ID_FILTERS {
        let ids = ids.iter().map(|id| id.to_string()).collect();
        request.filters = Some(Filters { ids, ..Filters::default() });
    }
    let mut services = call!(api, list_services, request)?.services;
    for service in &mut services {
        redact::service(service, api.visibility());
    }
    Ok(services)
}

/// Fetches, serializes and caches the services in `ids`, a subset of the results of `base_request`.
async fn fetch_and_cache(
    api: &Api,
    base_request: ListServicesRequest,
    ids: &[&String],
) -> Result<HashMap<String, Arc<str>>> {
    if ids.is_empty() {
        return Ok(HashMap::new());
    }

    let services = fetch(api, base_request, ids).await?;

    // Fetch the networks after the services, so that every referenced network is included.
    let networks = fetch_networks(api).await?;

    let mut serialized = HashMap::new();
    for service in services {
        let mut buffer = Vec::new();
        list::write_json(&mut buffer, &submitted::service(&service, &networks, Defaults::Omit));
        let json: Arc<str> = String::from_utf8_lossy(&buffer).into();

        if let Some(cache) = api.service_cache() {
            cache.insert(&service, &json);
        }
        serialized.insert(service.id, json);
    }
    Ok(serialized)
}

/// Appends a serialized service to `out`, adding `ServiceStatus` if `counts` is set.
fn append_service(out: &mut Vec<u8>, json: &str, counts: Option<&ServiceCounts>) {
    match (counts, json.strip_suffix('}')) {
        (Some(counts), Some(fields)) => {
            out.extend_from_slice(fields.as_bytes());
            out.extend_from_slice(b",\"ServiceStatus\":");
            list::write_json(out, &status(counts));
            out.push(b'}');
        }
        _ => out.extend_from_slice(json.as_bytes()),
    }
}

/// Fetches a service by name or ID, redacted if the caller is restricted.
async fn find(api: &Api, reference: &str) -> Result<Service> {
    let request = GetServiceRequest { service: reference.to_owned() };
    let mut service = call!(api, get_service, request)?.service.unwrap_or_default();
    redact::service(&mut service, api.visibility());
    Ok(service)
}

/// `GET /services/{id}`
pub async fn inspect(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Json<json::Service>> {
    let (service, networks) = try_join(find(&api, &id), fetch_networks(&api)).await?;
    let defaults = if query.flag("insertDefaults") { Defaults::Insert } else { Defaults::Omit };
    Ok(Json(submitted::service(&service, &networks, defaults)))
}

/// Returns the image in the spec's task template.
fn image(spec: &ServiceSpec) -> &str {
    spec.container().map_or("", |container| &container.image)
}

/// `POST /services/create`
pub async fn create(State(api): State<Api>, headers: HeaderMap, body: Fields) -> Result<Response> {
    let (spec, submitted_values) = submitted::convert(body.decode()?)?;
    let request = CreateServiceRequest {
        registry_auth: registry_auth::for_image(&headers, image(&spec))?,
        spec: Some(spec),
        allow_unrunnable: true,
        submitted_values,
    };

    let local_network = find_local_network(&api, request.spec.as_ref());
    let response =
        call!(api, create_service, request).map_err(|error| rejection(error, local_network))?;
    let id = response.service.unwrap_or_default().id;
    let body = ServiceResponse::new(id, response.warnings);
    Ok((StatusCode::CREATED, Json(body)).into_response())
}

/// `POST /services/{id}/update`
pub async fn update(
    State(api): State<Api>,
    Extension(api_version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    body: Fields,
) -> Result<Json<ServiceResponse>> {
    let version = Some(query.object_version("service")?);

    // Credentials are stored per service, not per spec version, so `spec` and `previous-spec` have
    // the same effect.
    let auth_source = query.get("registryAuthFrom");
    if !matches!(auth_source, "" | "spec" | "previous-spec") {
        let message = format!(
            "unsupported registryAuthFrom value '{auth_source}': expected spec or previous-spec"
        );
        return Err(Error::invalid(message));
    }

    let rollback = match query.get("rollback") {
        "" | "none" => false,
        "previous" => true,
        other => {
            let message =
                format!("unrecognized rollback option '{other}': expected previous or none");
            return Err(Error::invalid(message));
        }
    };

    let stored = find(&api, &id).await?;
    let mut request = UpdateServiceRequest {
        service_id: stored.id,
        version,
        rollback,
        allow_unrunnable: true,
        ..UpdateServiceRequest::default()
    };
    let mut image_warning = None;
    if !rollback {
        let mut spec: spec::ServiceSpec = body.decode()?;
        resolve_network_names(&api, &mut spec, stored.spec.as_ref()).await?;
        let stored = stored.spec.unwrap_or_default();
        spec.inherit_extensions(inheritable(&stored, api_version));

        let (mut spec, submitted_values) = submitted::convert(spec)?;
        let auth = registry_auth::for_image(&headers, image(&spec))?;
        image_warning = keep_deployed_digest(&api, &mut spec, &stored, auth.clone()).await?;
        request.registry_auth = auth;
        request.spec = Some(spec);
        request.submitted_values = submitted_values;
    }

    let local_network = find_local_network(&api, request.spec.as_ref());
    let mut warnings = call!(api, update_service, request)
        .map_err(|error| rejection(error, local_network))?
        .warnings;
    warnings.extend(image_warning);
    Ok(Json(ServiceResponse::new(String::new(), warnings)))
}

/// Returns a network of `spec` that exists on this node with the local scope.
fn find_local_network(api: &Api, spec: Option<&ServiceSpec>) -> Option<String> {
    // Operators cannot see the networks of a node.
    if api.is_restricted() {
        return None;
    }

    let mut targets = spec?.networks().iter().map(|attachment| attachment.target.as_str());
    let is_local = |target: &&str| {
        !swarm_api::name::is_predefined_network(target) && local::find(api, target).is_some()
    };
    targets.find(is_local).map(str::to_owned)
}

/// Gives the managers' rejection of a spec the form that it has in Docker. To the managers, a
/// `local_network` is merely unknown.
fn rejection(mut error: Error, local_network: Option<String>) -> Error {
    if error.status == StatusCode::NOT_FOUND
        && let Some(name) = local_network
    {
        let message = format!(
            "The network {name} cannot be used with services. Only networks scoped to the swarm \
             can be used, such as those created with the overlay driver."
        );
        return Error::new(StatusCode::FORBIDDEN, message);
    }

    if error.status == StatusCode::CONFLICT {
        error.message = format!("name conflicts with an existing object: {}", error.message);
    }
    error.with_rpc_code()
}

/// Returns the stored spec without the settings that a client of this version always sends back.
fn inheritable(stored: &ServiceSpec, version: Version) -> spec::ServiceSpec {
    let mut stored = spec::ServiceSpec::from_api(stored);
    if let Some(task) = stored.task_template.as_mut().filter(|_| version >= DOCKER_29) {
        task.forget_swap();
    }
    stored
}

/// Replaces network names with IDs if the stored attachments have extension fields, which are
/// inherited by ID.
async fn resolve_network_names(
    api: &Api,
    spec: &mut spec::ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<()> {
    let attachments = stored.map_or(&[][..], ServiceSpec::networks);
    if !attachments.iter().any(|config| config.has_static_address() || config.interface.is_some()) {
        return Ok(());
    }

    let networks = call!(api, list_networks, ListNetworksRequest::default())?.networks;
    for config in spec.attachments_mut() {
        if let Some(network) = networks.iter().find(|network| network.spec_name() == config.target)
        {
            config.target.clone_from(&network.id);
        }
    }
    Ok(())
}

/// `DELETE /services/{id}`
pub async fn remove(State(api): State<Api>, Path(service): Path<String>) -> Result<()> {
    call!(api, remove_service, RemoveServiceRequest { service })?;
    Ok(())
}

/// `GET /services/{id}/logs`
pub async fn read_logs(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    let params = LogQuery::parse(&query)?;
    let service = find(&api, &id).await?;
    let has_tty = service.spec.as_ref().and_then(ServiceSpec::container).is_some_and(|c| c.tty);
    let selector = LogSelector { service_ids: vec![service.id], ..LogSelector::default() };
    logs::task_logs(&api, selector, params, logs::LogFormat::new(has_tty, version)).await
}
