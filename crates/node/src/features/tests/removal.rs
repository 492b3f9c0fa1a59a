//! Each feature can be removed from the list without affecting the core or the other features.

use swarm_ca::Caller;
use swarm_control::testing::stacks::{container, shop_with, web};
use swarm_rpc::control_client::ControlClient;
use swarm_spec::mount;
use tonic::{Request, Status};

use super::callers::call;
use super::*;

const MISSING: &str = "build of swarmd does not include";

/// One RPC of each feature.
const RPCS: [(&str, &str); 10] = [
    ("ingress", "/swarm.v1.Ingress/ListRoutes"),
    ("backup", "/swarm.v1.Backups/ListBackups"),
    ("trust", "/swarm.v1.Trust/ListTrustKeys"),
    ("registry", "/swarm.v1.Registry/GetRegistry"),
    ("gitops", "/swarm.v1.Gitops/SyncStack"),
    ("catalog", "/swarm.v1.Catalog/ListTemplates"),
    ("notifications", "/swarm.v1.Notifications/ListNotificationTargets"),
    ("history", "/swarm.v1.History/ListEvents"),
    ("upgrade", "/swarm.v1.Upgrades/GetUpgrade"),
    ("migration", "/swarm.v1.Migrations/GetMigrationStatus"),
];

/// Deploys a stack whose service was edited with `change`.
async fn deploy(manager: &Manager, change: impl FnOnce(&mut ServiceSpec)) -> Result<(), Status> {
    let spec = Some(shop_with(|stack| change(web(stack))));
    let mut request = Request::new(ApplyStackRequest { spec, ..Default::default() });
    request.extensions_mut().insert(Caller::Local);
    ControlClient::new(manager.routes()).apply_stack(request).await.map(drop)
}

/// Asserts that a stack can be deployed, and that exactly the RPCs and settings of `removed` are
/// rejected as missing.
async fn assert_only_missing(removed: &'static str) {
    let fixture = TestManager::start_without(Some(removed)).await;
    let manager = &fixture.manager;
    let check = |feature: &str, status: Option<Status>| {
        let is_missing = status.as_ref().is_some_and(|status| status.message().contains(MISSING));
        assert_eq!(is_missing, feature == removed, "{feature}: {status:?}");
    };

    deploy(manager, |_| {}).await.unwrap();
    for (feature, path) in RPCS {
        check(feature, call(&manager.routes(), path, &Caller::Local).await);
    }

    let route = swarm_spec::route::parse("shop.test:80").unwrap();
    check("ingress", deploy(manager, |spec| spec.routes.push(route)).await.err());

    let mount =
        mount::parse_csv("src=data,target=/data,volume-label=swarm.backup.target=s3").unwrap();
    check("backup", deploy(manager, |spec| container(spec).mounts.push(mount)).await.err());

    let follow_tag = |spec: &mut ServiceSpec| {
        container(spec).image = "app:1".into();
        spec.auto_update = Some(AutoUpdate::parse("digest").unwrap());
    };
    check("registry", deploy(manager, follow_tag).await.err());

    // An unsigned image is rejected with or without the feature.
    require_signatures(manager).await;
    let unsigned = deploy(manager, |spec| container(spec).image = "unsigned:1".into()).await;
    check("trust", Some(unsigned.unwrap_err()));

    fixture.stop().await;
}

async fn require_signatures(manager: &Manager) {
    let rule = TrustRule { prefix: "*".into(), keys: vec!["release".into()], ..Default::default() };
    let store = manager.store();
    let write = store.transact(Clock::system().now(), |tx| {
        let mut cluster = tx.view().cluster().cloned().unwrap();
        cluster.trust_policy.get_or_insert_default().rules.push(rule.clone());
        tx.update(cluster)
    });
    write.await.unwrap();
}

#[tokio::test]
async fn manager_works_without_ingress() {
    assert_only_missing("ingress").await;
}

#[tokio::test]
async fn manager_works_without_backup() {
    assert_only_missing("backup").await;
}

#[tokio::test]
async fn manager_works_without_trust() {
    assert_only_missing("trust").await;
}

#[tokio::test]
async fn manager_works_without_registry() {
    assert_only_missing("registry").await;
}

#[tokio::test]
async fn manager_works_without_gitops() {
    assert_only_missing("gitops").await;
}

#[tokio::test]
async fn manager_works_without_catalog() {
    assert_only_missing("catalog").await;
}

#[tokio::test]
async fn manager_works_without_notifications() {
    assert_only_missing("notifications").await;
}

#[tokio::test]
async fn manager_works_without_history() {
    assert_only_missing("history").await;
}

#[tokio::test]
async fn manager_works_without_upgrade() {
    assert_only_missing("upgrade").await;
}
