//! Hosts, paths and headers as the task receives them.

use http::{HeaderMap, HeaderValue, Request};
use swarm_api::{HttpBasicAuth, HttpMiddleware, HttpRoute, RouteScheme};

use super::harness::{Backend, Client, TestProxy, config, get, route, service};
use crate::Body;

fn with_headers(headers: &[(&'static str, &'static str)]) -> Request<Body> {
    let mut request = get("a.test", "/");
    for &(name, value) in headers {
        request.headers_mut().append(name, HeaderValue::from_static(value));
    }
    request
}

/// Returns the headers of the last request, sorted by name.
fn received(backend: &Backend) -> Vec<String> {
    let headers: HeaderMap = backend.requests().pop().unwrap().headers;
    let lines = headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
    let mut lines: Vec<String> = lines.collect();
    lines.sort();
    lines
}

#[tokio::test]
async fn untrusted_client_cannot_set_or_remove_forwarding_headers() {
    let backend = Backend::echo().await;
    let proxy = TestProxy::start(&config([service("a", backend.address, [route("", "/")])]));
    let request = with_headers(&[
        ("x-forwarded-for", "10.0.0.1"),
        ("x_forwarded_for", "10.0.0.1"),
        ("x.forwarded.proto", "https"),
        ("x-forwarded-prefix", "/evil"),
        ("x_real_ip", "10.0.0.1"),
        ("forwarded", "for=10.0.0.1"),
        ("x-original-url", "/admin"),
        ("proxy", "http://evil"),
        ("connection", "X-Real-IP, x-forwarded-for, Host, x-hop"),
        ("x-hop", "1"),
        ("keep-alive", "timeout=5"),
        ("te", "gzip, trailers"),
        ("x_other", "kept"),
    ]);
    assert_eq!(proxy.send(request).await.status(), 200);
    let expected = [
        "forwarded: for=127.0.0.1;host=\"a.test\";proto=http",
        "host: a.test",
        "te: trailers",
        "x-forwarded-for: 127.0.0.1",
        "x-forwarded-host: a.test",
        "x-forwarded-port: 80",
        "x-forwarded-proto: http",
        "x-real-ip: 127.0.0.1",
        "x_other: kept",
    ];
    let mut received = received(&backend);
    // HTTP/1.1 requires this option next to `TE`.
    received.retain(|line| !line.eq_ignore_ascii_case("connection: te"));
    assert_eq!(received, expected);
}

#[tokio::test]
async fn trusted_proxy_reports_the_client() {
    let backend = Backend::echo().await;
    let redirecting = HttpRoute { scheme: RouteScheme::Redirect.into(), ..route("a.test", "/") };
    let mut config = config([service("a", backend.address, [redirecting])]);
    config.settings.trusted_proxies = vec!["127.0.0.2/32".into(), "10.0.0.0/8".into()];
    let proxy = TestProxy::start(&config);
    let headers = [
        ("x-forwarded-for", "1.1.1.1, 2.2.2.2"),
        ("x-forwarded-for", "10.0.0.1"),
        ("x-forwarded-proto", "https"),
        ("x-real-ip", "1.1.1.1"),
        ("x_forwarded_for", "1.1.1.1"),
        ("connection", "x-forwarded-for"),
    ];
    assert_eq!(proxy.send(with_headers(&headers)).await.status(), 301);
    let mut trusted = Client::http1(proxy.connect_from(2).await).await;
    assert_eq!(trusted.send(with_headers(&headers)).await.status(), 200);
    let expected = [
        "x-forwarded-for: 1.1.1.1, 2.2.2.2, 10.0.0.1, 127.0.0.2",
        "x-forwarded-host: a.test",
        "x-forwarded-port: 443",
        "x-forwarded-proto: https",
        "x-real-ip: 2.2.2.2",
    ];
    assert_eq!(received(&backend)[2..], expected);
}

#[tokio::test]
async fn no_spelling_of_a_path_bypasses_authentication() {
    let backend = Backend::echo().await;
    let users = vec!["user:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=".into()];
    let basic_auth = Some(HttpBasicAuth { users, ..HttpBasicAuth::default() });
    let middleware = Some(HttpMiddleware { basic_auth, ..HttpMiddleware::default() });
    let admin = HttpRoute { middleware, ..route("a.test", "/admin") };
    let proxy = TestProxy::start(&config([service("a", backend.address, [route("", "/"), admin])]));
    assert_eq!(proxy.send(get("a.test", "/aDMIN/users")).await.status(), 401);
    let normalized = ["/admin", "//admin", "/./admin/", "/x/../admin", "/x/%2e%2E/%61dmin?a"];
    let ambiguous = ["/admin;x", "/admin%2fx", "/x/..%2fadmin", "/x/..;/admin", "/x\\..\\admin"];
    let malformed = ["/admin%00", "/%%36%31dmin", "/%2fadmin", "/\\admin", "/;/admin"];
    let clients =
        [Client::http1(proxy.connect().await).await, Client::http2(proxy.connect().await).await];
    for mut client in clients {
        for (paths, status) in [(normalized, 401), (ambiguous, 400), (malformed, 400)] {
            for path in paths {
                assert_eq!(client.send(get("a.test", path)).await.status(), status, "{path}");
            }
        }
        assert_eq!(client.send(get("A.Test.:80", "/admin")).await.status(), 401);
    }
    assert!(backend.requests().is_empty());
    let response = proxy.send(get("a.test", "/admin/../a%2fb;c?d=/../%2f")).await;
    assert_eq!(response.body(), "GET /a%2Fb;c?d=/../%2f");
}

#[tokio::test]
async fn no_rewrite_bypasses_a_protected_route() {
    let backend = Backend::echo().await;
    let rewriting = |path: &str, strip: &str, add: &str, allow: &[&str]| {
        let middleware = HttpMiddleware {
            strip_prefixes: strip.split_whitespace().map(str::to_owned).collect(),
            add_prefix: add.into(),
            allow: allow.iter().copied().map(str::to_owned).collect(),
            ..HttpMiddleware::default()
        };
        HttpRoute { middleware: Some(middleware), ..route("a.test", path) }
    };
    let others = &["192.0.2.0/24"];
    let routes = [
        route("a.test", "/"),
        rewriting("/admin", "", "", others),
        rewriting("/ops/jobs", "/ops", "/internal", others),
        rewriting("/version-1", "/version-1", "", &[]),
        rewriting("/tools", "/tools", "/internal", &[]),
        rewriting("/status", "", "/admin", &[]),
    ];
    let proxy = TestProxy::start(&config([service("a", backend.address, routes)]));

    for path in [
        "/version-1/admin",
        "/version-1/Admin/users",
        "/version-1/admin%2Fusers",
        "/version-1/admin;x",
        "/ADMIN;x",
        "/internal/jobs",
        "/tools/jobs/1",
    ] {
        assert_eq!(proxy.send(get("a.test", path)).await.status(), 403, "{path}");
    }
    assert!(backend.requests().is_empty());

    for (path, expected) in [
        ("/version-1/administrator", "GET /administrator"),
        ("/tools/help", "GET /internal/help"),
        ("/status", "GET /admin/status"),
    ] {
        assert_eq!(proxy.send(get("a.test", path)).await.body(), expected);
    }
}

#[tokio::test]
async fn request_has_exactly_one_host() {
    let backend = Backend::echo().await;
    let routes = [route("a.test", "/"), route("127.0.0.1", "/")];
    let proxy = TestProxy::start(&config([service("a", backend.address, routes)]));
    for (head, status) in [
        ("GET / HTTP/1.1", "400"),
        ("GET / HTTP/1.1\r\nhost: a.test\r\nhost: b.test", "400"),
        ("GET / HTTP/1.1\r\nhost: b.test@a.test", "400"),
        ("GET http://u@a.test/ HTTP/1.1\r\nhost: a.test", "400"),
        ("GET a.test:80 HTTP/1.1\r\nhost: a.test", "400"),
        ("GET * HTTP/1.1\r\nhost: a.test", "400"),
        ("CONNECT a.test:80 HTTP/1.1\r\nhost: a.test", "405"),
        ("OPTIONS * HTTP/1.1\r\nhost: a.test", "204"),
        ("GET http://b.test/ HTTP/1.1\r\nhost: a.test", "404"),
        ("GET / HTTP/1.0", "200"),
        ("GET http://a.test?x HTTP/1.1\r\nhost: b.test", "200"),
    ] {
        let response = proxy.send_raw(&format!("{head}\r\nconnection: close\r\n\r\n")).await;
        assert_eq!(&response[9..12], status, "{head}");
    }
    let request = backend.requests().pop().unwrap();
    assert_eq!(request.uri.to_string(), "/?x");
    assert_eq!(request.headers["host"], "a.test");
    let mut client = Client::http2(proxy.connect().await).await;
    assert_eq!(client.send(get("b.test", "http://a.test/")).await.status(), 400);
    let response = client.send(with_headers(&[("cookie", "a=1"), ("cookie", "b=2")])).await;
    assert_eq!(response.status(), 200);
    assert_eq!(received(&backend)[0], "cookie: a=1; b=2");
}

#[tokio::test]
async fn redirects_to_the_https_port() {
    let backend = Backend::echo().await;
    let redirecting = HttpRoute { scheme: RouteScheme::Redirect.into(), ..route("", "/") };
    let mut config = config([service("a", backend.address, [redirecting])]);
    let proxy = TestProxy::start(&config);
    let response = proxy.send(get("a.test:8080", "//x?y")).await;
    assert_eq!(response.status(), 301);
    assert_eq!(response.headers()["location"], "https://a.test/x?y");
    config.settings.https_port = 8443;
    assert_eq!(proxy.proxy.apply(&config), []);
    let request = Request::post("/").header("host", "[::1]").body(Body::empty()).unwrap();
    let response = proxy.send(request).await;
    assert_eq!(response.status(), 308);
    assert_eq!(response.headers()["location"], "https://[::1]:8443/");
}
