//! Tests of the static configuration of a Traefik service.

use swarm_api::{ContainerSpec, EndpointSpec, Mount, PortConfig, TaskSpec};

use super::*;

const FLAGS: &str = "--providers.swarm --entryPoints.plain.address=:8000 \
    --entrypoints.edge.address :8443 --entrypoints.private.address=:9000";

/// Returns a Traefik service that publishes ports 80, 443 and 9000, and defines the middleware
/// `auth`.
fn traefik(flags: &str, change: impl FnOnce(&mut ContainerSpec)) -> Service {
    let labels = format!("middlewares.auth.basicauth.users={USERS}");
    let mut service = service("edge", "traefik", &labels);
    let args = flags.split_whitespace().map(str::to_owned).collect();
    let mut container = ContainerSpec { image: "traefik:v3".into(), args, ..Default::default() };
    change(&mut container);
    let ports = [(80, 8000), (443, 8443), (9000, 9000)].map(|(published, target)| PortConfig {
        published,
        target,
        ..Default::default()
    });
    let spec = service.spec.as_mut().unwrap();
    spec.task = Some(TaskSpec { container: Some(container), ..Default::default() });
    spec.endpoint = Some(EndpointSpec { ports: ports.into(), ..Default::default() });
    service
}

fn routes(traefik: Service, labels: &str) -> Vec<String> {
    let result = translate_with(&format!("routers.r.rule=Host(`a.test`)\n{labels}"), &[traefik]);
    assert!(!result.routes.is_empty() || !result.warnings.is_empty(), "{labels}");
    describe(&result)
}

#[test]
fn entry_points_select_ports_tls_and_middleware() {
    let tls = "--entrypoints.edge.http.tls.certresolver=le";
    for (flags, labels, expected) in [
        (String::new(), "", &["http a.test/"][..]),
        (String::new(), "routers.r.entrypoints=edge\nrouters.r.tls=true", &["redirect a.test/"]),
        (String::new(), "routers.r.entrypoints=private\nrouters.r.middlewares=auth", &[]),
        (String::new(), "routers.r.entrypoints=web", &[]),
        (String::new(), "routers.r.entrypoints=edge", &[]),
        (
            String::new(),
            "routers.r.entrypoints=edge\nrouters.r.tls=yes",
            &["redirect a.test/ disabled"],
        ),
        (tls.to_owned(), "", &["both a.test/"]),
        (format!("{tls} --entrypoints.edge.asDefault"), "", &["redirect a.test/"]),
        (
            format!("{tls} --entrypoints.plain.http.redirections.entrypoint.to=edge"),
            "",
            &["redirect a.test/"],
        ),
        (
            format!("{tls} --entrypoints.edge.http.middlewares=auth@swarm"),
            "middlewares.auth.compress=true",
            &["http a.test/", "https a.test/ restricted"],
        ),
        ("--entrypoints.plain.http.middlewares=sso@file".into(), "", &["http a.test/ disabled"]),
        (
            "--entrypoints.edge.http.tls.options=mtls@file".into(),
            "routers.r.entrypoints=edge",
            &["redirect a.test/ disabled"],
        ),
    ] {
        let traefik = traefik(&format!("{FLAGS} {flags}"), |_| ());
        assert_eq!(routes(traefik, labels), expected, "{flags} {labels}");
    }
}

#[test]
fn constraints_select_services() {
    let constrained = |expression: &str| {
        traefik(FLAGS, |c| c.args.push(format!("--providers.swarm.constraints={expression}")))
    };
    let public = "Label(`traefik.constraint-label`, `public`)";
    assert_eq!(routes(constrained(public), "traefik.constraint-label=public").len(), 1);
    assert!(routes(constrained(public), "traefik.constraint-label=internal").is_empty());
    let negated = constrained(&format!("!{public}"));
    assert!(routes(negated, "traefik.constraint-label=public").is_empty());
}

#[test]
fn reads_the_environment_but_no_file() {
    let from_environment = traefik("", |container| {
        let variables =
            ["PROVIDERS_SWARM=true", "ENTRYPOINTS_X_ADDRESS=:8443", "ENTRYPOINTS_X_HTTP_TLS=true"];
        container.env = variables.map(|variable| format!("TRAEFIK_{variable}")).into();
    });
    assert_eq!(routes(from_environment, ""), ["redirect a.test/"]);
    let file = Mount { target: "/etc/traefik/traefik.yml".into(), ..Default::default() };
    let from_file = traefik(FLAGS, |container| container.mounts.push(file));
    assert_eq!(routes(from_file, "routers.r.entrypoints=web"), ["http a.test/"]);
}

#[test]
fn ingress_takes_over_only_its_ports_from_an_admin() {
    let ports = |service: Service, settings: HttpSettings| {
        let label_routes = Translator::new(&[&service], &settings).translate(&service);
        let service = Service { label_routes, ..service };
        service.ports().iter().map(|port| port.published).collect::<Vec<_>>()
    };
    let (official, default) = (traefik("", |_| ()), HttpSettings::default);
    assert_eq!(ports(official.clone(), default()), [9000]);
    assert_eq!(ports(traefik(FLAGS, |c| c.image = "custom".into()), default()), [9000]);
    let trial = HttpSettings { http_port: 9000, https_port: 9443, ..default() };
    let other = traefik("", |container| container.image = "traefik/whoami".into());
    for (service, settings) in
        [(official.clone(), trial), (by_operator(official), default()), (other, default())]
    {
        assert_eq!(ports(service, settings), [80, 443, 9000]);
    }
}

#[test]
fn labels_can_define_the_middleware_of_another_provider() {
    let labels = "routers.r.entrypoints=plain\nrouters.r.middlewares=auth@file";
    assert_eq!(routes(traefik(FLAGS, |_| ()), labels), ["http a.test/ disabled"]);
    let defined = format!("{labels}\nmiddlewares.auth@file.basicauth.users={USERS}");
    assert_eq!(routes(traefik(FLAGS, |_| ()), &defined), ["http a.test/ restricted"]);
}
