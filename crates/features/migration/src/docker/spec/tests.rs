use super::*;

fn database() -> MigratedService {
    let spec = json!({
        "Name": "shop_db",
        "Labels": { "traefik.enable": "true" },
        "FutureField": 7,
        "Mode": { "Replicated": { "Replicas": 5 } },
        "UpdateConfig": { "FailureAction": "rollback" },
        "EndpointSpec": { "Mode": "vip", "Ports": [{ "TargetPort": 5432 }] },
        "TaskTemplate": {
            "ContainerSpec": { "Image": "db:1", "Env": ["PASSWORD=x"], "Mounts": [{ "Source": "v" }] },
            "Networks": [{ "Target": "n1", "Aliases": ["db"] }],
            "Placement": { "Constraints": ["node.labels.ssd==true"] },
        },
    });
    MigratedService {
        name: "shop_db".into(),
        docker_spec: spec.to_string(),
        docker_spec_digest: digest(&spec),
        is_writer: true,
        ..MigratedService::default()
    }
}

fn on_docker(spec: &Value, previous: Option<&Value>) -> SourceService {
    SourceService {
        spec: spec.clone(),
        previous_spec: previous.cloned(),
        ..SourceService::default()
    }
}

fn reshaped(service: &MigratedService, form: Form, replaced: &Value) -> Value {
    in_form(service, &Marker::new(form, "m1", Some(replaced)), &[]).unwrap()
}

#[test]
fn recognizes_its_update_after_a_crash() {
    let service = database();
    let before = original(&service).unwrap();
    let stopped = reshaped(&service, Form::Stopped, &before);

    assert_eq!(compare(&service, Some(&on_docker(&before, None)), "m1"), Comparison::Expected);
    assert_eq!(
        compare(&service, Some(&on_docker(&stopped, Some(&before))), "m2"),
        Comparison::Updated(digest(&stopped))
    );
}

#[test]
fn detects_updates_rollbacks_and_removals_by_others() {
    let mut service = database();
    let before = original(&service).unwrap();
    let starting = reshaped(&service, Form::Starting, &before);
    let stopped = reshaped(&service, Form::Stopped, &starting);
    let mut edited = stopped.clone();
    edited["TaskTemplate"]["Placement"].take();

    // Before the digest of the migration's update is stored.
    service.docker_spec_digest = digest(&starting);
    let current = on_docker(&edited, Some(&stopped));
    assert_eq!(compare(&service, Some(&current), "m1"), Comparison::Changed);

    service.docker_spec_digest = digest(&stopped);
    for spec in [&edited, &starting, &before] {
        let current = on_docker(spec, Some(&stopped));
        assert_eq!(compare(&service, Some(&current), "m1"), Comparison::Changed);
    }
    assert_eq!(compare(&service, None, "m1"), Comparison::Changed);
}

#[test]
fn forced_service_accepts_only_an_update_of_the_new_move() {
    let mut service = database();
    let before = original(&service).unwrap();
    let stopped = reshaped(&service, Form::Stopped, &before);
    let current = on_docker(&stopped, Some(&before));
    force(&mut service);

    assert_eq!(compare(&service, Some(&current), "m2"), Comparison::Expected);
    assert_eq!(compare(&service, Some(&current), "m1"), Comparison::Updated(digest(&stopped)));
}

#[test]
fn placeholder_keeps_names_and_labels_but_no_data_or_ports() {
    let service = database();
    let spec = reshaped(&service, Form::Placeholder, &Value::Null);

    assert_eq!(spec["Labels"]["traefik.enable"], "true");
    assert_eq!(attachments(&spec)[0]["Aliases"][0], "db");
    assert_eq!(spec["Mode"]["Replicated"]["Replicas"], MAX_PLACEHOLDERS);
    assert_eq!(spec["EndpointSpec"], json!({ "Mode": "vip" }));
    for field in ["Env", "Mounts"] {
        assert!(spec["TaskTemplate"]["ContainerSpec"][field].is_null(), "{field}");
    }
}

#[test]
fn release_restores_the_saved_spec() {
    let service = database();
    let starting = reshaped(&service, Form::Starting, &Value::Null);

    assert_eq!(starting["UpdateConfig"]["Order"], "stop-first");

    let mut expected = original(&service).unwrap();
    expected["TaskTemplate"]["ForceUpdate"] = 1.into();
    assert_eq!(released(&service, &starting).unwrap(), expected);
}

#[test]
fn pin_replaces_the_earlier_one() {
    let mut service = database();
    pin(&mut service, "a").unwrap();
    pin(&mut service, "b").unwrap();

    assert_eq!(constraints(&original(&service).unwrap()), ["node.labels.ssd==true", "node.id==b"]);
}

#[test]
fn redeployment_of_a_removed_service_is_a_change() {
    let mut service = database();
    let redeployed = on_docker(&original(&service).unwrap(), None);
    expect_absent(&mut service);

    assert_eq!(compare(&service, None, "m1"), Comparison::Expected);
    assert_eq!(compare(&service, Some(&redeployed), "m1"), Comparison::Changed);
}

#[test]
fn new_fields_of_a_docker_release_are_no_change() {
    let before = original(&database()).unwrap();
    let mut after = before.clone();

    after["TaskTemplate"]["ContainerSpec"]["Privileges"] = json!({ "NoNewPrivileges": false });
    assert_eq!(digest(&after), digest(&before));

    after["Mode"]["Replicated"]["Replicas"] = 0.into();
    assert_ne!(digest(&after), digest(&before));
}

#[test]
fn resolves_recreated_secrets_by_name() {
    let secrets = json!([{ "SecretID": "old", "SecretName": "key" }]);
    let spec = json!({ "TaskTemplate": { "ContainerSpec": { "Secrets": secrets } } });
    let mut service = MigratedService { docker_spec: spec.to_string(), ..database() };

    assert!(resolve_files(&mut service, "Secret", |_| None).is_err());
    resolve_files(&mut service, "Secret", |name| (name == "key").then_some("new")).unwrap();
    let resolved = original(&service).unwrap();
    assert_eq!(resolved["TaskTemplate"]["ContainerSpec"]["Secrets"][0]["SecretID"], "new");
}
