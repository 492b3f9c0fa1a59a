//! Tests of chains against fake services.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::StreamExt;
use http::request::{Builder, Parts};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use swarm_api::*;

use super::*;
use crate::{Body, BodyError, ClientInfo, Scheme};

const APR1_USER: &str = "ann:$apr1$63JlJ2NH$smE0mnB5h3tDri0zkpWXt1";

/// The response for the client, and the requests that the services have received.
struct Exchange {
    response: Response<Body>,
    authorization: Option<Parts>,
    forwarded: Option<Parts>,
}

impl Exchange {
    fn status(&self) -> u16 {
        self.response.status().as_u16()
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.response.headers().get(name).map(|value| value.to_str().unwrap())
    }
}

fn route(change: impl FnOnce(&mut HttpMiddleware)) -> HttpRoute {
    let mut middleware = HttpMiddleware::default();
    change(&mut middleware);
    HttpRoute { middleware: Some(middleware), ..Default::default() }
}

fn compile(change: impl FnOnce(&mut HttpMiddleware)) -> Arc<Chain> {
    let compiled = Chains::default().compile("web", &route(change));
    assert!(compiled.error.is_none(), "{:?}", compiled.error);
    compiled.chain.unwrap()
}

fn get(target: &str) -> Builder {
    Request::get(target).header("host", "shop.test")
}

fn chunks(chunks: &[&'static str]) -> Vec<Result<Frame<Bytes>, BodyError>> {
    chunks.iter().map(|chunk| Ok(Frame::data(Bytes::from(*chunk)))).collect()
}

/// Runs a request. Both services respond with `reply`; only one of them can use its body.
async fn exchange(
    chain: &Chain,
    address: &str,
    request: Request<Body>,
    reply: Response<Body>,
) -> Exchange {
    let (head, body) = reply.into_parts();
    let auth_reply = Response::from_parts(head.clone(), Body::empty());
    let (mut authorization, mut forwarded) = (None, None);
    let client = ClientInfo { address: address.parse().unwrap(), scheme: Scheme::Https };
    let authorize = |_: &AuthTarget, request: Request<Body>| {
        authorization = Some(request.into_parts().0);
        std::future::ready(auth_reply)
    };
    let forward = |request: Request<Body>| {
        let (request, content) = request.into_parts();
        forwarded = Some(request);
        async move {
            let _ = content.collect().await;
            Response::from_parts(head, body)
        }
    };
    let response = chain.run(request, client, authorize, forward).await;
    Exchange { response, authorization, forwarded }
}

async fn reply(chain: &Chain, request: Builder, reply: Response<Body>) -> Exchange {
    exchange(chain, "192.0.2.1", request.body(Body::empty()).unwrap(), reply).await
}

async fn send(chain: &Chain, request: Builder) -> Exchange {
    reply(chain, request, Response::default()).await
}

async fn send_from(chain: &Chain, address: &str) -> Exchange {
    exchange(chain, address, get("/").body(Body::empty()).unwrap(), Response::default()).await
}

#[test]
fn upstream_settings_need_no_chain_and_unchanged_routes_are_not_recompiled() {
    let chains = Chains::default();
    assert!(chains.compile("web", &HttpRoute::default()).chain.is_none());
    assert!(chains.compile("web", &route(|m| m.sticky_cookie = "id".into())).chain.is_none());
    let compile = || chains.compile("web", &route(|m| m.compress = true)).chain.unwrap();
    assert!(Arc::ptr_eq(&compile(), &compile()));
}

#[tokio::test]
async fn invalid_and_disabled_routes_fail_closed() {
    let unresolved = HttpForwardAuth { address: "http://auth".into(), ..Default::default() };
    let missing = HttpBasicAuth { secret: "users".into(), ..Default::default() };
    for (route, is_invalid) in [
        (route(|m| m.allow = vec!["office".into()]), true),
        (route(|m| m.forward_auth = Some(unresolved)), true),
        (route(|m| m.basic_auth = Some(missing)), true),
        (route(|m| m.rate_limit = Some(HttpRateLimit::default())), true),
        (route(|m| m.disabled_reason = "unknown middleware".into()), false),
    ] {
        let compiled = Chains::default().compile("web", &route);
        assert_eq!(compiled.error.is_some(), is_invalid);
        let exchange = send(&compiled.chain.unwrap(), get("/")).await;
        assert_eq!((exchange.status(), exchange.forwarded.is_some()), (503, false));
    }
}

#[tokio::test]
async fn allow_list_precedes_the_maintenance_page() {
    let chain = compile(|m| {
        m.allow = vec!["10.0.0.0/8".into(), "2001:db8::1".into()];
        m.maintenance = Some(HttpMaintenance { page: "<p>Soon".into() });
    });
    assert_eq!(send_from(&chain, "11.0.0.1").await.status(), 403);
    assert_eq!(send_from(&chain, "2001:db8::2").await.status(), 403);
    assert_eq!(send_from(&chain, "2001:db8::1").await.status(), 503);
    let page = send_from(&chain, "10.1.2.3").await.response.into_body();
    assert_eq!(page.collect().await.unwrap().to_bytes(), "<p>Soon");
}

#[tokio::test(start_paused = true)]
async fn rate_limit_is_per_network_and_survives_other_changes() {
    let period = Some(time::to_proto(Duration::from_secs(60)));
    let limit = Some(HttpRateLimit { requests: 6, period, burst: 2 });
    let chains = Chains::default();
    let chain = chains.compile("web", &route(|m| m.rate_limit = limit)).chain.unwrap();
    assert_eq!(send_from(&chain, "2001:db8::1").await.status(), 200);
    assert_eq!(send_from(&chain, "2001:db8::2").await.status(), 200);
    let changed = route(|m| (m.rate_limit, m.compress) = (limit, true));
    let chain = chains.compile("web", &changed).chain.unwrap();
    let limited = send_from(&chain, "2001:db8::3").await;
    assert_eq!((limited.status(), limited.header("retry-after")), (429, Some("10")));
    assert_eq!(send_from(&chain, "2001:db8:0:1::1").await.status(), 200);
    tokio::time::advance(Duration::from_secs(10)).await;
    assert_eq!(send_from(&chain, "2001:db8::1").await.status(), 200);
    assert_eq!(send_from(&chain, "2001:db8::1").await.status(), 429);
}

#[tokio::test]
async fn redirects() {
    for (pattern, location, target, expected) in [
        ("", "https://new.test", "/a?b", Some("https://new.test/a?b")),
        ("", "https://new.test/", "/a?b", Some("https://new.test/")),
        ("", "https://shop.test", "/a", None),
        ("", "/home", "/home", None),
        ("^https://shop.test/old/(.*)", "/new/${1}", "/old/a?b", Some("/new/a?b")),
        ("^https://shop.test/old/(.*)", "/new/${1}", "/other", None),
        ("/old(.*)", "/${1}", "/old/evil.test", Some("/evil.test")),
    ] {
        let (pattern, location) = (pattern.into(), location.into());
        let redirect = HttpRedirect { pattern, location, permanent: true };
        let chain = compile(|m| m.redirects = vec![redirect]);
        let exchange = send(&chain, get(target)).await;
        assert_eq!(exchange.header("location"), expected, "{target}");
        let statuses = (exchange.status(), send(&chain, get(target).method("PUT")).await.status());
        assert_eq!(statuses, if expected.is_some() { (301, 308) } else { (200, 200) });
    }
}

#[tokio::test]
async fn basic_auth_verifies_each_algorithm() {
    let users = vec![
        APR1_USER.to_owned(),
        "bob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=".to_owned(),
        "cat:$1$5pZSV9va$azfrPr6af3Fc7dLblQXVa0".to_owned(),
        format!("dan:{}", bcrypt::hash("password", 4).unwrap()),
    ];
    let user_header = "X-User".into();
    let auth = HttpBasicAuth { users, remove_header: true, user_header, ..Default::default() };
    let chain = compile(|m| m.basic_auth = Some(auth));
    let value = |credentials: &str| format!("basic {}", STANDARD.encode(credentials));
    let login = |credentials: &str| get("/").header("authorization", value(credentials));
    for name in ["ann", "bob", "cat", "dan"] {
        let request = login(&format!("{name}:password")).header("x_user", "root");
        let headers = send(&chain, request).await.forwarded.unwrap().headers;
        assert_eq!((headers["x-user"].to_str().unwrap(), headers.len()), (name, 2));
        assert_eq!(send(&chain, login(&format!("{name}:wrong"))).await.status(), 401);
    }
    let repeated = login("ann:password").header("authorization", value("root:x"));
    for request in [get("/"), login("eve:password"), login("ann"), repeated] {
        let exchange = send(&chain, request).await;
        assert_eq!(exchange.header("www-authenticate"), Some("Basic realm=\"Restricted\""));
        assert!(exchange.forwarded.is_none());
    }
}

#[tokio::test]
async fn forward_auth_replaces_forged_headers() {
    let chain = compile(|m| {
        m.strip_prefixes = vec!["/app".into()];
        m.forward_auth = Some(HttpForwardAuth {
            address: "http://auth:9091/verify?rd=x".into(),
            response_headers: vec!["Remote-User".into(), "Remote-Groups".into()],
            service_id: "auth".into(),
            port: 9091,
        });
    });
    let mut request = get("/app/a?b").method("POST").header("cookie", "id=1");
    for name in ["remote-user", "remote_user", "remote-groups", "x-forwarded-uri", "x-original-url"]
    {
        request = request.header(name, "forged");
    }
    for name in ["x-forwarded-host", "x-forwarded-for", "forwarded"] {
        request = request.header(name, "forged");
    }
    let grant = Response::builder().header("remote-user", "ann").body(Body::empty());
    let exchange = reply(&chain, request, grant.unwrap()).await;
    let (asked, forwarded) = (exchange.authorization.unwrap(), exchange.forwarded.unwrap());
    assert_eq!(format!("{} {}", asked.method, asked.uri), "GET /verify?rd=x");
    let names = ["host", "cookie", "x-forwarded-method", "x-forwarded-uri"];
    let values = names.map(|name| asked.headers[name].to_str().unwrap());
    assert_eq!(values, ["auth:9091", "id=1", "POST", "/app/a?b"]);
    assert!(!asked.headers.contains_key("x-original-url"));
    let values = ["x-forwarded-host", "x-forwarded-for"].map(|name| &asked.headers[name]);
    assert_eq!(values, ["shop.test", "192.0.2.1"]);
    assert!(!asked.headers.contains_key("forwarded"));
    let identity = forwarded.headers.iter().filter(|(name, _)| name.as_str().starts_with("remote"));
    assert_eq!(identity.map(|(_, value)| value.to_str().unwrap()).collect::<Vec<_>>(), ["ann"]);

    for (status, expected) in [(302, 302), (401, 401), (503, 503), (101, 502)] {
        let denial = Response::builder().status(status).body(Body::empty());
        let exchange = reply(&chain, get("/"), denial.unwrap()).await;
        assert_eq!((exchange.status(), exchange.forwarded.is_some()), (expected, false));
    }
}

#[tokio::test]
async fn prefixes_apply_to_whole_segments_and_cannot_be_left() {
    let chain =
        compile(|m| (m.strip_prefixes, m.add_prefix) = (vec!["/app/".into()], "/v1".into()));
    for (target, expected) in [
        ("/app/a%20b?c=..", Some("/v1/a%20b?c=..")),
        ("/app", Some("/v1/")),
        ("/appadmin", Some("/v1/appadmin")),
        ("/app/..%2Fadmin", None),
        ("/app/..;/admin", None),
        ("/app/..%5Cadmin", None),
    ] {
        let forwarded = send(&chain, get(target)).await.forwarded;
        assert_eq!(forwarded.map(|head| head.uri.to_string()).as_deref(), expected, "{target}");
    }
    let request = get("/app/a").header("x-forwarded-prefix", "/forged");
    assert_eq!(
        send(&chain, request).await.forwarded.unwrap().headers["x-forwarded-prefix"],
        "/app"
    );
}

#[tokio::test]
async fn headers_are_set_and_removed() {
    let changes = BTreeMap::from([("X-A".into(), "1".into()), ("X-B".into(), String::new())]);
    let chain = compile(|m| (m.request_headers, m.response_headers) = (changes.clone(), changes));
    let response = Response::builder().header("x-b", "2").body(Body::empty()).unwrap();
    let exchange = reply(&chain, get("/").header("x-a", "0").header("x-b", "0"), response).await;
    assert_eq!((exchange.header("x-a"), exchange.header("x-b")), (Some("1"), None));
    let headers = exchange.forwarded.unwrap().headers;
    assert_eq!((headers["x-a"].to_str().unwrap(), headers.len()), ("1", 2));
}

#[tokio::test]
async fn body_limit_applies_to_streams() {
    let chain = compile(|m| m.max_body_bytes = 4);
    let stream =
        |parts: &[&'static str]| Body::boxed(StreamBody::new(futures::stream::iter(chunks(parts))));
    for (body, expected) in [
        (Body::full("1234"), (200, true)),
        (Body::full("12345"), (413, false)),
        (stream(&["12", "34"]), (200, true)),
        (stream(&["12", "345"]), (413, true)),
    ] {
        let request = get("/").body(body).unwrap();
        let exchange = exchange(&chain, "192.0.2.1", request, Response::default()).await;
        assert_eq!((exchange.status(), exchange.forwarded.is_some()), expected);
    }
}

async fn compress(accepted: &str, headers: &[(&str, &str)], body: Body) -> Exchange {
    let response = headers.iter().fold(Response::builder(), |b, (name, v)| b.header(*name, *v));
    let request = get("/").header("accept-encoding", accepted);
    reply(&compile(|m| m.compress = true), request, response.body(body).unwrap()).await
}

#[tokio::test]
async fn compression_round_trips() {
    let text: String = (0..40_000).map(|number| format!("{number} ")).collect();
    let headers = [("content-type", "text/html; charset=utf-8"), ("etag", "\"1\"")];
    for (accepted, encoding) in [("gzip, zstd", "zstd"), ("zstd;q=0.5, gzip", "gzip")] {
        let exchange = compress(accepted, &headers, Body::full(text.clone())).await;
        let values = ["content-encoding", "vary", "etag"].map(|name| exchange.header(name));
        assert_eq!(values, [encoding, "Accept-Encoding", "W/\"1\""].map(Some));
        let data = exchange.response.into_body().collect().await.unwrap().to_bytes();
        let mut decoder: Box<dyn Read> = match encoding {
            "gzip" => Box::new(flate2::read::GzDecoder::new(&data[..])),
            _ => Box::new(zstd::Decoder::new(&data[..]).unwrap()),
        };
        assert!(data.len() < text.len() && std::io::read_to_string(&mut decoder).unwrap() == text);
    }
}

#[tokio::test]
async fn compression_skips_ineligible_responses() {
    let text = ("content-type", "text/plain");
    for (accepted, headers, size) in [
        ("gzip", vec![text], 100),
        ("gzip;q=0, br", vec![text], 2000),
        ("gzip", vec![("content-type", "text/event-stream")], 2000),
        ("gzip", vec![("content-type", "application/grpc+json")], 2000),
        ("gzip", vec![("content-type", "image/png")], 2000),
        ("gzip", vec![text, ("content-encoding", "br")], 2000),
        ("gzip", vec![text, ("content-range", "bytes 0-1999/4000")], 2000),
        ("gzip", vec![text, ("cache-control", "public, no-transform")], 2000),
    ] {
        let exchange = compress(accepted, &headers, Body::full("a".repeat(size))).await;
        let data = exchange.response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(data.len(), size, "{accepted} {headers:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn compression_does_not_delay_a_stream() {
    let source = futures::stream::iter(chunks(&["first"])).chain(futures::stream::pending());
    let source = Body::boxed(StreamBody::new(source));
    let exchange = compress("gzip", &[("content-type", "text/plain")], source).await;
    let mut body = exchange.response.into_body();
    let mut decoder = flate2::write::GzDecoder::new(Vec::new());
    while let Ok(frame) = tokio::time::timeout(Duration::from_secs(1), body.frame()).await {
        decoder.write_all(frame.unwrap().unwrap().data_ref().unwrap()).unwrap();
    }
    decoder.flush().unwrap();
    assert_eq!(decoder.get_ref().as_slice(), b"first");
}
