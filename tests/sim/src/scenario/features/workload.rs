//! The services and settings that give each controller work.
//!
//! - `api` and `web` follow an image tag, and test its new image in a canary release. The new
//!   image of `web` fails its requests. Tasks do not fail here, so a rollback has no other cause.
//! - `shop` has a public host name and is scaled by its requests.
//! - `db` has a volume that is backed up every minute.
//! - `batch` uses an image in the cluster registry, and starts with all its tasks on one node.
//! - The stack `site` follows a Git repository.
//! - The stack `preview` is a clone that expires.

use std::error::Error;
use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::stack::REGISTRY_NAME;
use swarm_api::time::to_proto;
use swarm_ca::Root;
use swarm_control::{Control, ControlContext};
use swarm_identity::root_rotation;
use swarm_manager::feature::Features;
use swarm_manager::simulation::feature_routes;
use swarm_raft_store::Transaction;
use swarm_rpc::control_client::ControlClient;
use swarm_rpc::prelude::*;
use swarm_rpc::services_server::Services as _;
use swarm_rpc::stacks_server::Stacks as _;
use tonic::Request;

use crate::external::{STORED_IMAGE, TAG};
use crate::host::node_id;
use crate::lifecycle::CLUSTER_ID;
use crate::operator;
use crate::scenario::managers::worker_node;
use crate::world::World;

pub type SetupError = Box<dyn Error + Send + Sync>;

/// Number of hosts that start as managers. The others are spares.
pub const MANAGER_COUNT: usize = 3;
pub const AUTOSCALED: &str = "shop";
pub const MAX_REPLICAS: u64 = 3;
/// Host name of [`AUTOSCALED`], which is the only one that is eligible for ACME.
pub const PUBLIC_HOST: &str = "shop.example.com";
pub const STACK: &str = "site";
pub const CLONE: &str = "preview";
pub const KEPT_SNAPSHOTS: u32 = 2;
/// The host that `batch` may use only after its tasks have been placed.
pub const LATE_BATCH_HOST: usize = 4;
const FIRST_BATCH_HOST: usize = 3;

const MOUNT: &str = "src=data,target=/data,volume-label=swarm.backup.target=s3,\
                     volume-label=swarm.backup.schedule=* * * * *";
/// Period of polls, canary steps and autoscaling.
const SHORT_PERIOD: Duration = Duration::from_secs(5);
/// Period of snapshots and garbage collections, and the outage after which a manager is replaced.
const LONG_PERIOD: Duration = Duration::from_secs(10);

/// The operations that [`start_work`] has started.
pub struct StartedWork {
    pub new_root_digest: String,
    pub removed_registry_id: String,
}

/// Returns the node of a host.
pub fn node(host: usize) -> Node {
    let mut node = worker_node(&node_id(host));
    if host < MANAGER_COUNT {
        node.set_role(NodeRole::Manager);
        node.spec.get_or_insert_default().set_desired_role(NodeRole::Manager);
    } else {
        add_label(&mut node, "swarm.spare-manager");
    }

    if host == FIRST_BATCH_HOST {
        add_label(&mut node, "batch");
    }
    node
}

fn add_label(node: &mut Node, name: &str) {
    let annotations = node.spec.get_or_insert_default().annotations.get_or_insert_default();
    annotations.labels.insert(name.to_owned(), "true".to_owned());
}

/// Creates the objects that exist before the faults start.
pub async fn deploy(world: &World) -> Result<(), SetupError> {
    let features = leader_features(world)?;
    let mut client = ControlClient::new(feature_routes(&features));
    client.create_notification_target(notification_target()).await?;
    client.set_backup_target(backup_target()).await?;
    client.create_registry(registry()).await?;

    let control = Control::from(features.core().context.clone());
    let digest = world.external.lock().digest();
    for spec in service_specs(&digest)? {
        let request = CreateServiceRequest { spec: Some(spec), ..Default::default() };
        control.create_service(Request::new(request)).await?;
    }

    let mut proxies = world.proxies.lock();
    proxies.called_services.extend(["api", "web", AUTOSCALED]);
    proxies.broken_by_update = Some("web");
    Ok(())
}

/// Starts the work that the faults are to interrupt.
pub async fn start_work(world: &World) -> Result<StartedWork, SetupError> {
    let features = leader_features(world)?;
    let mut client = ControlClient::new(feature_routes(&features));
    client.follow_stack(follow_request()).await?;
    let schedule = SetRetentionScheduleRequest { interval: Some(to_proto(LONG_PERIOD)) };
    client.set_retention_schedule(schedule).await?;
    create_clone(&Control::from(features.core().context.clone())).await?;

    // The RPCs for several of these changes would need a real server or real programs.
    let ControlContext { store, clock, .. } = &features.core().context;
    let new_root = Root::generate(CLUSTER_ID, clock.system_time())?;
    let removed_registry_id = store.view().resolve::<Service>(REGISTRY_NAME)?.id.clone();
    let commit = store.transact(clock.now(), |tx| {
        let mut cluster = cluster(tx)?;
        enable_features(&mut cluster, world.settings.snapshot_every);
        let mut policy = StackPolicy::default();
        policy.set_transition(PolicyTransition::Removal);
        cluster.stack_policies.insert("retired".to_owned(), policy);
        root_rotation::start(&mut cluster, &new_root, clock.system_time())?;
        tx.update(cluster)?;

        let mut node = tx.view().resolve::<Node>(&node_id(LATE_BATCH_HOST))?.clone();
        add_label(&mut node, "batch");
        tx.update(node)?;

        tx.remove::<Service>(Id::new(&removed_registry_id))?;
        Ok::<_, SetupError>(())
    });
    commit.await?;

    world.external.lock().build += 1;
    Ok(StartedWork { new_root_digest: new_root.digest(), removed_registry_id })
}

/// Creates [`CLONE`] from a stack without tasks.
async fn create_clone(control: &Control) -> Result<(), SetupError> {
    let source = "idle".to_owned();
    let spec = Some(operator::service_spec("idle_web", 0, 0));
    let services = vec![ServiceDeclaration { spec, ..Default::default() }];
    let spec = Some(StackSpec { name: source.clone(), services, ..Default::default() });
    control.apply_stack(Request::new(ApplyStackRequest { spec, ..Default::default() })).await?;

    let spec = CloneSpec { source, lifetime: Some(to_proto(LONG_PERIOD)), ..Default::default() };
    let clone_request = Some(CloneRequest { name: CLONE.to_owned(), spec: Some(spec) });
    let request = ApplyStackRequest { clone_request, ..Default::default() };
    control.apply_stack(Request::new(request)).await?;
    Ok(())
}

pub async fn enable_manager_replacement(world: &World) -> Result<(), SetupError> {
    let features = leader_features(world)?;
    let ControlContext { store, clock, .. } = &features.core().context;
    let commit = store.transact(clock.now(), |tx| {
        let mut cluster = cluster(tx)?;
        let spec = cluster.spec.get_or_insert_default();
        spec.target_manager_count = MANAGER_COUNT as u64;
        spec.manager_replace_after = Some(to_proto(LONG_PERIOD));
        Ok(tx.update(cluster)?)
    });
    commit.await
}

fn leader_features(world: &World) -> Result<Features, SetupError> {
    let (_, instance) = world.leader().ok_or("no leader")?;
    Ok(instance.features.ok_or("the leader has no features")?)
}

fn cluster(tx: &Transaction) -> Result<Cluster, SetupError> {
    Ok(tx.view().cluster().ok_or("no cluster")?.clone())
}

fn enable_features(cluster: &mut Cluster, snapshot_every: u64) {
    let spec = cluster.spec.get_or_insert_default();
    spec.auto_rebalance = true;
    spec.auto_snapshots =
        Some(AutoSnapshots { interval: Some(to_proto(LONG_PERIOD)), keep: KEPT_SNAPSHOTS });
    // With the default limits, the log would never be compacted during a run.
    spec.snapshot_interval = snapshot_every;
    spec.log_entries_for_slow_followers = snapshot_every / 8;

    for target in &mut cluster.backup_targets {
        target.cluster_snapshots = true;
    }

    cluster.keys.get_or_insert_default().certificates.get_or_insert_default();
    cluster.certificates.get_or_insert_default().account = Some(AcmeAccount {
        directory_url: "https://acme.example/directory".into(),
        url: "https://acme.example/account".into(),
        ..Default::default()
    });

    cluster.scanner = Some(ScannerConfig {
        grype: Some(ScannerTool::default()),
        database_url: "https://vulnerabilities.example".into(),
        ..Default::default()
    });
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
    SetBackupTargetRequest {
        target: Some(target),
        credentials: Some(credentials),
        ..Default::default()
    }
}

fn registry() -> CreateRegistryRequest {
    let options = RegistryServiceOptions {
        image: "registry:3".into(),
        replicas: 1,
        port: 5000,
        ..Default::default()
    };
    CreateRegistryRequest { options: Some(options), names: Vec::new() }
}

fn follow_request() -> FollowStackRequest {
    let spec = FollowSpec {
        url: "https://git.example/site.git".into(),
        interval: Some(to_proto(SHORT_PERIOD)),
        ..Default::default()
    };
    FollowStackRequest { stack: STACK.into(), spec: Some(spec), ..Default::default() }
}

fn service_specs(digest: &str) -> Result<Vec<ServiceSpec>, SetupError> {
    let mut shop = operator::service_spec(AUTOSCALED, 1, 0);
    shop.routes.push(swarm_spec::route::parse(&format!("{PUBLIC_HOST}:80"))?);
    shop.autoscale = Some(Autoscale {
        min: 0,
        max: MAX_REPLICAS,
        requests_per_second: 100,
        cooldown: Some(to_proto(SHORT_PERIOD)),
        idle: Some(to_proto(SHORT_PERIOD)),
        ..Default::default()
    });

    let mut db = operator::service_spec("db", 1, 0);
    let container = db.task.get_or_insert_default().container.get_or_insert_default();
    container.mounts.push(swarm_spec::mount::parse_csv(MOUNT)?);

    let mut batch = operator::service_spec("batch", 8, 0);
    swarm_api::service::auto_update::set_image(&mut batch, STORED_IMAGE, Vec::new());
    let placement = batch.task.get_or_insert_default().placement.get_or_insert_default();
    placement.constraints.push("node.labels.batch==true".to_owned());

    Ok(vec![
        released_by_canary("api", digest)?,
        released_by_canary("web", digest)?,
        shop,
        db,
        batch,
    ])
}

fn released_by_canary(name: &str, digest: &str) -> Result<ServiceSpec, SetupError> {
    let interval = Some(to_proto(SHORT_PERIOD));
    let mut spec = operator::service_spec(name, 2, 0);
    swarm_api::service::auto_update::set_image(
        &mut spec,
        &format!("app:{TAG}@{digest}"),
        Vec::new(),
    );
    spec.auto_update = Some(AutoUpdate { semver: String::new(), interval });

    spec.routes.push(swarm_spec::route::parse(&format!("{name}.test:80"))?);
    spec.canary = Some(CanaryConfig {
        steps: vec![50],
        interval,
        // Longer than a run, so that only the traffic can decide.
        timeout: Some(to_proto(Duration::from_secs(3600))),
        ..CanaryConfig::default()
    });
    Ok(spec)
}
