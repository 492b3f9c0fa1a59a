//! Retention settings of the cluster registry, and the images that are in use.

use swarm_api::container::mount;
use swarm_api::time::{UnixTime, to_proto};

use super::*;
use crate::content::collection::next_due;
use crate::content::{parse_name, retention_rules, uses};

const HOUR: Duration = Duration::from_secs(3600);

fn hosts() -> Vec<String> {
    vec!["localhost:5000".into(), "m1:5000".into()]
}

fn spec(name: &str, image: &str) -> Option<ServiceSpec> {
    let container = Some(ContainerSpec { image: image.into(), ..Default::default() });
    let task = Some(TaskSpec { container, ..Default::default() });
    Some(ServiceSpec { annotations: annotations(name), task, ..Default::default() })
}

fn task(id: &str, image: &str, state: TaskState) -> Task {
    let status = Some(TaskStatus { state: state.into(), ..Default::default() });
    let spec = spec("", image).and_then(|spec| spec.task).map(Into::into);
    Task { id: id.into(), spec, status, ..Default::default() }
}

#[tokio::test]
async fn services_tasks_and_revisions_use_images() {
    let context = test_context().await;
    let revision = |image| Revision { spec: spec("web", image), ..Default::default() };
    let mut service = Service {
        id: "s1".into(),
        spec: spec("web", "localhost:5000/current"),
        previous_spec: spec("web", "removed-manager:5000/previous"),
        history: vec![revision("m1:5000/history"), revision("m1:5001/other"), revision("hub")],
        ..Default::default()
    };
    let (r#type, source) = (mount::Type::Image.into(), "m1:5000/mounted".into());
    let container = service.spec.as_mut().and_then(|spec| spec.task.as_mut()?.container.as_mut());
    container.unwrap().mounts.push(Mount { r#type, source, ..Default::default() });
    let services = vec![Service { spec: spec("old", "m1:5000/stack"), ..Default::default() }];
    let manifest = StackManifest { id: "r1".into(), services, ..Default::default() };
    let write = |tx: &mut Transaction| {
        let mut cluster = tx.view().cluster().unwrap().clone();
        cluster.registry = Some(ClusterRegistry { hosts: hosts(), ..Default::default() });
        tx.update(cluster)?;
        tx.create(service.clone())?;
        tx.create(manifest.clone())?;
        tx.create(task("t1", "m1:5000/running", TaskState::Running))?;
        tx.create(task("t2", "m1:5000/exited", TaskState::Shutdown))?;
        Ok::<_, StoreError>(())
    };
    context.store.transact(UnixTime::EPOCH, write).await.unwrap();
    let uses = uses::collect(&context.store.view(), &["m1:5000/scanned".into()]);
    let mut repositories: Vec<_> =
        uses.iter().flat_map(|u| &u.image).map(|i| &i.repository).collect();
    repositories.sort();
    assert_eq!(
        repositories,
        ["current", "history", "mounted", "previous", "running", "scanned", "stack"]
    );
    assert_eq!(uses[0].users, ["service web"]);
}

#[test]
fn image_name_may_omit_registry_host() {
    let parse = |text| parse_name(text, &hosts()).map(|name| name.to_string());
    assert_eq!(parse("web").unwrap(), "web:latest");
    assert_eq!(parse("shop/web:1").unwrap(), "shop/web:1");
    assert_eq!(parse("m1:5000/shop/web:1").unwrap(), "shop/web:1");
    let error = parse("m1:5001/web").unwrap_err().to_string();
    assert!(error.contains("not in the cluster registry"), "{error}");
}

#[tokio::test]
async fn rules_are_validated_and_replaced_by_prefix() {
    let context = test_context().await;
    let set = async |prefix: &str, keep_last, pattern: &str| {
        let (prefix, keep_tags) = (prefix.into(), vec![pattern.into()]);
        let rule = Some(RetentionRule { prefix, keep_last, keep_tags, keep_within: None });
        retention_rules::set_rule(&context, SetRetentionRuleRequest { rule }).await
    };
    for (prefix, keep_last, pattern, expected) in [
        ("shop:1", 1, "v*", "invalid prefix"),
        ("other:5000/shop", 1, "v*", "invalid prefix"),
        ("", 1, "v*", "invalid prefix"),
        ("shop", 0, "v*", "at least one image"),
        ("shop", 1, "^v.*$", "invalid tag pattern"),
    ] {
        let error = set(prefix, keep_last, pattern).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    set("shop/", 1, "v*").await.unwrap();
    let stored = set("shop", 2, "v*").await.unwrap().retention.unwrap();
    assert_eq!(stored.rules.iter().map(|rule| rule.keep_last).collect::<Vec<_>>(), [2]);
    assert_eq!(next_due(&stored), Some(context.clock.now() + 24 * HOUR));
    let request = RemoveRetentionRuleRequest { prefix: "shop".into() };
    let stored = retention_rules::remove_rule(&context, request.clone()).await.unwrap().retention;
    assert_eq!(next_due(&stored.unwrap()), None);
    assert!(matches!(
        retention_rules::remove_rule(&context, request).await,
        Err(ApiError::NotFound(_))
    ));
}

#[test]
fn failed_collection_is_retried_before_next_interval() {
    let due = |interval, error: &str| {
        let finished_at = Some((UnixTime::EPOCH + HOUR).into());
        let last = RegistryCollection { finished_at, error: error.into(), ..Default::default() };
        let (interval, last_collection) = (Some(to_proto(interval)), Some(last));
        next_due(&RegistryRetention { interval, last_collection, ..Default::default() })
    };
    assert_eq!(due(HOUR, ""), Some(UnixTime::EPOCH + 2 * HOUR));
    assert_eq!(due(HOUR, "timeout"), Some(UnixTime::EPOCH + HOUR + HOUR / 6));
    assert_eq!(due(Duration::ZERO, "timeout"), None);
}
