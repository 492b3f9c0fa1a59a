//! The parts that the removal of a stack keeps, and their deletion.

use swarm_api::time::UnixTime;
use swarm_rpc::stack_part::Fate;

use super::*;

const OWN_VOLUME: &str = "src=shop_data";

/// Returns `shop`, whose service has a mount in the syntax of `--mount`.
fn shop_with_mount(mount: &str) -> StackSpec {
    let mount = swarm_spec::mount::parse_csv(&format!("target=/data,{mount}")).unwrap();
    shop_with(|stack| container(web(stack)).mounts.push(mount))
}

/// Deploys `shop` with a mount and the variable `PASSWORD`.
async fn deploy_with_mount(context: &ControlContext, mount: &str) {
    let set = [("PASSWORD".to_owned(), "hunter2".to_owned())].into();
    let variables = Some(VariableChanges { set, remove: Vec::new() });
    let spec = Some(shop_with_mount(mount));
    handlers::apply(context, ApplyStackRequest { spec, variables, ..Default::default() })
        .await
        .unwrap();
}

/// Creates a managed volume with the label of `stack`, as the orchestrator does for a task. Its ID is
/// the first 20 characters of its name.
async fn add_volume(context: &ControlContext, name: &str, stack: &str) {
    let annotations = labeled(name, stack);
    let volume = Volume { id: format!("{name:.20}"), annotations, ..Volume::default() };
    context.store.transact(UnixTime::EPOCH, |tx| tx.create(volume.clone())).await.unwrap();
}

async fn shop_with_data() -> ControlContext {
    let context = test_context().await;
    deploy_with_mount(&context, OWN_VOLUME).await;
    add_volume(&context, "shop_data", "shop").await;
    context
}

async fn purge(context: &ControlContext) -> Result<RemoveStackResponse, String> {
    let request = RemoveStackRequest { stack: "shop".into(), purge: true };
    handlers::remove(context, request).await.map_err(|error| error.to_string())
}

async fn password(context: &ControlContext) -> Option<String> {
    let request = RevealStackVariablesRequest { stack: "shop".into(), ..Default::default() };
    let variables = handlers::variables::reveal(context, request).await.unwrap().variables;
    variables?.values.remove("PASSWORD")
}

async fn is_listed_as_removed(context: &ControlContext) -> bool {
    handlers::list(context, ListStacksRequest::default()).await.unwrap().stacks[0].is_removed
}

fn with_fate(parts: &[StackPart], fate: Fate) -> Vec<String> {
    parts.iter().filter(|part| part.fate() == fate).map(ToString::to_string).collect()
}

fn assert_nothing_is_stored(context: &ControlContext) {
    let view = context.store.view();
    assert_eq!((view.count::<Stack>(), view.count::<StackManifest>()), (0, 0));
    assert_eq!([names::<Secret>(context), names::<Config>(context)].concat(), [""; 0]);
}

#[tokio::test]
async fn later_deployment_finds_the_values_that_open_the_data() {
    let context = shop_with_data().await;
    let preview = get(&context).await.parts;

    let parts = remove(&context).await.unwrap().parts;

    assert_eq!(parts, preview);
    assert_eq!(with_fate(&parts, Fate::Removed), ["service shop_web", "network shop_net"]);
    assert_eq!(
        with_fate(&parts, Fate::Kept),
        ["volume shop_data", "secret shop_key", "config shop_conf", "variable PASSWORD", "history"]
    );
    assert!(is_listed_as_removed(&context).await);

    // Repeating the command deletes nothing more.
    assert_eq!(remove(&context).await.unwrap().changes, []);
    assert_eq!(password(&context).await.as_deref(), Some("hunter2"));

    // The web UI sends no data for the files that the user has not uploaded again.
    let mut spec = shop_with_mount(OWN_VOLUME);
    spec.secrets[0].spec.as_mut().unwrap().data.clear();
    let request =
        ApplyStackRequest { spec: Some(spec), keep_omitted_files: true, ..Default::default() };
    let result = handlers::apply(&context, request).await.unwrap().result.unwrap();
    assert_eq!((result.revision, web_files(&context)), (2, ["secret", "config"].map(String::from)));
    assert!(!is_listed_as_removed(&context).await);
}

#[tokio::test]
async fn deployment_with_another_password_keeps_the_one_of_the_data() {
    let context = shop_with_data().await;
    remove(&context).await.unwrap();

    let mut spec = shop_with_mount(OWN_VOLUME);
    spec.secrets[0].spec.as_mut().unwrap().data = "other".into();
    deploy(&context, spec).await.unwrap();

    assert_eq!(stored::<Secret>(&context, "shop_key").spec.unwrap().data, b"secret");
}

#[tokio::test]
async fn any_writable_storage_keeps_the_values() {
    for (mount, external) in [
        ("type=bind,src=/srv/db", Some("host path /srv/db")),
        ("src=shop_media,volume-driver=rclone", Some("volume shop_media")),
        ("type=bind,src=/srv/www,readonly", None),
        ("type=bind,src=/var/run/docker.sock", None),
        ("type=tmpfs", None),
    ] {
        let context = test_context().await;
        deploy_with_mount(&context, mount).await;

        let parts = remove(&context).await.unwrap().parts;

        assert_eq!(with_fate(&parts, Fate::External), Vec::from_iter(external), "{mount}");
        assert_eq!(password(&context).await.is_some(), external.is_some(), "{mount}");
        if external.is_some() {
            remove(&context).await.unwrap();
            assert!(password(&context).await.is_some(), "{mount}");
            purge(&context).await.unwrap();
        }
        assert_nothing_is_stored(&context);
    }
}

/// The `VOLUME` of an image is in no spec, and its name has no prefix.
#[tokio::test]
async fn anonymous_volume_stays_until_an_operator_purges_the_stack() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    deploy(&operator, shop("a", "b")).await.unwrap();
    let name = "a".repeat(64);
    add_volume(&root, &name, "shop").await;
    let anonymous = AnonymousVolume {
        service_name: "shop_web".into(),
        stack: "shop".into(),
        slot: 1,
        mount: Some(AnonymousMount { target: "/db".into(), ..Default::default() }),
        ..Default::default()
    };
    let mark = |volume: &mut Volume| volume.anonymous = Some(anonymous.clone());
    crate::testing::volumes::edit(&root, &name[..20], mark).await;

    let kept = with_fate(&remove(&operator).await.unwrap().parts, Fate::Kept);
    assert_eq!(kept[..2], ["volume /db of shop_web.1", "secret shop_key"]);

    purge(&operator).await.unwrap();
    assert_eq!(names::<Volume>(&root), [""; 0]);
}

#[tokio::test]
async fn volume_of_a_replica_is_listed_even_without_the_label() {
    let context = test_context().await;
    deploy_with_mount(&context, "src=shop_data{{.Task.SlotSuffix}}").await;
    add_volume(&context, "shop_data", "shop").await;
    add_volume(&context, "shop_data-2", "").await;
    let bind = |volume: &mut Volume| volume.bound_services = vec!["shop_web".into()];
    crate::testing::volumes::edit(&context, "shop_data-2", bind).await;

    let parts = remove(&context).await.unwrap().parts;

    assert_eq!(with_fate(&parts, Fate::External), ["volume shop_data-2"]);
}

#[tokio::test]
async fn removal_by_a_docker_client_keeps_the_variables() {
    let context = shop_with_data().await;

    service::remove(&context, RemoveServiceRequest { service: "shop_web".into() }).await.unwrap();
    secret::remove(
        &context,
        RemoveSecretRequest { secret: "shop_key".into(), may_remove_stack: false },
    )
    .await
    .unwrap();
    config::remove(
        &context,
        RemoveConfigRequest { config: "shop_conf".into(), may_remove_stack: false },
    )
    .await
    .unwrap();
    network::remove(&context, RemoveNetworkRequest { network: "shop_net".into() }).await.unwrap();

    assert!(password(&context).await.is_some() && is_listed_as_removed(&context).await);
}

#[tokio::test]
async fn removal_by_a_docker_client_keeps_the_secrets_under_other_names() {
    let context = shop_with_data().await;
    service::remove(&context, RemoveServiceRequest { service: "shop_web".into() }).await.unwrap();
    let secrets = || Vec::from_iter(context.store.view().all::<Secret>().cloned());
    let data = secrets()[0].spec.clone().unwrap().data;

    // The second removal finds the kept version.
    for _ in 0..2 {
        let request =
            RemoveSecretRequest { secret: secrets()[0].id.clone(), may_remove_stack: true };
        secret::remove(&context, request).await.unwrap();

        let [kept] = &secrets()[..] else { panic!("expected one secret") };
        assert_eq!((kept.name(), &kept.spec.as_ref().unwrap().data), ("shop_key.old", &data));
    }

    let by_name = RemoveSecretRequest { secret: "shop_key.old".into(), may_remove_stack: true };
    secret::remove(&context, by_name).await.unwrap();
    assert!(secrets().is_empty());
}

#[tokio::test]
async fn values_stay_while_a_task_may_have_written_to_an_anonymous_volume() {
    let context = test_context().await;
    deploy(&context, shop("a", "b")).await.unwrap();
    let data =
        TaskData { anonymous_volumes: vec![ObservedVolume::default()], ..TaskData::default() };
    let observations = TaskObservations { data: Some(data.into()), ..TaskObservations::default() };
    let status = Some(TaskStatus { observations: Some(observations), ..TaskStatus::default() });
    let service_annotations = labeled("shop_web", "shop");
    let task = Task { id: "t".into(), service_annotations, status, ..Task::default() };
    context.store.transact(UnixTime::EPOCH, |tx| tx.create(task.clone())).await.unwrap();

    remove(&context).await.unwrap();

    assert!(context.store.view().by_name::<Secret>("shop_key").is_some());
}

#[tokio::test]
async fn values_go_with_the_next_removal_once_the_data_is_gone() {
    let context = shop_with_data().await;
    remove(&context).await.unwrap();
    let request = RemoveVolumeRequest { volume: "shop_data".into(), purge: false };
    crate::volume::removal::remove_volume(&context, request).await.unwrap();
    assert!(password(&context).await.is_some());

    remove(&context).await.unwrap();

    assert_nothing_is_stored(&context);
}

#[tokio::test]
async fn purge_deletes_the_values_only_together_with_the_volumes() {
    let context = shop_with_data().await;
    add_volume(&context, "blog_data", "blog").await;
    remove(&context).await.unwrap();
    let reader = crate::testing::volumes::with_mounts("reader", 0, &["src=shop_data,readonly"]);
    create_service(&context, reader).await.unwrap();

    let error = purge(&context).await.unwrap_err();
    assert_eq!(error, "volume shop_data is in use by service reader");
    assert!(password(&context).await.is_some());

    service::remove(&context, RemoveServiceRequest { service: "reader".into() }).await.unwrap();
    assert_eq!(with_fate(&purge(&context).await.unwrap().parts, Fate::Kept), [""; 0]);
    assert_nothing_is_stored(&context);
    assert_eq!(names::<Volume>(&context), ["blog_data"]);
    assert_eq!(purge(&context).await.unwrap_err(), "stack shop not found");
}
