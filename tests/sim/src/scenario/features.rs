//! The controllers of the features work while leaders crash or are partitioned, and while calls to
//! external systems fail. After healing, all of their work must be complete.
//!
//! A new image is published during the faults. `api` must be updated to it. `web` tests it in a
//! canary release without traffic, whose verdict causes a rollback and thereby a notification. Tasks
//! do not fail here, so a rollback has no other cause. `web` also needs a certificate, and the volume
//! of `db` is backed up every minute.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::time::to_proto;
use swarm_control::Control;
use swarm_manager::simulation::feature_routes;
use swarm_raft_store::View;
use swarm_rpc::control_client::ControlClient;
use swarm_rpc::prelude::*;
use swarm_rpc::services_server::Services as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::Request;

use super::chaos;
use super::managers::{
    WORKER_IDS, add_workers, supervise, wait_converged, wait_on_leader, worker_node,
};
use crate::agent::{Agent, AgentFaults};
use crate::cli::Options;
use crate::external::{ExternalSystems, TAG};
use crate::host::node_id;
use crate::world::World;
use crate::{membership, operator};

type SetupError = Box<dyn Error + Send + Sync>;

const ROUTE: &str = "web.test:80";
const MOUNT: &str = "src=data,target=/data,volume-label=swarm.backup.target=s3,\
                     volume-label=swarm.backup.schedule=* * * * *";
/// Interval of the image checks, and the interval and timeout of the canary step.
const INTERVAL: Duration = Duration::from_secs(5);

pub async fn run(world: Arc<World>, options: Options) -> Result<String, String> {
    membership::bootstrap(&world, 3).await?;
    add_workers(&world, WORKER_IDS.into_iter().map(worker_node)).await?;

    let mut tasks = JoinSet::new();
    tasks.spawn(supervise(Arc::clone(&world)));
    for id in WORKER_IDS {
        tasks.spawn(Agent::new(&world, id, AgentFaults::default()).run(CancellationToken::new()));
    }
    deploy(&world).await.map_err(|error| format!("failed to deploy the workload: {error}"))?;
    wait_converged(&world).await?;

    world.external.lock().loss_rate = 0.2;
    world.external.lock().build += 1;
    let end = Instant::now() + Duration::from_secs(options.storm_secs);
    while Instant::now() < end {
        sleep(world.random_millis(500..10_000)).await;
        disrupt_leader(&world).await;
    }
    world.external.lock().loss_rate = 0.0;

    let check = |view: &View| check_outcomes(view, &world.external.lock());
    let (time_to_complete, ()) = wait_on_leader(&world, check).await?;
    wait_converged(&world).await?;
    tasks.shutdown().await;
    chaos::wait_converged(&world).await?;

    let received = world.external.lock().received.len();
    Ok(format!("work completed after {time_to_complete:?}, {received} notifications received"))
}

/// Crashes or isolates the leader temporarily. The chaos faults leave a quorum too rarely for
/// controllers to be interrupted in their work.
async fn disrupt_leader(world: &Arc<World>) {
    let Some((leader, _)) = world.leader() else { return };
    if world.chance(0.5) {
        world.crash(leader);
    } else {
        let mut others = world.running_hosts();
        others.retain(|host| *host != leader);
        world.conditions().partition(&[leader], &others);
        world.trace.record(format!("leader {} isolated", node_id(leader)));
    }

    sleep(world.random_millis(500..6_000)).await;
    world.conditions().heal();
    world.start(leader).await;
}

async fn deploy(world: &World) -> Result<(), SetupError> {
    let (_, instance) = world.leader().ok_or("no leader")?;
    let features = instance.features.ok_or("the leader has no features")?;

    let mut client = ControlClient::new(feature_routes(&features));
    client.create_notification_target(notification_target()).await?;
    client.set_backup_target(backup_target()).await?;

    let control = Control::from(features.core().context.clone());
    let digest = world.external.lock().digest();
    let specs = service_specs(&digest)?;
    for spec in specs {
        let request = CreateServiceRequest { spec: Some(spec), ..Default::default() };
        control.create_service(Request::new(request)).await?;
    }
    Ok(())
}

fn notification_target() -> CreateNotificationTargetRequest {
    let endpoint = WebhookEndpoint { url: "https://chat.example/ops".into(), ..Default::default() };
    CreateNotificationTargetRequest {
        name: "ops".into(),
        endpoint: Some(endpoint),
        ..Default::default()
    }
}

fn backup_target() -> SetBackupTargetRequest {
    let target =
        BackupTarget { name: "s3".into(), url: "s3:host/bucket".into(), ..Default::default() };
    let credentials = BackupCredentials { password: "password".into(), ..Default::default() };
    SetBackupTargetRequest { target: Some(target), credentials: Some(credentials), update: false }
}

fn service_specs(digest: &str) -> Result<Vec<ServiceSpec>, SetupError> {
    let interval = Some(to_proto(INTERVAL));
    let auto_updated = |name: &str| {
        let mut spec = operator::service_spec(name, 2, 0);
        swarm_api::auto_update::set_image(&mut spec, &format!("app:{TAG}@{digest}"), Vec::new());
        spec.auto_update = Some(AutoUpdate { semver: String::new(), interval });
        spec
    };

    let mut web = auto_updated("web");
    web.routes.push(swarm_spec::route::parse(ROUTE)?);
    web.canary = Some(CanaryConfig {
        interval,
        timeout: interval,
        timeout_action: CanaryTimeoutAction::Rollback.into(),
        ..CanaryConfig::default()
    });

    let mut db = operator::service_spec("db", 1, 0);
    let container = db.task.get_or_insert_default().container.get_or_insert_default();
    container.mounts.push(swarm_spec::mount::parse_csv(MOUNT)?);

    Ok(vec![auto_updated("api"), web, db])
}

fn check_outcomes(view: &View, external: &ExternalSystems) -> Result<(), String> {
    let digest = external.digest();
    let api = view.by_name::<Service>("api").and_then(|service| service.spec.as_ref());
    if !api.is_some_and(|spec| swarm_api::auto_update::image(spec).ends_with(&digest)) {
        return Err("api was not updated to the new image".to_owned());
    }

    let rolled_back = view.by_name::<Service>("web").and_then(Service::rolled_back_image);
    if !rolled_back.is_some_and(|image| image.ends_with(&digest)) {
        return Err("the canary release of web was not rolled back".to_owned());
    }

    let mut issued = view.all::<Certificate>().filter_map(|stored| stored.current.as_ref());
    if !issued.any(|certificate| certificate.issuer() == CertificateIssuer::Cluster) {
        return Err("the route of web has no certificate from the cluster's CA".to_owned());
    }

    let backups = view.by_name::<Volume>("data").and_then(|volume| volume.backup.as_ref());
    if backups.is_none_or(|status| status.last.is_none()) {
        return Err("the volume of db has no backup".to_owned());
    }

    if !external.received.values().any(|received| received.event() == EventType::Rollback) {
        return Err("no notification reported the rollback".to_owned());
    }
    match external.queued.iter().find(|id| !external.received.contains_key(*id)) {
        Some(id) => Err(format!("notification {id} was not delivered")),
        None => Ok(()),
    }
}
