//! Tests of the translation of labels.

use swarm_api::ingress::route::{SCHEMES, name_of};
use swarm_api::{Annotations, HttpMiddleware, HttpRoute, PathMatch, ServiceSpec, stack};

use super::*;

mod instance;

const USERS: &str = "ann:$apr1$63JlJ2NH$smE0mnB5h3tDri0zkpWXt1";

/// Returns an exposed service with port 8080. `labels` has one label per line, without the prefix
/// `traefik.http.`.
fn service(stack: &str, name: &str, labels: &str) -> Service {
    let defaults = "traefik.enable=true\nservices.app.loadbalancer.server.port=8080";
    let mut annotations = Annotations { name: format!("{stack}_{name}"), ..Default::default() };
    annotations.labels.insert(stack::NAMESPACE_LABEL.to_owned(), stack.to_owned());
    for (key, value) in defaults.lines().chain(labels.lines()).filter_map(|l| l.split_once('=')) {
        let key = key.trim();
        let prefix = if key.to_lowercase().starts_with("traefik.") { "" } else { "traefik.http." };
        annotations.labels.insert(format!("{prefix}{key}"), value.to_owned());
    }
    let id = annotations.name.clone();
    let spec = ServiceSpec { annotations: Some(annotations), ..Default::default() };
    Service { id, spec: Some(spec), ..Default::default() }
}

fn by_operator(service: Service) -> Service {
    Service { restrictions: Some(Default::default()), ..service }
}

fn translate_with(labels: &str, others: &[Service]) -> LabelRoutes {
    let service = service("shop", "web", labels);
    let services: Vec<&Service> = others.iter().chain([&service]).collect();
    Translator::new(&services, &HttpSettings::default()).translate(&service).unwrap()
}

fn translate_labels(labels: &str) -> LabelRoutes {
    translate_with(labels, &[])
}

/// Returns the routes in sorted order, each as its scheme, its match, and whether it is restricted
/// or disabled.
fn describe(result: &LabelRoutes) -> Vec<String> {
    let describe = |route: &HttpRoute| {
        let scheme = name_of(&SCHEMES, &route.scheme());
        let exact = if route.path_match() == PathMatch::Exact { "$" } else { "" };
        let headers: String = route.headers.iter().map(|(k, v)| format!(" {k}={v}")).collect();
        let access = match route.disabled_reason() {
            Some(_) => " disabled",
            None if route.restricts_clients() => " restricted",
            None => "",
        };
        format!("{scheme} {}{}{exact}{headers}{access}", route.host, route.path)
    };
    let mut routes: Vec<String> = result.routes.iter().map(describe).collect();
    routes.sort();
    routes
}

/// Translates a router that uses the middleware `a` and, if `labels` defines it, `b`.
fn translate_middleware(labels: &str) -> LabelRoutes {
    let names = if labels.lines().any(|l| l.trim().starts_with("b.")) { "a, b" } else { "a" };
    let labels: String = labels.lines().map(|l| format!("middlewares.{}\n", l.trim())).collect();
    translate_labels(&format!(
        "{labels}routers.r.rule=Host(`a.test`)\nrouters.r.entrypoints=web\n\
         routers.r.middlewares={names}"
    ))
}

fn middleware(labels: &str) -> HttpMiddleware {
    let result = translate_middleware(labels);
    assert!(result.warnings.is_empty(), "{:?}", result.warnings);
    result.routes[0].middleware.clone().unwrap()
}

#[test]
fn expands_rules() {
    for (rule, expected) in [
        ("Host(`A.test`)", &["http a.test/"][..]),
        ("host(`a.test`, \"b.test\")", &["http a.test/", "http b.test/"]),
        ("Host(`a.test`) || Host(`b.test`) && Path(`/x`)", &["http a.test/", "http b.test/x$"]),
        (
            " (Host(`a.test`)||Host(`b.test`)) && PathPrefix(`/x`) && PathPrefix(`/x/y`) ",
            &["http a.test/x/y", "http b.test/x/y"],
        ),
        ("Header(`X-Env`, `beta`) && PathPrefix(`/x`)", &["http /x x-env=beta"]),
        (r"HostRegexp(`^.+\.a\.test$`)", &["http *.a.test/"]),
        ("HostRegexp(`{name:.+}.a.test`) && Host(`x.a.test`)", &["http x.a.test/"]),
        (r"HostRegexp(`^(www\.)?a\.test$`)", &["http a.test/", "http www.a.test/"]),
        ("HostRegexp(`.+`)", &["http /"]),
        ("HostRegexp(`{name:[a-z0-9-]+}.a.test`)", &["http *.a.test/"]),
    ] {
        let result = translate_labels(&format!("routers.r.rule={rule}\nrouters.r.entrypoints=web"));
        assert_eq!(describe(&result), expected, "{rule}");
        assert!(result.warnings.is_empty(), "{:?}", result.warnings);
        assert_eq!(result.routes[0].port, 8080);
    }
}

#[test]
fn never_widens_a_rule() {
    let huge =
        ["(Path(`/a`) || PathPrefix(`/`))"; 40].join(" && ").replace("Path(`/a`)", "Host(`a`)");
    let deep = format!("{}Host(`a.test`){}", "(".repeat(2000), ")".repeat(2000));
    for rule in [
        "Host(`a.test`) && Method(`GET`)",
        "Host(`a.test`) && ClientIP(`10.0.0.0/8`)",
        "Host(`a.test`) && !PathPrefix(`/admin`)",
        "Host(`a.test`) && Path(`/user/{id:[0-9]+}`)",
        "Host(`a.test`) && Host(`b.test`)",
        "Host(`*.a.test`)",
        "Host(``)",
        r"HostRegexp(`^[a-z]+\.a\.test$`)",
        "HostRegexp(`{name:[a-z]+}.a.test`)",
        "Host(`a.test`) Path(`/`)",
        "Host('a.test')",
        &huge,
        &deep,
    ] {
        let result = translate_labels(&format!("routers.r.rule={rule}"));
        assert!(result.routes.is_empty(), "{rule}");
        assert!(result.warnings[0].starts_with("router r "), "{:?}", result.warnings);
    }
}

#[test]
fn restricted_requests_do_not_reach_an_open_route() {
    let open = "routers.open.rule=Host(`a.test`)\nrouters.open.entrypoints=web\n\
                middlewares.auth.ipallowlist.sourcerange=10.0.0.0/8\nrouters.r.entrypoints=web";
    let admin = "Host(`a.test`) && PathPrefix(`/admin`)";
    let blocked = ["http a.test/", "http a.test/admin disabled"];
    for (rule, labels, expected) in [
        (admin, "routers.r.middlewares=sso@file", &blocked[..]),
        (admin, "routers.r.middlewares=missing", &blocked),
        (admin, "routers.r.middleware=auth", &blocked),
        (admin, "routers.r.service=noop@internal", &blocked),
        (admin, "routers.r.service=other@swarm", &blocked),
        (admin, "routers.r.middlewares=auth\nrouters.r.service=api@internal", &blocked[..1]),
        ("Host(`a.test`) && PathRegexp(`^/admins?`)", "routers.r.middlewares=auth", &blocked),
        (
            "Host(`a.test`) && Method(`PUT`)",
            "routers.r.middlewares=auth",
            &["http a.test/ disabled"],
        ),
        ("HostRegexp(`^[a-c].test$`)", "routers.r.middlewares=auth", &["http a.test/ disabled"]),
        (
            "PathPrefix(`/admin`)",
            "routers.r.middlewares=auth",
            &["http /admin restricted", "http a.test/", "http a.test/admin restricted"],
        ),
    ] {
        let result = translate_labels(&format!("{open}\nrouters.r.rule={rule}\n{labels}"));
        assert_eq!(describe(&result), expected, "{rule} {labels}");
    }
}

#[test]
fn selects_ports_by_entry_point_and_tls() {
    for (labels, expected) in [
        ("routers.r.entryPoints=web,websecure", &["both a.test/"][..]),
        ("routers.r.tls.certResolver=le", &["redirect a.test/"]),
        ("routers.r.tls=false", &["both a.test/"]),
        (
            "routers.r.tls=true\nrouters.s.rule=Host(`a.test`)\nrouters.s.entrypoints=web\n\
             routers.s.service=noop@internal\nrouters.s.middlewares=redirect@file",
            &["redirect a.test/"],
        ),
        ("routers.r.entrypoints=internal", &[]),
        ("routers.r.tls.options=mtls@file", &["redirect a.test/ disabled"]),
        ("routers.r.tls=true\nrouters.s.rule=Host(`a.test`)", &["http a.test/", "https a.test/"]),
        ("traefik.enable=false", &[]),
        ("services.app.loadbalancer.server.scheme=https", &["both a.test/"]),
        ("services.app.loadbalancer.server.scheme=ftp", &["both a.test/ disabled"]),
    ] {
        let result =
            translate_labels(&format!("Traefik.HTTP.Routers.R.Rule=Host(`a.test`)\n{labels}"));
        assert_eq!(describe(&result), expected, "{labels}");
    }
}

#[test]
fn priority_defaults_to_the_length_of_the_rule() {
    let result = translate_labels(
        "routers.a.rule=Host(`a.test`)\nrouters.b.rule=Host(`b.test`)\nrouters.b.priority=7",
    );
    assert_eq!(result.routes.iter().map(|route| route.priority).collect::<Vec<_>>(), [14, 7]);
}

#[test]
fn translates_tls_passthrough() {
    let result = translate_labels(
        "traefik.tcp.routers.r.rule=HostSNI(`db.test`)
         traefik.tcp.routers.r.tls.passthrough=true
         traefik.tcp.routers.raw.rule=HostSNI(`*`)
         traefik.tcp.services.db.loadbalancer.server.port=5432",
    );
    assert_eq!(describe(&result), ["redirect db.test/"]);
    let route = &result.routes[0];
    assert_eq!((route.protocol(), route.port), (swarm_api::BackendProtocol::TlsPassthrough, 5432));
    assert_eq!(result.warnings.len(), 1);
}

#[test]
fn combines_middleware() {
    let allow = middleware(
        "a.ipWhiteList.sourceRange=10.0.0.0/8, 192.0.2.1\nb.ipallowlist.sourcerange=10.1.0.0/16",
    );
    assert_eq!(allow.allow, ["10.1.0.0/16"]);
    let headers = middleware(
        "a.headers.frameDeny=true
         a.headers.stsSeconds=60
         b.headers.customResponseHeaders.X-Frame-Options=SAMEORIGIN",
    );
    assert_eq!(headers.response_headers["x-frame-options"], "DENY");
    assert_eq!(headers.response_headers["strict-transport-security"], "max-age=60");
    let chain = middleware("a.chain.middlewares=c@docker\nc.compress=true\nb.ratelimit.average=5");
    assert!(chain.compress && chain.rate_limit.is_some_and(|limit| limit.burst == 1));
    let paths = middleware("a.stripprefix.prefixes=/x,/y\nb.addprefix.prefix=/z");
    assert_eq!((paths.strip_prefixes.len(), paths.add_prefix.as_str()), (2, "/z"));
}

#[test]
fn redirects_keep_the_rest_of_the_url() {
    let follow = |labels: &str, url: &str| {
        let redirect = middleware(labels).redirects.remove(0);
        let pattern = swarm_spec::route::middleware::compile_pattern(&redirect.pattern).unwrap();
        let mut location = Vec::new();
        pattern.captures(url.as_bytes())?.expand(redirect.location.as_bytes(), &mut location);
        String::from_utf8(location).ok()
    };
    let scheme = "a.redirectscheme.scheme=https";
    assert_eq!(follow(scheme, "http://a.test:80/x?y").unwrap(), "https://a.test/x?y");
    assert_eq!(follow(scheme, "http://[::1]/").unwrap(), "https://[::1]/");
    assert_eq!(follow(scheme, "https://a.test/"), None);
    let regex = "a.redirectregex.regex=/v(1|2)/\na.redirectregex.replacement=/api/$1/";
    assert_eq!(follow(regex, "http://a.test/v2/x").unwrap(), "http://a.test/api/2/x");
}

#[test]
fn unsupported_middleware_is_a_warning_unless_it_restricts_access() {
    let optional = translate_middleware("a.circuitBreaker.expression=secret");
    assert_eq!(describe(&optional), ["http a.test/"]);
    let warning = "label traefik.http.middlewares.a.circuitBreaker.expression is not supported";
    assert_eq!(optional.warnings, [warning]);
    for labels in [
        "a.digestauth.users=ann:realm:secret",
        "a.plugin.crowdsec.enabled=true",
        "a.basicauth.usersfile=/users",
        "a.basicauth.users=ann:secret",
        "a.ipallowlist.sourcerange=10.0.0.0/8\na.ipallowlist.ipstrategy.depth=1",
        "a.ipallowlist.sourcerange=10.0.0.0/8\nb.ipallowlist.sourcerange=11.0.0.0/8",
        "a.forwardauth.address=http://auth\na.forwardauth.authresponseheadersregex=^X-",
        "a.stripprefix.prefixes=/x\nb.forwardauth.address=http://auth",
        "a.headers.allowedhosts=a.test",
        "a.replacepath.path=/metrics",
        "a.chain.middlewares=a",
    ] {
        let result = translate_middleware(labels);
        assert_eq!(describe(&result), ["http a.test/ disabled"], "{labels}");
        assert!(!format!("{result:?}").contains(":secret"), "{labels}");
    }
}

#[test]
fn limits_bound_the_work() {
    let hosts: Vec<String> = (0..60).map(|index| format!("`{index}.test`")).collect();
    let rule = format!("Host({})", hosts.join(","));
    let result = translate_labels(&format!("routers.a.rule={rule}\nrouters.b.rule={rule}"));
    assert!(result.routes.is_empty() && result.warnings[0].contains("100 alternatives"));
    let labels: Vec<String> = (0..300).map(|index| format!("a.retry.option{index}=1")).collect();
    assert_eq!(describe(&translate_middleware(&labels.join("\n"))), ["http a.test/ disabled"]);
}

#[test]
fn operators_define_middleware_only_for_their_stack() {
    let define = |stack: &str, realm: &str| {
        let labels = format!(
            "middlewares.auth.basicauth.users={USERS}\nmiddlewares.auth.basicauth.realm={realm}"
        );
        service(stack, realm, &labels)
    };
    let realm = |others: &[Service]| {
        let labels = "routers.r.rule=Host(`a.test`)\nrouters.r.middlewares=auth@swarm";
        let route = translate_with(labels, others).routes.remove(0);
        route.middleware.unwrap().basic_auth.map(|auth| auth.realm)
    };
    let (admin, hostile) = (define("edge", "admin"), by_operator(define("blog", "hostile")));
    assert!(defines_middleware(&admin) && !defines_middleware(&service("a", "b", "")));
    assert_eq!(realm(&[hostile.clone(), admin.clone()]).as_deref(), Some("admin"));
    assert_eq!(realm(&[hostile]), None);
    assert_eq!(realm(&[admin.clone(), by_operator(define("shop", "own"))]).as_deref(), Some("own"));
    assert_eq!(realm(&[admin.clone(), define("other", "admin")]).as_deref(), Some("admin"));
    assert_eq!(realm(&[admin, define("other", "different")]), None);
}

#[test]
fn warns_about_routers_in_container_labels() {
    let mut container = swarm_api::ContainerSpec::default();
    container.labels.insert("traefik.http.routers.r.rule".into(), "Host(`a.test`)".into());
    let task = swarm_api::TaskSpec { container: Some(container), ..Default::default() };
    let spec = ServiceSpec { task: Some(task), ..Default::default() };
    let service = Service { spec: Some(spec), ..Default::default() };
    let result = Translator::new(&[&service], &HttpSettings::default()).translate(&service);
    assert_eq!(result.unwrap().warnings, [CONTAINER_LABELS]);
}

#[test]
fn names_the_syntax_of_version_1() {
    let warnings = translate_labels("traefik.frontend.rule=Host:a.test").warnings;
    assert!(warnings[0].contains("syntax of Traefik v1"), "{warnings:?}");
}
