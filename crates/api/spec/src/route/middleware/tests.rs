//! Tests of middleware validation.

use super::*;

const USER: &str = "ann:$apr1$63JlJ2NH$smE0mnB5h3tDri0zkpWXt1";

fn invalid_field(change: impl FnOnce(&mut HttpMiddleware)) -> Option<&'static str> {
    let mut middleware = HttpMiddleware::default();
    change(&mut middleware);
    validate(&middleware).err().map(|error| error.field)
}

fn is_valid_redirect(pattern: &str, location: &str) -> bool {
    let redirect =
        HttpRedirect { pattern: pattern.into(), location: location.into(), permanent: false };
    check_redirect(&redirect).is_ok()
}

#[test]
fn names_the_invalid_field() {
    assert_eq!(invalid_field(|_| {}), None);
    assert_eq!(invalid_field(|m| m.allow = vec!["10.0.0.1".into(), "fd00::/8".into()]), None);
    assert_eq!(invalid_field(|m| m.allow = vec!["10.0.0.0/33".into()]), Some("allow"));
    assert_eq!(invalid_field(|m| m.rate_limit = Some(Default::default())), Some("rate_limit"));
    assert_eq!(invalid_field(|m| m.idle_timeout = Some(Default::default())), Some("idle_timeout"));
    assert_eq!(invalid_field(|m| m.sticky_cookie = "a;b".into()), Some("sticky_cookie"));
    for prefix in ["api", "/a/../b", "/a//b", "/a?b", "/%2e%2e", "/a b"] {
        assert_eq!(invalid_field(|m| m.add_prefix = prefix.into()), Some("add_prefix"), "{prefix}");
    }
}

#[test]
fn rejects_headers_that_affect_framing() {
    let is_valid = |name: &str, value: &str| {
        check_headers(&BTreeMap::from([(name.to_owned(), value.to_owned())])).is_ok()
    };
    assert!(is_valid("X-Forwarded-Proto", "https") && is_valid("Server", ""));
    assert!(!is_valid("Transfer-Encoding", "chunked") && !is_valid("content-length", ""));
    assert!(!is_valid("x-a", "1\r\nx-b: 2") && !is_valid("x a", "1") && !is_valid("Host", ""));
}

#[test]
fn limits_redirects() {
    assert!(is_valid_redirect("", "https://example.com") && is_valid_redirect("", "/new"));
    assert!(is_valid_redirect(r"^https?:\/\/www\.([\w.]+)(.*)", "https://${1}${2}"));
    assert!(!is_valid_redirect("", "example.com") && !is_valid_redirect("", "https://"));
    assert!(!is_valid_redirect("(", "/") && !is_valid_redirect("(a{1000}){1000}", "/"));
}

#[test]
fn basic_auth_has_one_source_of_users() {
    let is_valid = |secret: &str, users: &[&str]| {
        let users = users.iter().map(|user| (*user).to_owned()).collect();
        check_basic_auth(&HttpBasicAuth { secret: secret.into(), users, ..Default::default() })
            .is_ok()
    };
    assert!(is_valid("users", &[]) && is_valid("", &[USER]));
    assert!(!is_valid("", &[]) && !is_valid("users", &[USER]) && !is_valid("", &["ann:plain"]));
}

#[test]
fn parses_auth_addresses() {
    let address = parse_auth_address("http://sso_auth:9091/verify?rd=https://a.test/").unwrap();
    assert_eq!((address.host, address.port), ("sso_auth", Some(9091)));
    assert_eq!(address.target, "/verify?rd=https://a.test/");
    for address in ["auth", "ftp://auth", "http://", "http://u:p@auth", "http://a:0", "http://a/ b"]
    {
        assert!(parse_auth_address(address).is_err(), "{address}");
    }
    let resolved = HttpForwardAuth { address: "http://a".into(), port: 1, ..Default::default() };
    assert!(check_forward_auth(&resolved).is_err());
}
