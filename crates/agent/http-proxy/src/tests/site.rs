//! Routes that require sign-in. The test plays the part of the managers.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use swarm_api::time::timestamp;
use swarm_api::{HttpMiddleware, HttpRoute, HttpSignIn, SiteAuthority, SiteTicket};
use swarm_site_ticket::Signer;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use super::harness::{
    Backend, Client, TestProxy, config, get, read_until, read_until_closed, route, service,
    within_deadline,
};
use crate::{Body, BodyError, Config};

const VERIFIER: &str = "__Host-swarm-site-verifier=abc";
/// SHA-256 of `abc`.
const CHALLENGE: &str = "ungWv48Bz-pBQUDeXa4iI7ADYaOWF3qctBD_YfIAFa0";

fn signer() -> Signer {
    Signer::derive("managers").unwrap()
}

/// Returns the sites `a.test` and `b.test` for the group `staff`. `a.test/open` needs no sign-in.
fn sites(address: std::net::SocketAddr, change: impl FnOnce(&mut SiteAuthority)) -> Config {
    let protected = |host: &str| {
        let sign_in = Some(HttpSignIn { groups: vec!["staff".into()], users: Vec::new() });
        let disabled_reason = "for older proxies".to_owned();
        let middleware = Some(HttpMiddleware { sign_in, disabled_reason, ..Default::default() });
        HttpRoute { middleware, ..route(host, "/") }
    };
    let mut authority = SiteAuthority {
        public_key: signer().public_key().to_vec(),
        ui_url: "https://ui.test".into(),
        ..SiteAuthority::default()
    };
    change(&mut authority);

    let routes = [protected("a.test"), protected("b.test"), route("a.test", "/open")];
    let mut service = service("web", address, routes);
    service.site_authority = Some(authority);
    config([service])
}

fn revoke(authority: &mut SiteAuthority) {
    authority.generations.insert("p1".into(), 1);
}

fn ticket() -> SiteTicket {
    SiteTicket {
        authority: "a.test".into(),
        challenge: CHALLENGE.into(),
        person_id: "p1".into(),
        name: "ann".into(),
        groups: vec!["staff".into()],
        expires_at: Some(timestamp(SystemTime::now() + Duration::from_secs(3600))),
        ..SiteTicket::default()
    }
}

fn cookies(ticket: &SiteTicket) -> String {
    format!("{VERIFIER}; __Host-swarm-site-ticket={}", signer().sign(ticket))
}

fn request(host: &str, path: &str, headers: &[(&'static str, &str)]) -> Request<Body> {
    let mut request = get(host, path);
    for &(name, value) in headers {
        request.headers_mut().append(name, HeaderValue::from_str(value).unwrap());
    }
    request
}

async fn status(proxy: &TestProxy, host: &str, cookies: &str) -> u16 {
    proxy.send(request(host, "/", &[("cookie", cookies)])).await.status().as_u16()
}

fn header<'a>(response: &'a Response<String>, name: &str) -> &'a str {
    response.headers().get(name).map_or("", |value| value.to_str().unwrap())
}

#[tokio::test]
async fn browser_returns_to_its_page_with_a_ticket() {
    let backend = Backend::echo().await;
    let proxy = TestProxy::start(&sites(backend.address, |_| ()));

    let first = proxy.send(get("a.test", "/page?q=1")).await;
    assert!(header(&first, "set-cookie").starts_with("__Host-swarm-site-verifier="));
    let second = proxy.send(request("a.test", "/page?q=1", &[("cookie", VERIFIER)])).await;
    let prefix = format!("https://ui.test/login/site?site=a.test&challenge={CHALLENGE}&state=");
    let state = header(&second, "location").strip_prefix(&prefix).unwrap();

    let signed = signer().sign(&ticket());
    let link = format!("/.swarm/sign-in?ticket={signed}&state={state}");
    let back = proxy.send(request("a.test", &link, &[("cookie", VERIFIER)])).await;
    assert_eq!(header(&back, "location"), "https://a.test/page?q=1");
    assert!(
        header(&back, "set-cookie").starts_with(&format!("__Host-swarm-site-ticket={signed};"))
    );

    let other_browser = [("cookie", "__Host-swarm-site-verifier=other")];
    for refused in [
        request("b.test", &link, &[("cookie", VERIFIER)]),
        request("a.test", &link, &other_browser),
        get("a.test", &link),
    ] {
        assert_eq!(header(&proxy.send(refused).await, "set-cookie"), "");
    }

    // The state is `@evil.test`.
    let link = format!("/.swarm/sign-in?ticket={signed}&state=QGV2aWwudGVzdA");
    let back = proxy.send(request("a.test", &link, &[("cookie", VERIFIER)])).await;
    assert_eq!(header(&back, "location"), "https://a.test/");

    let out = proxy.send(request("a.test", "/.swarm/sign-out", &[("cookie", VERIFIER)])).await;
    assert!(header(&out, "set-cookie").ends_with("Max-Age=0"));
    assert!(backend.requests().is_empty());
}

#[tokio::test]
async fn application_gets_the_name_and_never_the_cookies() {
    let backend = Backend::echo().await;
    let proxy = TestProxy::start(&sites(backend.address, |_| ()));
    let cookie = format!("a=1; {}; b=2", cookies(&ticket()));
    let headers = [
        ("cookie", cookie.as_str()),
        ("remote-user", "admin"),
        ("remote_user", "admin"),
        ("remote-email", "admin"),
        ("connection", "remote-user"),
    ];

    let response = proxy.send(request("a.test", "/", &headers)).await;
    assert_eq!(
        (response.body().as_str(), header(&response, "cache-control")),
        ("GET /", "private")
    );
    proxy.send(request("a.test", "/open", &headers[..1])).await;

    let received = backend.requests();
    assert_eq!(received[0].headers["remote-user"], "ann");
    assert_eq!(received[0].headers["remote-groups"], "staff");
    assert!(!format!("{:?}", received[0].headers).contains("admin"));
    assert_eq!(received[0].headers["cookie"], "a=1; b=2");
    assert_eq!(received[1].headers["cookie"], "a=1; b=2");
}

#[tokio::test]
async fn rejects_each_defect_of_a_ticket() {
    let backend = Backend::echo().await;
    let proxy = TestProxy::start(&sites(backend.address, |_| ()));
    let valid = cookies(&ticket());
    assert_eq!(status(&proxy, "a.test", &valid).await, 200);

    // The valid ticket is in the cache now.
    assert_eq!(status(&proxy, "b.test", &valid).await, 302);
    assert_eq!(status(&proxy, "a.test", &valid.replace("=abc", "=abd")).await, 302);

    let forged = Signer::derive("worker").unwrap().sign(&ticket());
    for invalid in [
        format!("{VERIFIER}; __Host-swarm-site-ticket={forged}"),
        cookies(&SiteTicket { expires_at: Some(timestamp(SystemTime::now())), ..ticket() }),
        cookies(&SiteTicket { authority: String::new(), challenge: String::new(), ..ticket() }),
    ] {
        assert_eq!(status(&proxy, "a.test", &invalid).await, 302);
    }

    let stranger = SiteTicket { groups: Vec::new(), has_role: true, ..ticket() };
    assert_eq!(status(&proxy, "a.test", &cookies(&stranger)).await, 403);

    proxy.proxy.apply(&sites(backend.address, revoke));
    assert_eq!(status(&proxy, "a.test", &valid).await, 302);
    let renewed = SiteTicket { generation: 1, ..ticket() };
    assert_eq!(status(&proxy, "a.test", &cookies(&renewed)).await, 200);
    assert_eq!(backend.requests().len(), 2);
}

#[tokio::test]
async fn site_is_closed_without_the_key_or_the_web_ui() {
    let backend = Backend::echo().await;
    let valid = cookies(&ticket());

    let proxy = TestProxy::start(&sites(backend.address, |authority| authority.ui_url.clear()));
    assert_eq!(status(&proxy, "a.test", VERIFIER).await, 503);
    assert_eq!(status(&proxy, "a.test", &valid).await, 200);

    let mut config = sites(backend.address, |authority| authority.public_key.clear());
    proxy.proxy.apply(&config);
    assert_eq!(status(&proxy, "a.test", &valid).await, 503);
    config.services[0].site_authority = None;
    proxy.proxy.apply(&config);
    assert_eq!(status(&proxy, "a.test", &valid).await, 503);
}

#[tokio::test]
async fn other_origins_cannot_act_for_the_person() {
    let backend = Backend::echo().await;
    let proxy = TestProxy::start(&sites(backend.address, |_| ()));
    let valid = cookies(&ticket());

    for (method, name, value, expected) in [
        (Method::POST, "origin", "https://a.test", 200),
        (Method::POST, "sec-fetch-site", "same-origin", 200),
        (Method::GET, "sec-fetch-site", "cross-site", 200),
        (Method::POST, "origin", "https://b.test", 403),
        (Method::POST, "sec-fetch-site", "same-site", 403),
    ] {
        let mut request = request("a.test", "/", &[("cookie", &valid), (name, value)]);
        *request.method_mut() = method;
        assert_eq!(proxy.send(request).await.status(), expected, "{name}: {value}");
    }

    let upgrade = [
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("origin", "https://b.test"),
        ("cookie", valid.as_str()),
    ];
    assert_eq!(proxy.send(request("a.test", "/", &upgrade)).await.status(), 403);
    assert_eq!(proxy.send(request("a.test", "/", &upgrade[..2])).await.status(), 401);
}

#[tokio::test]
async fn revocation_closes_a_websocket() {
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = backend.local_addr().unwrap();
    let proxy = TestProxy::start(&sites(address, |_| ()));

    let upgrade = "connection: Upgrade\r\nupgrade: websocket\r\n\r\n";
    let head = format!("GET / HTTP/1.1\r\nhost: a.test\r\ncookie: {}\r\n", cookies(&ticket()));
    let mut client = proxy.connect().await;
    client.write_all(format!("{head}{upgrade}").as_bytes()).await.unwrap();
    let (mut server, _) = within_deadline(backend.accept()).await.unwrap();
    read_until(&mut server, "\r\n\r\n").await;
    server.write_all(format!("HTTP/1.1 101 OK\r\n{upgrade}hello").as_bytes()).await.unwrap();
    assert!(read_until(&mut client, "hello").await.starts_with("HTTP/1.1 101"));

    proxy.proxy.apply(&sites(address, revoke));
    assert_eq!(read_until_closed(&mut client).await, "");
}

#[tokio::test]
async fn revocation_ends_an_idle_event_stream() {
    let backend = Backend::start(|_: Request<Incoming>| async {
        let first = futures::stream::iter([Ok::<_, BodyError>(Frame::data(Bytes::from("event")))]);
        let frames = futures::StreamExt::chain(first, futures::stream::pending());
        Response::new(Body::boxed(StreamBody::new(frames)))
    })
    .await;
    let proxy = TestProxy::start(&sites(backend.address, |_| ()));

    let mut client = Client::http2(proxy.connect().await).await;
    let request = request("a.test", "/", &[("cookie", &cookies(&ticket()))]);
    let mut body = client.start(request).await.unwrap().into_body();
    within_deadline(body.frame()).await.unwrap().unwrap();

    proxy.proxy.apply(&sites(backend.address, revoke));
    within_deadline(body.frame()).await.unwrap().unwrap_err();
}
