//! `/services`: what the cluster is to run.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use futures::future::try_join;
use serde_json::{Value, json};
use swarm_api::volume_credentials::redact_service;
use swarm_api::{
    CreateServiceRequest, Filters, GetServiceRequest, ListNetworksRequest, ListServicesRequest,
    LogSelector, RemoveServiceRequest, Service, ServiceCounts, ServiceSpec, UpdateServiceRequest,
};
use swarm_client::ask;
use swarm_docker_json::attachment::Networks;
use swarm_docker_json::service::{service as shown, status};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::list;
use crate::logs::{self, Wanted};
use crate::query::Query;
use crate::version::Version;
use crate::{registry_auth, service_spec};

/// Services that are asked for by name. If more have changed, all are asked for: the managers look for each name in all services.
const NAMED_MAX: usize = 64;

/// The calls of this module.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/services", get(list))
        .route("/services/create", post(create))
        .route("/services/{id}", get(inspect).delete(remove))
        .route("/services/{id}/update", post(update))
        .route("/services/{id}/logs", get(read_logs))
}

/// The networks, for the addresses in them.
pub async fn networks(api: &Api) -> Result<Networks> {
    let answer = ask!(api, list_networks, ListNetworksRequest::default())?;
    Ok(Networks::new(&answer.networks))
}

async fn list(State(api): State<Api>, query: Query) -> Result<Response> {
    let filters = query.filters(&["id", "label", "mode", "name", "runtime"])?;
    let runtimes = filters.of("runtime");
    if !runtimes.is_empty() && !runtimes.iter().any(|runtime| runtime == "container") {
        return Ok(Json(json!([])).into_response());
    }
    let request = ListServicesRequest {
        filters: Some(filters.of_objects()),
        modes: filters.of("mode").to_vec(),
        without_history: true,
        only_versions: true,
    };
    let answer = ask!(api, list_services, request.clone())?;
    let texts = api.service_texts();
    let known: Vec<_> = answer.services.into_iter().map(|s| (texts.get(&s), s.id)).collect();
    let new: Vec<&String> =
        known.iter().filter(|(text, _)| text.is_none()).map(|(_, id)| id).collect();
    let made = write_texts(&api, request, &new).await?;
    // One that was removed meanwhile has no text.
    let text = |(text, id): (Option<Arc<str>>, String)| {
        Some((text.or_else(|| made.get(&id).cloned())?, id))
    };
    let shown: Vec<(Arc<str>, String)> = known.into_iter().filter_map(text).collect();
    let with_counts = query.flag("status");
    Ok(list::of(shown, move |(text, id), out| {
        let counts = answer.counts.get(&id).filter(|_| with_counts);
        append(out, &text, counts);
    }))
}

/// The texts of the services with these ids, which are among those that were asked for. They are kept.
async fn write_texts(
    api: &Api,
    asked: ListServicesRequest,
    ids: &[&String],
) -> Result<HashMap<String, Arc<str>>> {
    if ids.is_empty() {
        return Ok(HashMap::new());
    }
    let mut request = ListServicesRequest { only_versions: false, ..asked };
    if ids.len() <= NAMED_MAX {
        let ids = ids.iter().map(|id| id.to_string()).collect();
        request.filters = Some(Filters { ids, ..Filters::default() });
    }
    let mut services = ask!(api, list_services, request)?.services;
    if api.is_restricted() {
        services.iter_mut().for_each(redact_service);
    }
    // Asked for later, so that those of all services are there.
    let networks = networks(api).await?;
    let write = |mut service: Service| {
        omit_defaults(&mut service);
        let text: Arc<str> = shown(&service, &networks).to_string().into();
        api.service_texts().keep(&service, &text);
        (service.id, text)
    };
    Ok(services.into_iter().map(write).collect())
}

/// Appends the object of this text, with another field if there are `counts`.
fn append(out: &mut Vec<u8>, text: &str, counts: Option<&ServiceCounts>) {
    match (counts, text.strip_suffix('}')) {
        (Some(counts), Some(fields)) => {
            out.extend_from_slice(fields.as_bytes());
            out.extend_from_slice(b",\"ServiceStatus\":");
            list::write(out, &status(counts));
            out.push(b'}');
        }
        _ => out.extend_from_slice(text.as_bytes()),
    }
}

fn omit_defaults(service: &mut Service) {
    let specs = [&mut service.spec, &mut service.previous_spec];
    specs.into_iter().flatten().for_each(ServiceSpec::omit_defaults);
}

async fn find(api: &Api, reference: &str) -> Result<Service> {
    let request = GetServiceRequest { service: reference.to_owned() };
    let mut service = ask!(api, get_service, request)?.service.unwrap_or_default();
    if api.is_restricted() {
        redact_service(&mut service);
    }
    Ok(service)
}

async fn inspect(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Json<Value>> {
    let (mut service, networks) = try_join(find(&api, &id), networks(&api)).await?;
    if !query.flag("insertDefaults") {
        omit_defaults(&mut service);
    }
    Ok(Json(shown(&service, &networks)))
}

/// The image that a spec's tasks run.
fn image(spec: &ServiceSpec) -> &str {
    spec.container().map_or("", |container| &container.image)
}

async fn create(State(api): State<Api>, headers: HeaderMap, body: Fields) -> Result<Response> {
    let spec = service_spec::read(body)?;
    let request = CreateServiceRequest {
        registry_auth: registry_auth::of(&headers, image(&spec))?,
        spec: Some(spec),
    };
    let answer = ask!(api, create_service, request)?;
    let id = answer.service.unwrap_or_default().id;
    let body = json!({"ID": id, "Warnings": or_null(answer.warnings)});
    Ok((StatusCode::CREATED, Json(body)).into_response())
}

/// Go writes a list without elements so.
fn or_null(warnings: Vec<String>) -> Option<Vec<String>> {
    Some(warnings).filter(|warnings| !warnings.is_empty())
}

async fn update(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    body: Fields,
) -> Result<Json<Value>> {
    let version = Some(query.version("service")?);
    // The cluster keeps credentials beside the service, and not with each spec that it had.
    let from = query.text("registryAuthFrom");
    if !matches!(from, "" | "spec" | "previous-spec") {
        let text =
            format!("unsupported registryAuthFrom value '{from}': want spec or previous-spec");
        return Err(Error::invalid(text));
    }
    let rollback = match query.text("rollback") {
        "" | "none" => false,
        "previous" => true,
        other => {
            let text = format!("unrecognized rollback option '{other}': want previous or none");
            return Err(Error::invalid(text));
        }
    };
    let stored = find(&api, &id).await?;
    let mut request = UpdateServiceRequest {
        service_id: stored.id,
        version,
        rollback,
        ..UpdateServiceRequest::default()
    };
    if !rollback {
        let mut spec = service_spec::read(body)?;
        service_spec::keep_own(&mut spec, &stored.spec.unwrap_or_default());
        request.registry_auth = registry_auth::of(&headers, image(&spec))?;
        request.spec = Some(spec);
    }
    let answer = ask!(api, update_service, request)?;
    Ok(Json(json!({"Warnings": or_null(answer.warnings)})))
}

async fn remove(State(api): State<Api>, Path(service): Path<String>) -> Result<()> {
    ask!(api, remove_service, RemoveServiceRequest { service })?;
    Ok(())
}

async fn read_logs(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    let wanted = Wanted::read(&query)?;
    let service = find(&api, &id).await?;
    let has_terminal =
        service.spec.as_ref().and_then(ServiceSpec::container).is_some_and(|c| c.tty);
    let selector = LogSelector { service_ids: vec![service.id], ..LogSelector::default() };
    logs::of_tasks(&api, selector, wanted, logs::Form::new(has_terminal, version)).await
}
