use super::*;

const SECOND: u64 = 1_000_000_000;

/// Stores a request as the managers do.
fn create(request: &Value) -> api::Service {
    let (mut spec, submitted_values) = convert(decode(request.clone()).unwrap()).unwrap();
    spec.fill_defaults();
    api::Service { spec: Some(spec), submitted_values, ..api::Service::default() }
}

fn read(stored: &api::Service, defaults: Defaults) -> Value {
    json!(service(stored, &Networks::default(), defaults).spec)
}

fn minimal() -> Value {
    json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "web"}}})
}

/// Returns the spec that `docker service create` sends with nearly every flag set.
fn full() -> Value {
    serde_json::from_str(include_str!("../spec/full.json")).unwrap()
}

/// Sets the field at `pointer`, and creates the objects that lead to it.
fn with(mut spec: Value, pointer: &str, value: Value) -> Value {
    let mut field = &mut spec;
    for key in pointer.split('/').skip(1) {
        field = match key.parse::<usize>() {
            Ok(index) => &mut field[index],
            Err(_) => &mut field[key],
        };
    }
    *field = value;
    spec
}

/// Returns the pointer and the value of each field that is not an object or a list of objects.
fn leaves(path: &str, value: &Value) -> Vec<(String, Value)> {
    let mut found = Vec::new();
    match value {
        Value::Object(fields) => {
            for (key, field) in fields {
                found.extend(leaves(&format!("{path}/{key}"), field));
            }
        }
        Value::Array(items) if items.iter().all(Value::is_object) => {
            for (index, item) in items.iter().enumerate() {
                found.extend(leaves(&format!("{path}/{index}"), item));
            }
        }
        _ => found.push((path.to_owned(), value.clone())),
    }
    found
}

fn zero_of(value: &Value) -> Value {
    match value {
        Value::Bool(_) => json!(false),
        Value::Number(number) if number.is_f64() => json!(0.0),
        Value::Number(_) => json!(0),
        Value::String(_) => json!(""),
        Value::Array(_) => json!([]),
        _ => Value::Null,
    }
}

/// Fields that Docker fills in too if they are absent or empty.
const FILLED_BY_DOCKER: [&str; 10] = [
    "/Condition",
    "/FailureAction",
    "/Isolation",
    "/Mode",
    "/Order",
    "/Protocol",
    "/PublishMode",
    "/Replicas",
    "/Runtime",
    "/Type",
];

#[test]
fn every_field_reads_back_as_absent_zero_default_and_another_value() {
    let defaults = read(&create(&minimal()), Defaults::Insert);
    let mut accepted = 0;

    for (pointer, other) in leaves("", &full()) {
        let zero = zero_of(&other);
        let is_filled =
            pointer == "/Name" || FILLED_BY_DOCKER.iter().any(|key| pointer.ends_with(key));

        let mut values = vec![other];
        values.extend(defaults.pointer(&pointer).cloned());
        if !is_filled {
            values.extend([Value::Null, zero.clone()]);
        }

        for value in values {
            let request = with(full(), &pointer, value.clone());
            if decode(request.clone()).and_then(convert).is_err() {
                continue;
            }
            accepted += 1;

            // As in Go, most fields do not distinguish zero from absence.
            let response = read(&create(&request), Defaults::Omit);
            let actual = response.pointer(&pointer).filter(|actual| !actual.is_null());
            let expected = if value.is_null() { &zero } else { &value };
            assert_eq!(actual.unwrap_or(&zero), expected, "{pointer}: {value}");
        }
    }
    assert!(accepted > 200, "{accepted}");
}

#[test]
fn optional_fields_distinguish_absence_from_zero_and_the_default() {
    let durations = |default: u64| vec![json!(0), json!(default), json!(7 * SECOND)];
    let update = |parallelism: u64| {
        json!({
            "Parallelism": parallelism, "FailureAction": "pause", "MaxFailureRatio": 0.0,
            "Order": "stop-first",
        })
    };
    let default_update = with(update(1), "/Monitor", json!(5 * SECOND));
    let updates = vec![update(0), update(1), default_update];
    let restart = json!({"Condition": "any", "MaxAttempts": 0});
    let labels = json!({"Disable": false, "User": "", "Role": "", "Type": "web_t", "Level": ""});
    let mounts = json!([
        {"Type": "bind", "Source": "/a", "Target": "/a", "BindOptions": {}, "Consistency": "cached"},
        {"Type": "volume", "Target": "/b", "VolumeOptions": {"NoCopy": true}},
        {"Type": "tmpfs", "Target": "/c", "TmpfsOptions": {}},
    ]);

    for (pointer, values) in [
        ("/TaskTemplate/ContainerSpec/StopGracePeriod", durations(10 * SECOND)),
        ("/TaskTemplate/ContainerSpec/Init", vec![json!(false), json!(true)]),
        ("/TaskTemplate/ContainerSpec/Privileges/SELinuxContext", vec![labels]),
        ("/TaskTemplate/ContainerSpec/Mounts", vec![mounts]),
        ("/TaskTemplate/RestartPolicy", vec![restart]),
        ("/TaskTemplate/RestartPolicy/Delay", durations(5 * SECOND)),
        ("/TaskTemplate/RestartPolicy/Window", durations(0)),
        ("/TaskTemplate/Resources", vec![json!({}), json!({"Limits": {}})]),
        ("/UpdateConfig", updates.clone()),
        ("/RollbackConfig", updates),
        ("/EndpointSpec", vec![json!({"Mode": "vip"}), json!({"Mode": "dnsrr"})]),
    ] {
        for mode in [json!({"Global": {}}), json!({"GlobalJob": {}})] {
            let base = with(minimal(), "/Mode", mode);
            assert_eq!(read(&create(&base), Defaults::Omit).pointer(pointer), None, "{pointer}");

            for value in &values {
                let stored = create(&with(base.clone(), pointer, value.clone()));
                assert_eq!(
                    read(&stored, Defaults::Omit).pointer(pointer),
                    Some(value),
                    "{pointer}"
                );
            }
        }
    }
}

#[test]
fn inserted_defaults_keep_the_submitted_values() {
    let label = "/TaskTemplate/ContainerSpec/Privileges/SELinuxContext/Type";
    let response = read(&create(&with(minimal(), label, json!("web_t"))), Defaults::Insert);

    assert_eq!(response.pointer(label).unwrap(), "web_t");
    assert_eq!(response["TaskTemplate"]["ContainerSpec"]["StopGracePeriod"], 10 * SECOND);
    assert_eq!(response["TaskTemplate"]["RestartPolicy"]["Delay"], 5 * SECOND);
    assert_eq!(response["UpdateConfig"]["Parallelism"], 1);
}

/// The managers replace tasks only if the effective spec changes.
#[test]
fn spelling_out_a_default_keeps_the_effective_spec() {
    let pointer = "/TaskTemplate/ContainerSpec/StopGracePeriod";
    let explicit = with(minimal(), pointer, json!(10 * SECOND));
    assert_eq!(create(&explicit).spec, create(&minimal()).spec);
}

#[test]
fn shows_later_changes_by_other_clients() {
    let mut stored = create(&minimal());
    stored.spec.as_mut().unwrap().update.as_mut().unwrap().parallelism = 3;

    let response = read(&stored, Defaults::Omit);
    assert_eq!(response["UpdateConfig"]["Parallelism"], 3);
    assert_eq!(response.get("RollbackConfig"), None);
}

#[test]
fn ignores_values_that_change_the_meaning() {
    let mut stored = create(&minimal());
    let path = "/TaskTemplate/ContainerSpec/Image";
    let forged = json!([{"path": path, "submitted": "other", "effective": "web"}]);
    stored.submitted_values = forged.to_string();

    assert_eq!(read(&stored, Defaults::Omit).pointer(path).unwrap(), "web");
}

#[test]
fn values_cannot_be_nested_in_each_other() {
    const DEPTH: usize = 120;
    let nested = (0..DEPTH).fold(Value::Null, |inner, _| json!({"": inner}));
    let mut forged = Vec::new();
    for index in 0..120 {
        let path = "/".repeat(1 + index * DEPTH);
        forged.push(json!({"path": path, "submitted": nested, "effective": null}));
    }
    let mut stored = create(&minimal());
    stored.submitted_values = json!(forged).to_string();

    assert_eq!(read(&stored, Defaults::Omit)["Name"], "web");
}

#[test]
fn submitted_values_have_no_credentials() {
    let driver = json!({"Options": {"o": "password=hunter2"}});
    let mount =
        json!({"Type": "volume", "Target": "/a", "VolumeOptions": {"DriverConfig": driver}});
    let stored = create(&with(minimal(), "/TaskTemplate/ContainerSpec/Mounts", json!([mount])));

    assert!(!stored.submitted_values.contains("hunter2"), "{}", stored.submitted_values);
}

#[test]
fn task_has_the_submitted_template() {
    let stored = create(&minimal());
    let task =
        api::Task { spec: stored.task_spec().cloned().map(Into::into), ..Default::default() };

    let spec = TaskTemplates::new(vec![stored]).submitted_spec(&task).unwrap();
    assert_eq!(spec.restart, None);
    assert_eq!(spec.container.unwrap().stop_grace_period, None);
}
