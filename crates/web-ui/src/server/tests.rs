use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use swarm_client::Client;
use swarm_rpc::{SignInRequest, SignInResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use super::authenticator::SingleSignOn;
use super::*;

fn deployer() -> Deployer {
    Deployer::new(swarm_stack_source::Converter::new("/nonexistent".into(), &[]))
}

/// Creates a server with unreachable managers, and a user for it.
fn test_server() -> (Server, User) {
    let connection = Connection::new(Arc::new(|| Client::new("/nonexistent".into())));
    let allowed_hosts = vec!["127.0.0.1:1".to_owned()];
    let server = Server::new(ServerConfig {
        connection: connection.clone(),
        allowed_hosts,
        deployer: deployer(),
        authenticator: None,
    });
    (server, User::new("ann".into(), connection))
}

async fn send_request(server: &Server, method: &str, path: &str, headers: &str) -> String {
    send_raw(server, format!("{method} {path} HTTP/1.0\r\n{headers}\r\n")).await
}

async fn send_raw(server: &Server, request: String) -> String {
    let (mut browser, stream) = duplex(64 << 10);
    let server = server.clone();
    tokio::spawn(async move { server.serve_connection(stream, None, BusyFlag::default()).await });
    browser.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    browser.read_to_string(&mut response).await.unwrap();
    response
}

fn status(response: &str) -> &str {
    response.split(' ').nth(1).unwrap()
}

#[tokio::test(start_paused = true)]
async fn requires_session_and_same_origin() {
    let (server, user) = test_server();
    let login =
        send_request(&server, "GET", &server.login_path(user), "Host: 127.0.0.1:1\r\n").await;
    let cookie = login.split("set-cookie: ").nth(1).and_then(|rest| rest.split(';').next());
    let base = format!("Host: 127.0.0.1:1\r\nCookie: a=b; {}\r\n", cookie.unwrap());
    let key = login.split("data-page-key=\"").nth(1).unwrap().split('"').next().unwrap();
    let with_origin =
        |origin: &str| format!("{base}Origin: http://{origin}\r\nX-Swarm-Page: {key}\r\n");
    let upgrade = format!("{base}Connection: Upgrade\r\nUpgrade: websocket\r\n");
    for (method, path, headers, expected) in [
        ("GET", "/stacks/deploy", base.clone(), "200"),
        ("GET", "/stacks/deploy", "Host: 127.0.0.1:1\r\n".to_owned(), "401"),
        ("GET", "/stacks/deploy", base.replace("127.0.0.1", "evil.example"), "421"),
        ("POST", "/missing", with_origin("127.0.0.1:1"), "404"),
        ("POST", "/missing", with_origin("evil.example"), "403"),
        ("POST", "/missing", base.clone(), "403"),
        ("POST", "/stacks/deploy", with_origin("127.0.0.1:1").replace(key, "1"), "403"),
        ("POST", "/stacks/variables", with_origin("evil.example"), "403"),
        ("POST", "/stacks/variable-value", with_origin("evil.example"), "403"),
        ("POST", "/stacks/preview", with_origin("evil.example"), "403"),
        ("GET", "/terminal/x", upgrade, "403"),
    ] {
        let response = send_request(&server, method, path, &headers).await;
        assert_eq!(status(&response), expected, "{method} {path} {headers}: {response}");
        assert!(response.contains("content-security-policy: default-src 'none'"), "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn cookie_without_page_key_grants_read_only_access() {
    let (server, user) = test_server();
    let session = server.0.sessions.open(user);
    let cookie = format!("Cookie: {}={}\r\n", server.0.cookie_name, session.cookie);
    let base = format!("Host: 127.0.0.1:1\r\nOrigin: http://127.0.0.1:1\r\n{cookie}");
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
    for (method, path, extra, is_denied) in [
        ("GET", "/stacks/deploy", "", false),
        ("GET", "/stack/shop", "", false),
        ("GET", "/stack/shop/source", "", false),
        ("GET", "/", "", false),
        ("GET", "/stack/shop/logs", "", false),
        ("GET", "/service/web/logs", "", false),
        ("GET", "/log?stack=shop", "", true),
        ("GET", "/panel/volumes/stack/shop", "", true),
        ("GET", "/stack/shop/snapshots", "", false),
        ("GET", "/panel/snapshots/shop", "", true),
        ("POST", "/stacks/clone", "X-Swarm-Page: 1\r\n", true),
        ("GET", "/panel/progress/shop", "", true),
        ("POST", "/snapshots/rollback", "X-Swarm-Page: 1\r\n", true),
        ("POST", "/backups/targets/create", "X-Swarm-Page: 1\r\n", true),
        ("GET", "/panel/stack/shop/source", "", true),
        ("GET", "/panel/stacks", "", true),
        ("GET", "/panel/stack/shop/variables", "", true),
        ("GET", "/panel/service-settings/shop_web", "", true),
        ("POST", "/stacks/variables", "X-Swarm-Page: 1\r\n", true),
        ("GET", "/panel/migration", "", true),
        ("POST", "/stack/shop/remove", "X-Swarm-Page: 1\r\n", true),
        ("GET", "/panel/audit", "", true),
        ("GET", "/panel/settings/web", "", true),
        ("GET", "/log?service=web", "", true),
        ("GET", "/log?service=web&key=k1", "", false),
        ("POST", "/logout", "X-Swarm-Page: \r\n", true),
        ("POST", "/missing", "X-Swarm-Page: 1\r\n", true),
        ("POST", "/missing", "X-Swarm-Page: k1\r\n", false),
        ("GET", "/terminal/x", upgrade, true),
        ("GET", "/terminal/x?key=k1", upgrade, false),
    ] {
        let [path, extra] = [path, extra].map(|text| text.replace("k1", &session.page_key));
        let response = send_request(&server, method, &path, &format!("{base}{extra}")).await;
        assert_eq!(status(&response) == "403", is_denied, "{method} {path} {extra}: {response}");
    }
}

/// Returns whether the connection is marked busy while the request is served.
async fn is_marked_busy(server: &Server, path: &str, cookie: &str) -> bool {
    let (mut browser, stream) = duplex(64 << 10);
    let (server, busy) = (server.clone(), BusyFlag::default());
    let flag = busy.clone();
    tokio::spawn(async move { server.serve_connection(stream, None, flag).await });
    let request = format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1:1\r\nCookie: {cookie}\r\n\r\n");
    browser.write_all(request.as_bytes()).await.unwrap();
    browser.read_exact(&mut [0; 12]).await.unwrap();
    busy.0.load(Ordering::Relaxed)
}

#[tokio::test(start_paused = true)]
async fn only_authenticated_streams_mark_connection_busy() {
    let (server, user) = test_server();
    let cookie = format!("{}={}", server.0.cookie_name, server.0.sessions.open(user).cookie);
    let live_path = "/live?page=/map&state=x";
    assert!(is_marked_busy(&server, live_path, &cookie).await);
    assert!(!is_marked_busy(&server, live_path, "a=b").await);
    assert!(!is_marked_busy(&server, "/login", &cookie).await);
}

#[tokio::test(start_paused = true)]
async fn rejects_terminals_over_user_limit() {
    let (server, user) = test_server();
    let _open: Vec<_> =
        std::iter::from_fn(|| server.0.terminal_permits.try_acquire(&user.name)).collect();
    let session = server.0.sessions.open(user);
    let (cookie, key) = (format!("{}={}", server.0.cookie_name, session.cookie), session.page_key);
    let (mut browser, stream) = duplex(64 << 10);
    tokio::spawn(async move { server.serve_connection(stream, None, BusyFlag::default()).await });
    let request = format!(
        "GET /terminal/container/n/c?key={key} HTTP/1.1\r\nHost: 127.0.0.1:1\r\n\
         Origin: http://127.0.0.1:1\r\n\
         Cookie: {cookie}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    );
    browser.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    browser.read_to_end(&mut response).await.unwrap();
    let response = String::from_utf8_lossy(&response);
    assert!(
        response.ends_with("limit of 64 open terminals reached; close a terminal first"),
        "{response}"
    );
}

#[tokio::test(start_paused = true)]
async fn serves_page_when_managers_are_unreachable() {
    let (server, user) = test_server();
    let session = server.0.sessions.open(user).cookie;
    let headers = format!("Host: 127.0.0.1:1\r\nCookie: {}={session}\r\n", server.0.cookie_name);
    let response = send_request(&server, "GET", "/services", &headers).await;
    assert!(status(&response) == "200" && response.contains("data-state="), "{response}");
}

#[tokio::test(start_paused = true)]
async fn logout_invalidates_session_and_closes_streams() {
    let (server, user) = test_server();
    let session = server.0.sessions.open(user);
    let streaming_user = server.0.sessions.authenticate(&session.cookie, "").unwrap().user;
    let headers = format!(
        "Host: 127.0.0.1:1\r\nOrigin: http://127.0.0.1:1\r\nCookie: {}={}\r\nX-Swarm-Page: {}\r\n",
        server.0.cookie_name, session.cookie, session.page_key
    );
    assert_eq!(status(&send_request(&server, "POST", "/logout", &headers).await), "200");
    assert_eq!(status(&send_request(&server, "GET", "/stacks/deploy", &headers).await), "401");
    tokio::time::timeout(Duration::from_secs(5), streaming_user.wait_revoked()).await.unwrap();
}

/// Accepts every credential. Its certificate is valid for `m1` and `::1`.
struct AnyCredential(User);

impl Authenticator for AnyCredential {
    fn is_server_name(&self, name: &str) -> bool {
        ["m1", "::1"].contains(&name)
    }

    fn sign_in(
        &self,
        request: SignInRequest,
        _: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<SignInResponse, tonic::Status>> {
        let mut response = SignInResponse::default();
        if request.set_up_second_factor {
            response.totp_url = "otpauth://totp/ann?secret=AAAA".into();
        } else {
            response.client = Some(Default::default());
            response.browser_token = format!("after-{}", request.browser_token);
        }
        Box::pin(async { Ok(response) })
    }

    fn user(&self, _: String, _: Option<SocketAddr>) -> BoxFuture<'_, Option<User>> {
        Box::pin(async { Some(self.0.clone()) })
    }

    fn single_sign_on(&self) -> BoxFuture<'_, Option<SingleSignOn>> {
        let authorization_url = "https://id.test/auth?client_id=swarm".to_owned();
        Box::pin(async { Some(SingleSignOn { authorization_url, ui_url: "https://m1".into() }) })
    }

    fn ticket_url(&self, _: crate::TicketForm) -> BoxFuture<'_, Result<String, tonic::Status>> {
        Box::pin(async { Err(tonic::Status::unauthenticated("no pass")) })
    }

    fn api_endpoints(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async { vec!["tcp://m1:2376".to_owned()] })
    }
}

fn manager_server() -> Server {
    let (_, user) = test_server();
    Server::new(ServerConfig {
        connection: user.connection.clone(),
        allowed_hosts: Vec::new(),
        deployer: deployer(),
        authenticator: Some(Arc::new(AnyCredential(user))),
    })
}

#[tokio::test(start_paused = true)]
async fn sign_in_rejects_foreign_host_and_origin() {
    let server = manager_server();
    let body = "user=ann&password=p&csr=00";

    for (path, host, origin, expected) in [
        ("/login", "evil.example", "evil.example", "421"),
        ("/login", "evil@m1", "evil@m1", "421"),
        ("/login", "m1:8443", "m1", "403"),
        ("/login", "[::1]:8443", "[::1]:8443", "200"),
        ("/login/certificate", "m1:8443", "evil.example", "403"),
        ("/login/certificate", "m1:8443", "m1:8443", "200"),
        ("/users/invite", "m1:8443", "evil.example", "403"),
        ("/users/invite", "m1:8443", "m1:8443", "401"),
    ] {
        let request = format!(
            "POST {path} HTTP/1.0\r\nHost: {host}\r\nOrigin: https://{origin}\r\nX-Swarm-Page: 1\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        assert_eq!(status(&send_raw(&server, request).await), expected, "{path} {host} {origin}");
    }
}

async fn post_form(server: &Server, path: &str, cookie: &str, body: &str) -> String {
    let request = format!(
        "POST {path} HTTP/1.0\r\nHost: m1\r\nOrigin: https://m1\r\nX-Swarm-Page: 1\r\nCookie: {cookie}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    send_raw(server, request).await
}

#[tokio::test(start_paused = true)]
async fn only_a_complete_sign_in_sets_cookies_and_only_for_this_host() {
    let server = manager_server();

    let step = post_form(&server, "/login", "a=b", "user=ann&set_up_second_factor=true").await;
    assert_eq!(status(&step), "202");
    assert!(step.contains("<svg") && !step.contains("set-cookie"), "{step}");

    let response = post_form(&server, "/login", "__Host-swarm-browser=t1", "user=ann").await;
    let cookies: Vec<&str> =
        response.lines().filter_map(|line| line.strip_prefix("set-cookie: ")).collect();
    assert!(cookies[1].starts_with("__Host-swarm-browser=after-t1;"), "{response}");
    for cookie in cookies {
        let parts = ["__Host-swarm-", "; HttpOnly", "; Secure", "; Path=/"];
        assert!(parts.iter().all(|part| cookie.contains(part)), "{cookie}");
    }
}

#[tokio::test(start_paused = true)]
async fn ended_session_and_mistyped_address_are_explained() {
    let server = manager_server();
    assert_eq!(status(&post_form(&server, "/logout", "a=b", "").await), "200");
    let change = post_form(&server, "/users/invite", "a=b", "").await;
    assert!(change.ends_with("reload the page to sign in again"), "{change}");

    let session = server.0.sessions.open(test_server().1);
    let cookie = format!("Cookie: {}={}", server.0.cookie_name, session.cookie);
    let headers = format!("Host: m1\r\n{cookie}\r\nSec-Fetch-Mode: navigate\r\n");
    let page = send_request(&server, "GET", "/servces", &headers).await;
    assert!(status(&page) == "404" && page.contains("href=\"/\""), "{page}");
}

#[tokio::test(start_paused = true)]
async fn callback_sends_the_code_only_to_loopback() {
    let server = manager_server();

    for (state, expected) in
        [("80.c", Some("http://127.0.0.1:80/?state=80.c&code=a%26b")), ("80@evil.test", None)]
    {
        let path = format!("/login/callback?code=a%26b&state={state}");
        let response = send_request(&server, "GET", &path, "Host: m1\r\n").await;
        assert_eq!(response.lines().find_map(|line| line.strip_prefix("location: ")), expected);
        assert!(!response.contains("set-cookie") && !response.contains("evil"), "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn callback_passes_on_the_reason_of_the_provider_as_text() {
    let server = manager_server();
    let path = "/login/callback?error=invalid_scope&error_description=%3Cb%3E&state=";

    let page = send_request(&server, "GET", &format!("{path}0.c"), "Host: m1\r\n").await;
    assert!(page.contains("invalid_scope: &lt;b&gt;. An admin can choose"), "{page}");
    let redirect = send_request(&server, "GET", &format!("{path}80.c"), "Host: m1\r\n").await;
    assert!(redirect.contains("location: http://127.0.0.1:80/?state=80.c&error=the"), "{redirect}");
}
