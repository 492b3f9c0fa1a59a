//! Daemon lifecycle: opens the engine and the state directory, resumes the cluster membership if
//! there is one, and serves the local API until shutdown.

use std::sync::Arc;

use anyhow::{Context, Result};
use swarm_agent::ImageService;
use swarm_agent::images::service::FetcherSource;
use swarm_budget::Budgets;
use swarm_engine::Phase;
use swarm_plugin::Plugins;
use swarm_rpc::images_server::ImagesServer;
use swarm_rpc::node_control_server::NodeControlServer;
use swarm_rpc::node_engine_server::NodeEngineServer;
use swarm_rpc::signatures_server::SignaturesServer;
use swarm_standalone::{Containers, ContainersConfig};
use swarm_trust::SignatureService;
use tokio::signal::unix::Signal;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::args::Args;
use crate::attachments::{ClusterAttachments, handle_revocations};
use crate::config::running::RunningConfig;
use crate::docker::{DockerApi, spawn_certificate_renewer};
use crate::engine_service::EngineService;
use crate::host::Host;
use crate::membership::Membership;
use crate::metrics;
use crate::node_service::NodeService;
use crate::remote_access;
use crate::server::router::Router;
use crate::server::{bind_local, serve_local, socket_path};
use crate::service_manager;
use crate::shutdown::Shutdown;
use crate::shutdown::command::record_state_dir;

/// Services on the local socket that do not require a manager.
const LOCAL_SERVICES: [&str; 4] = [
    "/swarm.v1.NodeControl/",
    "/swarm.v1.NodeEngine/",
    "/swarm.v1.Images/",
    "/swarm.v1.Signatures/",
];

/// Runs the daemon until `stop` is canceled or a fatal error occurs.
pub async fn run(
    args: Args,
    config: RunningConfig,
    hangups: Signal,
    budgets: Budgets,
    stop: CancellationToken,
) -> Result<()> {
    // A request to stop cancels the components at once only during the startup. Later, the daemon
    // needs them to notify the managers first.
    let cancel = CancellationToken::new();
    let startup_interrupt = tokio::spawn({
        let stop = stop.clone();
        let cancel = cancel.clone();
        async move {
            stop.cancelled().await;
            cancel.cancel();
        }
    });

    let host = Arc::new(Host::open(args, config, budgets, cancel.clone()).await?);

    let socket_file = socket_path(&host.args.host)?;
    let listener = bind_local(&socket_file)
        .await
        .with_context(|| format!("failed to bind {}", socket_file.display()))?;
    record_state_dir(&host.args);

    crate::features::enforce_trust_policy(&host).await;
    let repairs = spawn_network_repairs(&host);
    let log_forwarding = crate::logs::spawn(host.clone());

    // Register the plugins before any container is resumed.
    let Args { state_dir, run_dir, .. } = &host.args;
    let plugins = Plugins::open(host.engine.clone(), state_dir, run_dir, cancel.clone())
        .await
        .context("failed to load plugins")?;

    let membership = Arc::new(Membership::resume(host.clone()).await?);
    host.network.replace_boot_rules().await;
    let containers = new_containers(&host);
    let shutdown = Shutdown::new(host.engine.clone(), containers.clone(), plugins.clone());
    let routes = local_routes(&host, &membership, shutdown);
    let router = Router::new(routes, &LOCAL_SERVICES, host.manager_routes.clone())
        .with_metrics(host.rpc_metrics.clone())
        .with_audit(host.audit.clone());
    tokio::spawn(cancel.clone().run_until_cancelled_owned(host.audit.clone().run()));

    containers.resume().await;
    spawn_maintenance(&host, &containers);
    spawn_certificate_renewer(&host);
    metrics::serve(&host, &membership).await?;

    let support = crate::support::collector(&membership);
    let docker =
        DockerApi::serve(&host, router.clone(), containers.clone(), plugins, support).await?;
    crate::collector::spawn(host.clone(), docker.api.clone());
    crate::reload::spawn(&host, hangups, docker.api.clone());
    let webhooks = crate::gitops::start(&membership, router.clone());
    let remote_ports = remote_access::serve(
        &host,
        membership.clone(),
        router.clone(),
        docker.handler.clone(),
        webhooks,
    )
    .await?;

    // Serve the local socket last, so that a response implies that the Docker API sockets exist.
    // Earlier connections wait in the backlog.
    let serving = tokio::spawn(serve_local(
        listener,
        host.engine.clone(),
        router,
        host.budgets.clone(),
        cancel.clone(),
    ));

    startup_interrupt.abort();
    tracing::info!(socket = %socket_file.display(), "swarmd started");
    service_manager::notify_ready();
    tokio::spawn(service_manager::run_watchdog(host.engine.clone()));

    let address_monitor = tokio::spawn({
        let membership = membership.clone();
        async move { membership.watch_host_addresses().await }
    });

    // Run until the daemon is asked to stop or a component fails.
    let mut fatal = host.fatal_error.subscribe();
    let fatal_error = tokio::select! {
        () = stop.cancelled() => None,
        Ok(reason) = fatal.wait_for(Option::is_some) => reason.clone(),
    };

    service_manager::notify_stopping();
    if fatal_error.is_none()
        && let Some(member) = membership.try_member()
    {
        member.agent().host_shutdown().announce_daemon_stop().await;
    }
    cancel.cancel();

    // Containers keep running without the daemon, and may have a Docker API socket mounted.
    let has_containers = membership.member().await.is_some()
        || host.engine.list().iter().any(|container| container.phase == Phase::Running);

    membership.stop().await;
    address_monitor.await.context("host address monitor failed")?;
    serving.await.context("local socket server failed")?;
    remote_ports.await.context("remote access failed")?;
    docker.shut_down(has_containers).await?;
    containers.wait_for_tasks().await;
    repairs.await.context("network repair failed")?;
    log_forwarding.await.context("log forwarding failed")?;
    let _ = std::fs::remove_file(&socket_file);

    match fatal_error {
        Some(reason) => Err(anyhow::anyhow!(reason)),
        None => Ok(()),
    }
}

/// Creates the manager of the standalone containers and registers it with the host.
fn new_containers(host: &Host) -> Containers {
    let containers = Containers::new(ContainersConfig {
        engine: host.engine.clone(),
        sandboxes: host.network.sandboxes.clone(),
        cluster: Box::new(ClusterAttachments(host.attachments.clone())),
        cancel: host.cancel.clone(),
    });
    host.containers.get_or_init(|| containers).clone()
}

/// Handles revoked network attachments until the daemon stops.
fn spawn_maintenance(host: &Host, containers: &Containers) {
    let revocations = handle_revocations(host.attachments.clone(), containers.clone());
    tokio::spawn(host.cancel.clone().run_until_cancelled_owned(revocations));
}

/// Repairs the node's networks until the daemon stops. A panic is fatal for the daemon.
fn spawn_network_repairs(host: &Host) -> JoinHandle<()> {
    let repairs = tokio::spawn(host.network.sandboxes.clone().run_repairs(host.cancel.clone()));
    let fatal = host.fatal_error.clone();
    tokio::spawn(async move {
        if let Err(error) = repairs.await {
            fatal.send_replace(Some(format!("network repair failed: {error}")));
        }
    })
}

fn local_routes(host: &Host, membership: &Arc<Membership>, shutdown: Shutdown) -> Routes {
    let images = Arc::new(ImageService::new(
        host.engine.clone(),
        fetcher_source(membership),
        host.session.subscribe(),
    ));
    let signatures = SignatureService {
        engine: host.engine.clone(),
        session: host.session.subscribe(),
        manager: membership.clone(),
        images: images.clone(),
    };
    let engine = EngineService::for_users(host.docker_handler.clone(), host.session.subscribe());

    let mut routes = Routes::builder();
    routes
        .add_service(NodeControlServer::new(NodeService::new(membership.clone(), shutdown)))
        .add_service(NodeEngineServer::new(engine))
        .add_service(SignaturesServer::new(signatures))
        .add_service(ImagesServer::from_arc(images));
    routes.routes()
}

/// Returns a callback that provides the image fetcher of the current membership.
fn fetcher_source(membership: &Arc<Membership>) -> FetcherSource {
    let membership = membership.clone();
    Arc::new(move || membership.try_member().map(|member| member.fetcher()))
}
