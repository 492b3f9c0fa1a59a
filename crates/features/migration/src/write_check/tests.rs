use swarm_api::ServiceSpec;
use swarm_control::testing::volumes::with_mounts;
use swarm_control::testing::{annotations, test_context};

use super::*;
use crate::cluster;

/// Returns the contexts of a user and of the controller.
async fn contexts() -> (ControlContext, ControlContext) {
    let mut user = test_context().await;
    user.write_checks.add(MigrationRules);

    let mut controller = user.clone();
    controller.user = AUTHOR.into();
    (user, controller)
}

/// Stores the migration of a stack `shop` with the service `db`.
async fn record(context: &ControlContext, volume_side: MigrationSide, step: MigrationStep) {
    let migration = StackMigration {
        id: "m".into(),
        annotations: annotations("shop"),
        volume_side: volume_side.into(),
        step: step.into(),
        services: vec![swarm_api::MigratedService { name: "db".into(), ..Default::default() }],
        ..StackMigration::default()
    };
    context.write(|tx| Ok(tx.create(migration.clone())?)).await.unwrap();
}

async fn deploy(context: &ControlContext, spec: ServiceSpec) -> Result<(), String> {
    let write = context.write(|tx| cluster::apply(context, tx, spec.clone()));
    write.await.map_err(|error| error.to_string())
}

fn database(replicas: u64) -> ServiceSpec {
    with_mounts("db", replicas, &[])
}

#[tokio::test]
async fn stopped_writer_cannot_be_scaled_during_a_move() {
    for step in [MigrationStep::Preparing, MigrationStep::Copying, MigrationStep::Starting] {
        let (user, controller) = contexts().await;
        record(&controller, MigrationSide::Cluster, step).await;
        deploy(&controller, cluster::in_form(database(0), Form::Stopped)).await.unwrap();

        let error = deploy(&user, cluster::in_form(database(1), Form::Stopped)).await.unwrap_err();
        assert!(error.contains("is moving"), "{step:?}: {error}");
        deploy(&user, with_mounts("other", 1, &[])).await.unwrap();
    }
}

#[tokio::test]
async fn moved_service_can_be_updated() {
    let (user, controller) = contexts().await;
    record(&controller, MigrationSide::Cluster, MigrationStep::Done).await;
    deploy(&controller, database(1)).await.unwrap();

    deploy(&user, database(2)).await.unwrap();
}

#[tokio::test]
async fn returned_service_cannot_be_deployed_here() {
    let (user, controller) = contexts().await;
    record(&controller, MigrationSide::Docker, MigrationStep::Done).await;
    assert!(deploy(&user, database(1)).await.unwrap_err().contains("--abandon shop"));

    deploy(&controller, cluster::in_form(database(1), Form::Placeholder)).await.unwrap();
    assert!(deploy(&user, database(1)).await.unwrap_err().contains("--abandon shop"));
}

#[tokio::test]
async fn users_cannot_set_the_state_label() {
    let (user, _) = contexts().await;
    let error = deploy(&user, cluster::in_form(database(1), Form::Starting)).await.unwrap_err();
    assert!(error.contains(label::STATE), "{error}");
}
