//! `POST /containers/create`: creates a container without starting it.

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_api::object::Stored;
use swarm_api::{ClosedPorts, FirewallBlock, Protocol};
use swarm_client::call;
use swarm_docker_types::container::CreateResponse;
use swarm_engine::EngineError;
use swarm_image::{ImageError, Platform};
use swarm_rpc::GetNetworkRequest;
use swarm_standalone::ContainersError;
use swarm_standalone::host_config::{self, ContainerSettings, Endpoint, NetworkMode};

use super::{limits, mounts, safe_defaults};
use crate::api::Api;
use crate::audit::AuditHandle;
use crate::container_spec::{self, ContainerCreate};
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::query::Query;
use crate::routes::images;
use crate::version::Version;

/// The length of the IDs that `network ls` prints. A name does not match one by accident.
const SHORT_ID_LEN: usize = 12;

/// First API version that accepts several entries in `EndpointsConfig`.
const MULTIPLE_ENDPOINTS: Version = Version::new(1, 44);

/// Creates a container and returns its ID.
pub async fn create(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    audit: AuditHandle,
    query: Query,
    body: Fields,
) -> Result<(StatusCode, Json<CreateResponse>)> {
    check_endpoint_count(version, &body)?;
    let mut request = container_spec::parse(query.get("name"), body)?;

    if request.keeps_image_command
        && request.spec.cmd.is_empty()
        // A missing image is reported when the container is created.
        && let Ok(image) = api.engine().images().get(&request.spec.image).await
    {
        request.spec.cmd = image.config.cmd;
    }

    mounts::resolve(&api, version, &request.volumes_from, &mut request.spec.mounts)?;
    let runtime = api.engine().runtime_config();
    runtime
        .find_runtime(&request.spec.runtime)
        .map_err(|error| Error::invalid(error.to_string()))?;
    request.unset_modes.apply_defaults(runtime, version, &mut request.spec);

    let ContainerCreate { mut spec, mut settings, endpoints, devices, .. } = request;
    container_spec::namespaces::resolve_containers(api.engine(), &mut spec, &mut settings)?;
    safe_defaults::apply(&mut spec, &settings.network);
    if !devices.is_empty() {
        let dirs = runtime.cdi_spec_dirs.clone();
        let names = tokio::task::spawn_blocking(move || {
            container_spec::devices::resolve_names(&dirs, devices)
        });
        spec.cdi = names.await.map_err(|error| Error::invalid(error.to_string()))??;
    }
    for (reference, endpoint) in endpoints {
        let network = resolve_network(&api, reference).await?;
        settings.endpoints.push(Endpoint { network, ..endpoint });
    }

    let mut warnings = limits::validate_for_host(&api, &mut spec.resources)?;
    warnings.extend(discarded_option_warnings(&settings));
    warnings.extend(check_platform(&api, &query, &spec.image).await?);
    warnings.extend(firewall_warnings(&api, &settings).await);

    let image = spec.image.clone();
    let container = api
        .containers()
        .create(spec, settings)
        .await
        .map_err(|error| create_error(error, &image))?;

    audit.set_object(format!("container {}", container.name));
    warnings.extend(container.warnings);
    Ok((StatusCode::CREATED, Json(CreateResponse { id: container.id, warnings })))
}

/// Converts the error of a create request for the image reference `image`.
fn create_error(error: ContainersError, image: &str) -> Error {
    match error {
        ContainersError::Engine(
            EngineError::ImageNotFound(_) | EngineError::Image(ImageError::NotFound(_)),
        ) => Error::not_found(format!("No such image: {image}")),
        // Docker's message has no details for references in lowercase, and clients compare it
        // exactly.
        ContainersError::Engine(EngineError::Image(ImageError::InvalidReference { .. }))
            if !image.contains(char::is_uppercase) =>
        {
            Error::invalid("invalid reference format")
        }
        error => error.into(),
    }
}

/// Fails with 404 if the local image does not match the requested platform, so that the client
/// pulls the correct image. If no platform is requested, returns a warning for an image that this
/// host cannot run natively.
async fn check_platform(api: &Api, query: &Query, reference: &str) -> Result<Option<String>> {
    let requested = images::platform_param(query)?;
    // A missing image is reported when the container is created.
    let Ok(image) = api.engine().images().get(reference).await else { return Ok(None) };
    let Some(requested) = requested else { return Ok(foreign_platform_warning(&image.platform)) };

    let actual = &image.platform;
    if actual.is_compatible_with(&requested) {
        return Ok(None);
    }

    let actual = format!("{}/{}", actual.os, actual.architecture);
    let requested = format!("{}/{}", requested.os, requested.architecture);
    Err(Error::not_found(format!(
        "image with reference {reference} was found but its platform ({actual}) does not match the \
         specified platform ({requested})"
    )))
}

/// Returns a warning for each chain of the host's firewall that drops the traffic to the
/// container's published ports.
async fn firewall_warnings(api: &Api, settings: &ContainerSettings) -> Vec<String> {
    if settings.network == NetworkMode::Host || (settings.ports.is_empty() && !settings.publish_all)
    {
        return Vec::new();
    }

    // A failure of the data plane is reported when the container starts.
    let Ok(net) = api.containers().sandboxes().net().await else { return Vec::new() };
    let blocks = net.prepare_forwarding().await.unwrap_or_default();
    let blocks = blocks.into_iter().map(|block| FirewallBlock {
        program: block.program.to_owned(),
        chain: block.chain,
        forwarding: block.forwarding,
        ..FirewallBlock::default()
    });
    let mut warnings: Vec<String> = blocks.map(|block| block.warning()).collect();

    let ports = external_ports(settings);
    for closed in net.closed_ports().await.unwrap_or_default() {
        let closed = ClosedPorts::new(closed.program, closed.chain, [&closed.tcp, &closed.udp]);
        warnings.extend(closed.warning(&ports));
    }
    warnings
}

/// Returns the host ports that other machines are meant to reach. 0 stands for one that is assigned
/// when the container starts.
fn external_ports(settings: &ContainerSettings) -> Vec<(Protocol, u32)> {
    let mut ports = Vec::from_iter(settings.publish_all.then_some((Protocol::Tcp, 0)));
    for range in &settings.ports {
        if range.host_ip.is_some_and(|address| address.is_loopback()) {
            continue;
        }
        let protocol = match range.protocol {
            host_config::Protocol::Tcp => Protocol::Tcp,
            host_config::Protocol::Udp => Protocol::Udp,
            host_config::Protocol::Sctp => continue,
        };
        ports.push((protocol, range.fixed().map_or(0, |port| port.published.into())));
    }
    ports
}

/// Returns a warning for each requested option that has no effect.
fn discarded_option_warnings(settings: &ContainerSettings) -> Vec<String> {
    let has_host_ports = settings.network == NetworkMode::Host && !settings.ports.is_empty();
    let cpu_percent = settings.request["HostConfig"]["CpuPercent"].as_i64().unwrap_or(0);

    let warnings = [
        (has_host_ports, "Published ports are discarded when using host network mode"),
        (cpu_percent > 0, "linux does not support CPU percent. Percent discarded."),
    ];
    warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
}

fn foreign_platform_warning(platform: &Platform) -> Option<String> {
    let host = Platform::host();
    if platform.architecture.is_empty() || platform.is_compatible_with(&host) {
        return None;
    }

    Some(format!(
        "The requested image's platform ({platform}) does not match the detected host platform \
         ({host}) and no specific platform was requested"
    ))
}

/// Rejects several endpoints in API versions that allow only one.
fn check_endpoint_count(version: Version, body: &Fields) -> Result<()> {
    let endpoints =
        body.peek("NetworkingConfig").and_then(|config| config["EndpointsConfig"].as_object());
    let Some(endpoints) = endpoints else { return Ok(()) };
    if version >= MULTIPLE_ENDPOINTS || endpoints.len() <= 1 {
        return Ok(());
    }

    let names = endpoints.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    Err(Error::invalid(format!(
        "Container cannot be created with multiple network endpoints: {names}"
    )))
}

/// Resolves `reference` to the ID of a local network or the name of a swarm-scoped network. An
/// unknown reference is returned unchanged and resolved when the container starts.
pub async fn resolve_network(api: &Api, reference: String) -> Result<String> {
    if reference == swarm_sandbox::network::DEFAULT_NETWORK_NAME {
        return Ok(api.containers().default_network().await?.id);
    }
    if let Ok(network) = api.containers().network(&reference) {
        return Ok(network.id);
    }

    // These two cases need no manager, so they also work on a worker and without a quorum.
    let assigned = (api.system_info().assignments)().networks;
    if assigned.iter().any(|network| network.name() == reference) {
        return Ok(reference);
    }
    let by_prefix = api.containers().sandboxes().network(&reference).ok();
    if let Some(network) = &by_prefix
        && reference.len() >= SHORT_ID_LEN
    {
        return Ok(network.id.clone());
    }

    let request = GetNetworkRequest { network: reference.clone() };
    let existing =
        call!(api.client(), get_network, request).ok().and_then(|response| response.network);

    let is_cluster_name = existing.as_ref().is_some_and(|network| network.name() == reference);
    if !is_cluster_name && let Some(network) = by_prefix {
        return Ok(network.id);
    }

    // If the network is still unknown when the container starts, the start fails.
    Ok(existing.map_or(reference, |network| network.name().to_owned()))
}
