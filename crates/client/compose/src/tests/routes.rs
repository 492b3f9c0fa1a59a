//! Conversion of `x-http`.

use swarm_api::{HttpRoute, ServiceSpec, UpdateOrder};

use super::*;

fn convert(keys: &str) -> Result<ServiceSpec, String> {
    let text = format!(
        "secrets: {{users: {{external: true, name: shared-users}}}}\n\
         services:\n  web: {{image: i, {keys}}}\n"
    );
    load_text(&text).map(|mut stack| stack.services.remove(0).spec).map_err(|e| e.to_string())
}

#[test]
fn all_forms_are_equivalent() {
    let expected = convert("x-http: 'a.test/api:81,basic-auth-secret=users'").unwrap().routes;
    let names: Vec<&str> = expected.iter().flat_map(HttpRoute::secret_names).collect();
    assert_eq!(names, ["shared-users"]);
    let map = "{host: A.test., path: /api/, port: 81, basic_auth: {secret: users}}";
    for keys in
        [format!("x-http: {map}"), format!("x-http: [{map}]"), format!("deploy: {{x-http: {map}}}")]
    {
        assert_eq!(convert(&keys).unwrap().routes, expected, "{keys}");
    }
}

#[test]
fn errors_have_a_position() {
    for (keys, expected) in [
        ("x-http: ':80'", "the host is missing"),
        ("x-http: {host: ''}", "must not be empty"),
        ("x-http: {host: a.test, alow: 10.0.0.0/8}", "did you mean \"allow\""),
        ("deploy: {x-http: [{host: a.test, alow: x}]}", "did you mean \"allow\""),
        ("x-http: {host: a.test, allow: []}", "must not be empty"),
        ("x-http: {host: a.test, allow: }", "must not be empty"),
        ("x-http: {host: a.test, sign_in: }", "must not be empty"),
        ("x-http: {host: a.test, sign_in: {groups: []}}", "needs groups or users"),
        ("x-http: {host: a.test, sign_in: {groups: ['']}}", "invalid user or group"),
        ("x-http: {host: a.test, scheme: both, sign_in: true}", "needs HTTPS"),
        ("x-http: {host: a.test, basic_auth: }", "must not be empty"),
        ("x-http: {host: a.test, basic_auth: {secret: other}}", "undefined secret"),
        ("x-http: [a.test, 'a.test:81']", "the same requests"),
        ("x-http: a.test, network_mode: host", "network host"),
        ("x-http: a.test, deploy: {mode: global-job}", "a job"),
    ] {
        let error = convert(keys).unwrap_err();
        assert!(error.contains(expected) && error.contains(":3:"), "{keys}: {error}");
    }
}

#[test]
fn order_defaults_to_start_first_if_tasks_can_overlap() {
    for (keys, expected) in [
        ("deploy: {}", UpdateOrder::StartFirst),
        ("deploy: {update_config: {delay: 1s}}", UpdateOrder::StartFirst),
        ("deploy: {update_config: {order: stop-first}}", UpdateOrder::StopFirst),
        ("volumes: ['/data:/data']", UpdateOrder::StopFirst),
    ] {
        let mut spec = convert(&format!("x-http: a.test, {keys}")).unwrap();
        spec.fill_defaults();
        assert_eq!(spec.update.unwrap().order(), expected, "{keys}");
    }
}
