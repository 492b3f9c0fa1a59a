//! The audit rule of every Docker API route. A test compares this table with the router, so a new route needs a row.

use axum::http::Method;
use percent_encoding::percent_decode_str;

use self::Effect::{Audited, BuildkitTunnel, Delegated, ReadOnly, TerminalResize};
use self::ObjectSource::{Container, Exec, NewImage, Path, Query};
use crate::route_pattern::capture;

/// The effect of a request, which determines whether it is audited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Does not modify state or disclose files.
    ReadOnly,
    /// Resizes the terminal of a stream that has already been audited.
    TerminalResize,
    /// Recorded with this action.
    Audited(&'static str, ObjectSource),
    /// Recorded by the gRPC service that the handler calls. Recorded here only if the request is denied before it
    /// reaches the handler.
    Delegated(&'static str, ObjectSource),
    /// Opens a BuildKit connection. Its calls are audited individually, so it is recorded here only if it is denied.
    BuildkitTunnel(&'static str),
}

/// The source of the object's name. A handler can replace it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectSource {
    /// An object of this kind, named by the wildcard of the path if there is one.
    Path(&'static str),
    /// An object of this kind, named by this query parameter.
    Query(&'static str, &'static str),
    /// The container that the path refers to.
    Container,
    /// The container of the exec instance that the path refers to.
    Exec,
    /// The image specified by the repository and tag query parameters, and its source.
    NewImage,
}

/// Method, [path pattern](crate::route_pattern) and effect. The first match applies.
const RULES: &[(&str, &str, Effect)] = &[
    ("GET", "/_ping", ReadOnly),
    ("GET", "/version", ReadOnly),
    ("GET", "/info", ReadOnly),
    ("GET", "/system/df", ReadOnly),
    ("GET", "/plugins", ReadOnly),
    ("GET", "/events", ReadOnly),
    ("POST", "/auth", ReadOnly),
    ("GET", "/distribution/**", ReadOnly),
    ("POST", "/build", Audited("build_image", Query("image", "t"))),
    ("POST", "/build/prune", Audited("prune_build_cache", Path("build cache"))),
    ("POST", "/grpc", BuildkitTunnel("build_image")),
    ("POST", "/session", BuildkitTunnel("build_image")),
    ("POST", "/commit", Audited("commit", NewImage)),
    ("GET", "/containers/json", ReadOnly),
    ("POST", "/containers/create", Audited("create_container", Query("container", "name"))),
    ("POST", "/containers/prune", Audited("prune_containers", Path("container"))),
    ("DELETE", "/containers/*", Audited("remove_container", Container)),
    ("DELETE", "/containers/**", Audited("remove_link", Path("link"))),
    ("GET", "/containers/*/json", ReadOnly),
    ("GET", "/containers/*/changes", ReadOnly),
    ("GET", "/containers/*/logs", ReadOnly),
    ("GET", "/containers/*/stats", ReadOnly),
    ("GET", "/containers/*/top", ReadOnly),
    ("POST", "/containers/*/wait", ReadOnly),
    ("HEAD", "/containers/*/archive", ReadOnly),
    ("GET", "/containers/*/archive", Audited("read_files", Container)),
    ("PUT", "/containers/*/archive", Audited("write_files", Container)),
    ("GET", "/containers/*/export", Audited("read_files", Container)),
    ("POST", "/containers/*/port-forward", Audited("port_forward", Container)),
    ("POST", "/containers/*/attach", Audited("attach", Container)),
    ("POST", "/containers/*/exec", Audited("exec", Container)),
    ("POST", "/containers/*/kill", Audited("kill", Container)),
    ("POST", "/containers/*/pause", Audited("pause", Container)),
    ("POST", "/containers/*/rename", Audited("rename", Container)),
    ("POST", "/containers/*/restart", Audited("restart", Container)),
    ("POST", "/containers/*/start", Audited("start", Container)),
    ("POST", "/containers/*/stop", Audited("stop", Container)),
    ("POST", "/containers/*/unpause", Audited("unpause", Container)),
    ("POST", "/containers/*/update", Audited("update", Container)),
    ("POST", "/containers/*/resize", TerminalResize),
    ("POST", "/exec/*/start", Audited("exec_start", Exec)),
    ("POST", "/exec/*/resize", TerminalResize),
    ("GET", "/exec/*/json", ReadOnly),
    ("GET", "/images/json", ReadOnly),
    ("GET", "/images/get", Audited("save_image", Query("image", "names"))),
    ("POST", "/images/create", Audited("create_image", NewImage)),
    ("POST", "/images/load", Audited("load_image", Path("image"))),
    ("POST", "/images/prune", Audited("prune_images", Path("image"))),
    ("GET", "/images/**/json", ReadOnly),
    ("GET", "/images/**/history", ReadOnly),
    ("GET", "/images/**/get", Audited("save_image", Path("image"))),
    ("POST", "/images/**/push", Audited("push_image", Path("image"))),
    ("POST", "/images/**/tag", Audited("tag_image", NewImage)),
    ("DELETE", "/images/**", Audited("remove_image", Path("image"))),
    ("GET", "/networks", ReadOnly),
    ("GET", "/networks/*", ReadOnly),
    ("POST", "/networks/create", Audited("create_network", Path("network"))),
    ("POST", "/networks/prune", Audited("prune_networks", Path("network"))),
    ("DELETE", "/networks/*", Audited("remove_network", Path("network"))),
    ("POST", "/networks/*/connect", Audited("connect_container", Path("network"))),
    ("POST", "/networks/*/disconnect", Audited("disconnect_container", Path("network"))),
    ("GET", "/volumes", ReadOnly),
    ("GET", "/volumes/*", ReadOnly),
    ("POST", "/volumes/create", Delegated("create_volume", Path("volume"))),
    ("POST", "/volumes/prune", Delegated("remove_volume", Path("volume"))),
    ("DELETE", "/volumes/*", Delegated("remove_volume", Path("volume"))),
    ("GET", "/swarm", ReadOnly),
    ("GET", "/swarm/unlockkey", Delegated("get_unlock_key", Path("unlock key"))),
    ("POST", "/swarm/update", Delegated("update_cluster", Path("cluster"))),
    ("POST", "/swarm/init", Delegated("init", Path("node"))),
    ("POST", "/swarm/join", Delegated("join", Path("node"))),
    ("POST", "/swarm/leave", Delegated("leave", Path("node"))),
    ("POST", "/swarm/unlock", Delegated("unlock", Path("node"))),
    ("GET", "/nodes", ReadOnly),
    ("GET", "/nodes/*", ReadOnly),
    ("POST", "/nodes/*/update", Delegated("update_node", Path("node"))),
    ("DELETE", "/nodes/*", Delegated("remove_node", Path("node"))),
    ("GET", "/services", ReadOnly),
    ("GET", "/services/*", ReadOnly),
    ("POST", "/services/create", Delegated("create_service", Path("service"))),
    ("POST", "/services/*/update", Delegated("update_service", Path("service"))),
    ("DELETE", "/services/*", Delegated("remove_service", Path("service"))),
    ("GET", "/secrets", ReadOnly),
    ("GET", "/secrets/*", ReadOnly),
    ("POST", "/secrets/create", Delegated("create_secret", Path("secret"))),
    ("POST", "/secrets/*/update", Delegated("update_secret", Path("secret"))),
    ("DELETE", "/secrets/*", Delegated("remove_secret", Path("secret"))),
    ("GET", "/configs", ReadOnly),
    ("GET", "/configs/*", ReadOnly),
    ("POST", "/configs/create", Delegated("create_config", Path("config"))),
    ("POST", "/configs/*/update", Delegated("update_config", Path("config"))),
    ("DELETE", "/configs/*", Delegated("remove_config", Path("config"))),
    ("GET", "/services/*/logs", ReadOnly),
    ("GET", "/tasks", ReadOnly),
    ("GET", "/tasks/*", ReadOnly),
    ("GET", "/tasks/*/logs", ReadOnly),
];

/// Returns the effect of a request and the decoded name in its path, or `None` if no rule matches.
pub fn find(method: &Method, path: &str) -> Option<(Effect, String)> {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let lookup = |method: &str, path: &str| {
        let mut rules = RULES.iter().filter(|rule| rule.0 == method);
        rules.find_map(|(_, pattern, effect)| Some((*effect, decode(capture(pattern, path)?))))
    };
    // The router matches the raw path, but the image handlers split it after decoding.
    let find_for_method =
        |method: &str| lookup(method, path).or_else(|| lookup(method, &decode(path)));
    // The router serves HEAD with the GET handler.
    find_for_method(method.as_str())
        .or_else(|| find_for_method("GET").filter(|_| method == Method::HEAD))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use regex::Regex;

    use super::*;

    /// Returns the method and path of every route. axum lists them only in its `Debug` output.
    fn registered_routes() -> Vec<(Method, String)> {
        let router = format!("{:?}", crate::routes::all_routes());
        let paths = Regex::new(r#"(RouteId\(\d+\)): "([^"]+)""#).unwrap();
        let handlers = Regex::new(r"(\w+): (?:BoxedHandler|Route)\b").unwrap();
        let (router, _) = router.split_once("fallback_router").unwrap();
        let mut routes = Vec::new();
        for (_, [id, path]) in paths.captures_iter(router).map(|captures| captures.extract()) {
            let (_, methods) = router.split_once(&format!("{id}: MethodRouter")).unwrap();
            let (methods, _) = methods.split_once("fallback").unwrap();
            for (_, [method]) in handlers.captures_iter(methods).map(|captures| captures.extract())
            {
                routes.push((method.to_uppercase().parse().unwrap(), path.to_owned()));
            }
        }
        routes
    }

    /// Returns a request path for each operation of a route.
    fn example_paths(method: &Method, route: &str) -> Vec<String> {
        let path = Regex::new(r"\{[^}]+\}").unwrap().replace_all(route, "x").into_owned();
        // These handlers dispatch on the last segment.
        let verbs: &[&str] = match (method.as_str(), route) {
            ("GET", "/images/{*name}") => &["/json", "/history", "/get"],
            ("POST", "/images/{*name}") => &["/push", "/tag"],
            _ => &[""],
        };
        verbs.iter().map(|verb| format!("{path}{verb}")).collect()
    }

    #[test]
    fn routes_and_rules_match_one_to_one() {
        let mut used = BTreeSet::new();
        for (method, route) in registered_routes() {
            for path in example_paths(&method, &route) {
                let applies = |rule: &&(&str, &str, Effect)| {
                    rule.0 == method.as_str() && capture(rule.1, &path).is_some()
                };
                let rule = RULES.iter().find(applies);
                let rule = rule.unwrap_or_else(|| panic!("{method} {route} has no audit rule"));
                assert!(used.insert((rule.0, rule.1)), "{method} {route} shares {rule:?}");
            }
        }
        assert_eq!(used, RULES.iter().map(|rule| (rule.0, rule.1)).collect());
    }

    #[test]
    fn only_listed_unsafe_method_routes_are_exempt() {
        let exempt = RULES.iter().filter(|(method, _, effect)| {
            !["GET", "HEAD"].contains(method) && matches!(effect, ReadOnly | TerminalResize)
        });
        let exempt: Vec<&str> = exempt.map(|rule| rule.1).collect();
        assert_eq!(
            exempt,
            ["/auth", "/containers/*/wait", "/containers/*/resize", "/exec/*/resize"]
        );
    }

    #[test]
    fn percent_encoded_path_is_still_audited() {
        let save = Audited("save_image", Path("image"));
        assert_eq!(find(&Method::GET, "/images/team/web%2F%67et"), Some((save, "team/web".into())));
        let read = Audited("read_files", Container);
        assert_eq!(find(&Method::GET, "/containers/%2Fweb/archive"), Some((read, "/web".into())));
    }
}
