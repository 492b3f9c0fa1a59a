use swarm_api::stack::NAMESPACE_LABEL;
use swarm_api::{
    Annotations, HttpSettings, NetworkAttachmentConfig, Service, ServiceSpec, StackPolicy,
};

use super::*;

/// Returns a service whose stack is the part of `name` before the underscore.
fn service(name: &str, routes: &[&str]) -> Service {
    let stack = name.split_once('_').map(|(stack, _)| (NAMESPACE_LABEL.into(), stack.into()));
    let annotations = Some(Annotations { name: name.into(), labels: stack.into_iter().collect() });
    let routes = routes.iter().map(|text| parse(text).unwrap()).collect();
    let mut spec = ServiceSpec { annotations, routes, ..ServiceSpec::default() };
    let network = NetworkAttachmentConfig { target: "shared".into(), ..Default::default() };
    spec.task.get_or_insert_default().networks.push(network);
    Service { id: name.into(), spec: Some(spec), ..Service::default() }
}

#[test]
fn parses_to_canonical_form() {
    for (text, expected) in [
        ("shop.example.com", "shop.example.com:80"),
        ("HTTPS://Shop.Example.COM./api/:8080", "shop.example.com/api:8080"),
        ("a.test:443", "a.test:443"),
        ("http://*.example.com:1", "http://*.example.com:1"),
        ("bücher.example/größe", "xn--bcher-kva.example/gr%C3%B6%C3%9Fe:80"),
        ("*/%61%3f/a:b:81", "*/a%3F/a:b:81"),
        ("[2001:DB8:0::1]", "[2001:db8::1]:80"),
        ("192.0.2.1/a=b", "192.0.2.1/a=b:80"),
        ("host=a.test,path=/x/,path-match=exact", "a.test/x/:80,path-match=exact"),
        ("a.test:9,header=X-V: 2,protocol=grpc", "a.test:9,header=x-v:2,protocol=h2c"),
        ("a.test,scheme=both,priority=-1", "a.test:80,priority=-1,scheme=both"),
    ] {
        let route = parse(text).unwrap();
        assert_eq!(route.to_string(), expected);
        assert_eq!(parse(expected), Ok(route));
    }
}

#[test]
fn rejects_invalid_routes() {
    for (text, expected) in [
        ("", "the host is missing"),
        (":80", "the host is missing"),
        ("port=80", "the host is missing"),
        ("8080:80", "cannot be a number"),
        ("a.test:0", "from 1 to 65535"),
        ("a.test:65536", "from 1 to 65535"),
        ("a.test:80/api", "follows the path"),
        ("https://a.test:443", "not the public port"),
        ("ftp://a.test", "expected [http://]HOST"),
        ("::1", "expected [http://]HOST"),
        ("a.*.test", "whole first label"),
        ("a..test", "1 to 63 characters"),
        ("user@a.test", "expected a DNS name"),
        ("a.test/a/%2e%2E/b", "segments"),
        ("a.test//a", "segments"),
        ("a.test/a?b", "query"),
        ("a.test/a/*", "wildcards"),
        ("a.test/%4", "hexadecimal"),
        ("a.test:80,port=81", "more than once"),
        ("a.test,header=A:1,header=a:2", "more than once"),
        ("a.test,prot=h2c", "expected host, path"),
        ("false", "expected [http://]HOST"),
        ("a.test,sticky-cookie=false", "name of the cookie"),
        ("a.test,allow=10.0.0.1,10.0.0.2", "repeat the key"),
        ("a.test,rate-limit-burst=5", "requires rate-limit"),
        ("a.test,forward-auth-header=X", "requires forward-auth"),
        ("a.test,rate-limit=5", "REQUESTS/PERIOD"),
        ("http://a.test,certificate=acme", "cannot have a certificate"),
        ("a.test,key-secret=key", "is required"),
        ("a.test,certificate=acme,certificate-secret=c", "not both"),
        ("a.test/x,protocol=tls-passthrough", "cannot match a path"),
        ("a.test,protocol=tls-passthrough,compress=true", "supports only"),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn selector_compares_only_the_given_properties() {
    let route = parse("a.test/api:8080,header=x:1").unwrap();
    let selects = |text| parse_selector(text).unwrap()(&route);
    assert!(selects("A.test/api/") && selects("a.test/api:8080,header=X:1"));
    assert!(!selects("a.test") && !selects("a.test/api:80") && !selects("http://a.test/api"));
}

#[test]
fn host_belongs_to_one_stack() {
    let existing = [
        service("a_web", &["shop.test/api", "*.apps.test", "http://plain.test", "*/x"]),
        service("solo", &["solo.test,certificate=acme"]),
    ];
    for (name, route, expected) in [
        ("a_api", "shop.test", ""),
        ("a_api", "shop.test/api,header=v:2", ""),
        ("a_api", "one.apps.test", ""),
        ("a_api", "plain.test,scheme=https", ""),
        ("a_api", "plain.test", "the same requests"),
        ("a_api", "shop.test/api:81", "the same requests"),
        ("a_api", "shop.test,protocol=tls-passthrough", "all HTTPS connections"),
        ("b_web", "shop.test/other", "belongs to stack a"),
        ("b_web", "x.y.apps.test", "belongs to stack a"),
        ("b_web", "*.y.apps.test", "belongs to stack a"),
        ("b_web", "*.test", "belongs to stack a"),
        ("b_web", "apps.test", ""),
        ("b_web", "*/y", ""),
        ("b_web", "*/x", "the same requests"),
        ("b_web", "solo.test/b", "outside stacks"),
        ("other", "solo.test/b", ""),
        ("other", "solo.test/b,certificate=cluster", "different certificates"),
    ] {
        let new = service(name, &[route]);
        let conflict = RouteIndex::new(existing.iter()).find_conflict(&new);
        let message = conflict.map(|conflict| conflict.to_string()).unwrap_or_default();
        let is_expected = message.contains(expected) && message.is_empty() == expected.is_empty();
        assert!(is_expected, "{name} {route}: {message}");
    }
}

#[test]
fn forward_auth_stays_within_the_rights_of_the_author() {
    let permissions = vec!["auth-target=sso_login".to_owned()];
    let policy = StackPolicy { permissions, ..StackPolicy::default() };
    let scoped = |service| Service { restrictions: Some(policy.clone()), ..service };
    let services = [
        service("sso_login", &["login.test/api:9091"]),
        service("bank_web", &["bank.test,request-header=Remote-User:"]),
        scoped(service("evil_login", &["removed_auth", "sso.test"])),
        scoped(service("team_check", &["check.test:81"])),
        service("db_main", &["old.test,redirect=https://new.test", "db.test:81,maintenance=true"]),
    ];
    let resolver = AuthResolver::new(services.iter());
    let (admin, operator) = (service("app_web", &[]), scoped(service("team_web", &[])));
    for (user, url, expected) in [
        (&operator, "http://check:81/v", Some(("team_check", 81))),
        (&operator, "http://login:9091/api/verify?rd=x", Some(("sso_login", 9091))),
        (&operator, "https://login.test/api/verify", Some(("sso_login", 9091))),
        // The route is open to all clients, but the request would bypass its middleware.
        (&operator, "http://bank_web/", None),
        (&operator, "https://bank.test/", None),
        (&operator, "http://db_main:5432", None),
        (&operator, "http://db_main/", None),
        (&operator, "http://db_main:81/", None),
        (&operator, "https://check.test", Some(("team_check", 81))),
        (&operator, "https://sso.test", None),
        (&admin, "https://sso.test", None),
        (&admin, "http://removed_auth:9091", None),
        (&admin, "http://team_check:81", Some(("team_check", 81))),
        (&admin, "http://db_main", Some(("db_main", 80))),
        (&admin, "http://check:81", None),
        (&admin, "https://db_main", None),
        (&admin, "http://192.0.2.1", None),
    ] {
        let target = resolver.resolve(user, url).ok();
        assert_eq!(target.map(|t| (t.service.spec_name(), t.port)), expected, "{url}");
    }
}

#[test]
fn redacted_hashes_are_restored() {
    let user = "ann:$apr1$abcdefgh$0123456789abcdefghijkl";
    let stored = service("web", &[&format!("a.test,basic-auth-user={user}")]);
    let mut read = stored.clone();
    redact_routes(&mut read);
    let mut spec = read.spec.unwrap();
    let users = &spec.routes[0].middleware.as_ref().unwrap().basic_auth.as_ref().unwrap().users;
    assert!(credentials::is_redacted(&users[0]));
    canonicalize_all(&mut spec.routes).unwrap();
    assert!(restore_redacted(&mut spec.clone(), None).is_err());
    restore_redacted(&mut spec, stored.spec.as_ref()).unwrap();
    assert_eq!(Some(spec), stored.spec);
}

#[test]
fn removed_labels_stay_redacted() {
    let key = "traefik.http.middlewares.auth.basicauth.users";
    let mut spec = service("web", &[]).spec.unwrap();
    spec.annotations.as_mut().unwrap().labels.insert(key.into(), "ann:hash".into());
    let mut read = Service { previous_spec: Some(spec), ..service("web", &["a.test"]) };
    redact_routes(&mut read);
    let labels = read.previous_spec.unwrap().annotations.unwrap().labels;
    assert_eq!(labels[key], swarm_api::REDACTED);
}

#[test]
fn validates_settings() {
    let trusted_proxies = vec!["10.1.2.3/8".into(), "::1".into()];
    let mut settings = HttpSettings { trusted_proxies, ..HttpSettings::default() };
    canonicalize_settings(&mut settings).unwrap();
    assert_eq!(settings.trusted_proxies, ["10.0.0.0/8", "::1/128"]);
    assert!(
        canonicalize_settings(&mut HttpSettings { http_port: 443, ..HttpSettings::default() })
            .is_err()
    );
}

#[test]
fn conflict_with_the_redirect_of_a_passthrough_route_names_the_remedy() {
    let plain = parse("http://a.test").unwrap();
    let passthrough = parse("a.test:443,protocol=tls-passthrough").unwrap();
    let reason = RouteIndex::incompatibility(&plain, &passthrough).unwrap();
    assert!(reason.contains("scheme=https"), "{reason}");
}

#[test]
fn validates_domain_constraints() {
    let stored_domain = |domain: &str, constraint: &str| {
        let entry =
            swarm_api::DomainConstraint { domain: domain.into(), constraint: constraint.into() };
        let mut settings =
            HttpSettings { domain_constraints: vec![entry], ..HttpSettings::default() };
        canonicalize_settings(&mut settings).ok()?;
        Some(settings.domain_constraints.remove(0).domain)
    };
    assert_eq!(stored_domain("Bank.Test.", "node.role==manager").unwrap(), "bank.test");
    assert_eq!(stored_domain("bank.test", "manager"), None);
    for domain in ["", "*", "*.bank.test", "bank.test/admin"] {
        assert_eq!(stored_domain(domain, "node.role==manager"), None, "{domain}");
    }
}

#[test]
fn sign_in_needs_a_host_and_https() {
    let rule = |text: &str| parse(text).map(|route| route.sign_in().cloned());
    assert_eq!(rule("*.a.test,sign-in=true"), Ok(Some(Default::default())));
    assert_eq!(rule("a.test,sign-in=false"), Ok(None));

    let listed = rule("a.test,sign-in-group=x,sign-in-group=y,sign-in-user=ann,sign-in=true");
    let listed = listed.unwrap().unwrap();
    assert_eq!((listed.groups.join(" "), listed.users.join(" ")), ("x y".into(), "ann".into()));

    assert_eq!(rule("*,sign-in=true"), Err(RouteError::SignInWithoutHost));
    assert_eq!(rule("http://a.test,sign-in=true"), Err(RouteError::SignInWithoutHttps));
    assert_eq!(rule("a.test,scheme=both,sign-in=true"), Err(RouteError::SignInWithoutHttps));
    assert!(rule("a.test,protocol=tls-passthrough,sign-in=true").is_err());
}

#[test]
fn change_of_a_route_keeps_sign_in_unless_it_names_it() {
    let old = parse("a.test,sign-in-group=staff").unwrap();
    for (change, expected) in [
        ("a.test,compress=true", "a.test,compress=true,sign-in-group=staff"),
        ("a.test,sign-in-group=ops", "a.test,sign-in-group=ops"),
        ("a.test,sign-in-user=ann", "a.test,sign-in-group=staff,sign-in-user=ann"),
        ("a.test,sign-in=true", "a.test,sign-in=true"),
        ("a.test,sign-in=false", "a.test"),
    ] {
        assert_eq!(amend(&old, change), parse(expected), "{change}");
    }
    assert!(amend(&old, "a.test,sign-in-group=ops,sign-in=false").is_err());
}
