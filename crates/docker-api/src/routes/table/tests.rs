//! The expected policies are listed independently of the table, so that a change to a row must be
//! made twice.

use std::collections::BTreeSet;

use super::*;
use crate::route::{Forwarding, Match, Role};

/// Matches a request line such as `GET /info`.
fn find(request: &str) -> Match {
    let (method, path) = request.split_once(' ').unwrap();
    Match::new(ROUTES, &method.parse().unwrap(), path)
}

/// Returns the method and pattern of the routes that satisfy `predicate`.
fn routes_where(predicate: impl Fn(&Route) -> bool) -> BTreeSet<String> {
    let routes = ROUTES.iter().filter(|route| predicate(route));
    routes.map(|route| format!("{} {}", route.method, route.pattern)).collect()
}

/// Expands lines of the form `METHOD PATTERN...` to one entry per pattern.
fn expand(lines: &[&str]) -> BTreeSet<String> {
    let lines = lines.iter().map(|line| line.split_once(' ').unwrap());
    lines
        .flat_map(|(method, paths)| paths.split(' ').map(move |path| format!("{method} {path}")))
        .collect()
}

#[test]
fn only_listed_routes_are_open_to_viewers() {
    let expected = expand(&[
        "OPTIONS **",
        "GET /_ping /version /info /events /system/df /plugins /plugins/**/json",
        "GET /containers/json /containers/**/json /containers/*/logs",
        "GET /containers/*/stats /images/json /images/**/json",
        "GET /networks /networks/ /networks/* /volumes /volumes/* /nodes /nodes/*",
        "GET /configs /configs/* /secrets /secrets/*",
        "GET /services /services/* /services/*/logs /tasks /tasks/* /tasks/*/logs",
    ]);
    assert_eq!(routes_where(|route| route.role == Viewer), expected);
}

#[test]
fn only_listed_routes_are_open_to_operators() {
    let managers = [
        "GET /distribution/**/json",
        "POST /auth /networks/create /services/create /secrets/create /configs/create",
        "POST /services/*/update /secrets/*/update /configs/*/update",
        "POST /networks/prune /networks/*/connect /networks/*/disconnect",
        "DELETE /networks/* /services/* /secrets/* /configs/*",
    ];
    let lifecycle =
        ["POST /containers/*/kill /containers/*/restart /containers/*/stop /containers/*/wait"];
    let contents = [
        "GET /containers/*/archive /containers/*/export /containers/*/attach/ws",
        "GET /containers/*/changes /containers/*/top",
        "HEAD /containers/*/archive",
        "PUT /containers/*/archive",
        "POST /containers/*/attach /containers/*/exec /containers/*/resize",
        "POST /containers/*/port-forward",
    ];
    let exec = ["GET /exec/*/json", "POST /exec/*/start /exec/*/resize"];
    for (scope, expected) in [
        (Managers, &managers[..]),
        (Lifecycle, &lifecycle[..]),
        (Contents, &contents[..]),
        (ExecInstance, &exec[..]),
        (Images, &["POST /build /build/sync /images/**/push"][..]),
    ] {
        assert_eq!(routes_where(|route| route.role == Operator(scope)), expand(expected));
    }
}

#[test]
fn only_listed_unsafe_method_routes_are_exempt() {
    let is_exempt = |route: &Route| matches!(route.effect, ReadOnly | TerminalResize);
    assert_eq!(
        routes_where(|route| !route.method.is_safe() && is_exempt(route)),
        expand(&["POST /auth /containers/*/wait /containers/*/resize /exec/*/resize"])
    );
    assert_eq!(
        routes_where(|route| route.method.is_safe() && !is_exempt(route)),
        expand(&[
            "GET /containers/*/archive /containers/*/export /images/get /images/**/get",
            "GET /swarm/unlockkey /containers/*/attach/ws",
        ])
    );
}

#[test]
fn only_requests_for_a_container_or_exec_instance_are_forwarded() {
    for route in ROUTES {
        let expected: Forwarding = match route.pattern {
            "/containers/*/exec" => NewExecNode,
            pattern if pattern.starts_with("/containers/*") => ContainerNode,
            pattern if pattern.starts_with("/exec/*") => ExecNode,
            _ => Local,
        };
        assert_eq!(route.forwarding, expected, "{route:?}");
    }
}

#[test]
fn object_name_never_selects_another_route() {
    let keywords = ["ws", "get", "export", "archive", "json", "create", "prune", "wait", "logs"];
    for route in ROUTES {
        for keyword in keywords {
            let has_slash = route.pattern.contains("**");
            let name = if has_slash { format!("team/{keyword}") } else { keyword.to_owned() };
            let path = route.pattern.replace("**", "*").replace('*', &name);
            let matched = Match::new(ROUTES, &route.method, &path);
            assert!(matched.route.is_some_and(|found| std::ptr::eq(found, route)), "{matched}");
            assert_eq!(matched.name, if route.pattern.contains('*') { name.as_str() } else { "" });
        }
    }
}

#[test]
fn denies_unlisted_routes() {
    for request in [
        "GET /",
        "GET //services",
        "GET /services/",
        "POST /services",
        "PATCH /_ping",
        "GET /containers/web/new-route",
        "POST /containers/web/attach/ws",
        "GET /containers/web/%6Cogs",
        "GET /images/web/%67et",
        "GET /images/web%2Fget",
        "GET /secrets/key/data",
        "GET /services/../swarm",
        "GET /v1.44/services",
    ] {
        let matched = find(request);
        assert!(matched.route.is_none(), "{request}");
        assert_eq!((matched.role(), matched.forwarding()), (Role::Admin, Local), "{request}");
    }
}

#[test]
fn name_is_decoded_once_after_matching() {
    for (request, pattern, name) in [
        ("GET /images/hub:5000/team/web:1/json", "/images/**/json", "hub:5000/team/web:1"),
        ("GET /images/web%2Fget/json", "/images/**/json", "web/get"),
        ("GET /images/web%2Fjson/get", "/images/**/get", "web/json"),
        ("GET /containers/%2Fweb/archive", "/containers/*/archive", "/web"),
        ("GET /volumes/a%2520b", "/volumes/*", "a%20b"),
    ] {
        let matched = find(request);
        assert_eq!((matched.route.unwrap().pattern, matched.name.as_str()), (pattern, name));
    }
}

#[test]
fn head_uses_policies_of_get_unless_declared() {
    assert_eq!(find("HEAD /_ping").role(), Viewer);
    assert_eq!(find("HEAD /swarm").role(), Admin);
    let effect = |request| find(request).route.unwrap().effect;
    assert_eq!(effect("HEAD /containers/web/export"), Audited("read_files", Container));
    assert_eq!(effect("HEAD /containers/web/archive"), ReadOnly);
}

#[test]
fn waiting_is_not_a_mutation() {
    assert!(!find("POST /containers/web/wait").is_mutation());
    assert!(find("DELETE /containers/wait").is_mutation());
}
