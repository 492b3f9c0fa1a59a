use std::sync::Arc;
use std::sync::atomic::Ordering;

use swarm_client::Client;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use super::door::Proof;
use super::*;

/// A server whose managers never answer.
fn site() -> (Site, User) {
    let line = Line::new(Arc::new(|| Client::new("/nonexistent".into())));
    let hosts = vec!["127.0.0.1:1".to_owned()];
    let site = Site::new(SiteConfig { line: line.clone(), hosts, deploy: None, door: None });
    (site, User::new("ann".into(), line))
}

async fn ask(site: &Site, method: &str, path: &str, headers: &str) -> String {
    send(site, format!("{method} {path} HTTP/1.0\r\n{headers}\r\n")).await
}

async fn send(site: &Site, request: String) -> String {
    let (mut browser, server) = duplex(64 << 10);
    let site = site.clone();
    tokio::spawn(async move { site.converse(server, None, Busy::default()).await });
    browser.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    browser.read_to_string(&mut answer).await.unwrap();
    answer
}

fn status(answer: &str) -> &str {
    answer.split(' ').nth(1).unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_who_is_logged_in_and_comes_from_a_page_of_this_server_is_answered() {
    let (site, user) = site();
    let entered = ask(&site, "GET", &site.invite(user), "Host: 127.0.0.1:1\r\n").await;
    let cookie = entered.split("set-cookie: ").nth(1).and_then(|rest| rest.split(';').next());
    let own = format!("Host: 127.0.0.1:1\r\nCookie: a=b; {}\r\n", cookie.unwrap());
    let key = entered.split("data-page-key=\"").nth(1).unwrap().split('"').next().unwrap();
    let from = |origin: &str| format!("{own}Origin: http://{origin}\r\nX-Swarm-Page: {key}\r\n");
    let upgrade = format!("{own}Connection: Upgrade\r\nUpgrade: websocket\r\n");
    for (method, path, headers, expected) in [
        ("GET", "/deploy", own.clone(), "200"),
        ("GET", "/deploy", "Host: 127.0.0.1:1\r\n".to_owned(), "401"),
        ("GET", "/deploy", own.replace("127.0.0.1", "evil.example"), "421"),
        ("POST", "/nowhere", from("127.0.0.1:1"), "404"),
        ("POST", "/nowhere", from("evil.example"), "403"),
        ("POST", "/nowhere", own.clone(), "403"),
        ("POST", "/deploy", from("127.0.0.1:1").replace(key, "1"), "403"),
        ("GET", "/terminal/x", upgrade, "403"),
    ] {
        let answer = ask(&site, method, path, &headers).await;
        assert_eq!(status(&answer), expected, "{method} {path} {headers}: {answer}");
        assert!(answer.contains("content-security-policy: default-src 'none'"), "{answer}");
    }
}

#[tokio::test(start_paused = true)]
async fn who_has_only_the_cookie_sees_what_everybody_sees_and_does_nothing() {
    let (site, user) = site();
    let session = site.0.sessions.open(user);
    let cookie = format!("Cookie: {}={}\r\n", site.0.cookie, session.cookie);
    let own = format!("Host: 127.0.0.1:1\r\nOrigin: http://127.0.0.1:1\r\n{cookie}");
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
    for (method, path, more, is_refused) in [
        ("GET", "/deploy", "", false),
        ("GET", "/panel/audit", "", true),
        ("GET", "/panel/settings/web", "", true),
        ("GET", "/log?service=web", "", true),
        ("GET", "/log?service=web&key=k1", "", false),
        ("POST", "/logout", "X-Swarm-Page: \r\n", true),
        ("POST", "/nowhere", "X-Swarm-Page: 1\r\n", true),
        ("POST", "/nowhere", "X-Swarm-Page: k1\r\n", false),
        ("GET", "/terminal/x", upgrade, true),
        ("GET", "/terminal/x?key=k1", upgrade, false),
    ] {
        let [path, more] = [path, more].map(|text| text.replace("k1", &session.page_key));
        let answer = ask(&site, method, &path, &format!("{own}{more}")).await;
        assert_eq!(status(&answer) == "403", is_refused, "{method} {path} {more}: {answer}");
    }
}

/// Whether the connection keeps its place while this is answered.
async fn keeps_its_place(site: &Site, path: &str, cookie: &str) -> bool {
    let (mut browser, server) = duplex(64 << 10);
    let (site, busy) = (site.clone(), Busy::default());
    let held = busy.clone();
    tokio::spawn(async move { site.converse(server, None, held).await });
    let request = format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1:1\r\nCookie: {cookie}\r\n\r\n");
    browser.write_all(request.as_bytes()).await.unwrap();
    browser.read_exact(&mut [0; 12]).await.unwrap();
    busy.0.load(Ordering::Relaxed)
}

#[tokio::test(start_paused = true)]
async fn only_who_is_logged_in_keeps_others_from_his_place() {
    let (site, user) = site();
    let cookie = format!("{}={}", site.0.cookie, site.0.sessions.open(user).cookie);
    let listen = "/live?page=/&state=x";
    assert!(keeps_its_place(&site, listen, &cookie).await);
    assert!(!keeps_its_place(&site, listen, "a=b").await);
    assert!(!keeps_its_place(&site, "/login", &cookie).await);
}

#[tokio::test(start_paused = true)]
async fn who_has_many_terminals_is_told_that_he_gets_no_more() {
    let (site, user) = site();
    let _open: Vec<_> = std::iter::from_fn(|| site.0.terminals.take(&user.name)).collect();
    let session = site.0.sessions.open(user);
    let (cookie, key) = (format!("{}={}", site.0.cookie, session.cookie), session.page_key);
    let (mut browser, server) = duplex(64 << 10);
    tokio::spawn(async move { site.converse(server, None, Busy::default()).await });
    let request = format!(
        "GET /terminal/x?key={key} HTTP/1.1\r\nHost: 127.0.0.1:1\r\nOrigin: http://127.0.0.1:1\r\n\
         Cookie: {cookie}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    );
    browser.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    browser.read_to_end(&mut answer).await.unwrap();
    let answer = String::from_utf8_lossy(&answer);
    assert!(answer.ends_with("64 terminals are open in your name: close one first"), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn a_page_comes_also_while_no_manager_answers() {
    let (site, user) = site();
    let session = site.0.sessions.open(user).cookie;
    let own = format!("Host: 127.0.0.1:1\r\nCookie: {}={session}\r\n", site.0.cookie);
    let answer = ask(&site, "GET", "/services", &own).await;
    assert!(status(&answer) == "200" && answer.contains("data-state="), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn logout_invalidates_the_session_and_closes_its_streams() {
    let (site, user) = site();
    let session = site.0.sessions.open(user);
    let streaming = site.0.sessions.authenticate(&session.cookie, "").unwrap().user;
    let headers = format!(
        "Host: 127.0.0.1:1\r\nOrigin: http://127.0.0.1:1\r\nCookie: {}={}\r\nX-Swarm-Page: {}\r\n",
        site.0.cookie, session.cookie, session.page_key
    );
    assert_eq!(status(&ask(&site, "POST", "/logout", &headers).await), "200");
    assert_eq!(status(&ask(&site, "GET", "/deploy", &headers).await), "401");
    tokio::time::timeout(Duration::from_secs(5), streaming.refused()).await.unwrap();
}

/// Accepts every signature. Its certificate is valid for `m1` and `::1`.
struct AnySignature(User);

impl Door for AnySignature {
    fn is_server_name(&self, name: &str) -> bool {
        ["m1", "::1"].contains(&name)
    }

    fn admit(&self, _: &Proof, _: Option<SocketAddr>) -> Result<User, String> {
        Ok(self.0.clone())
    }
}

#[tokio::test(start_paused = true)]
async fn a_login_cannot_be_replayed_or_sent_with_a_foreign_host() {
    let (_, user) = site();
    let (line, door) = (user.line.clone(), Arc::new(AnySignature(user)));
    let site = Site::new(SiteConfig { line, hosts: Vec::new(), deploy: None, door: Some(door) });
    let response = ask(&site, "GET", "/login/challenge", "Host: [::1]:8443\r\n").await;
    let challenge = response.split_once("\r\n\r\n").unwrap().1;
    let body = format!("certificate=c&signature=00&challenge={challenge}");
    for (host, expected) in
        [("evil.example", "421"), ("evil@m1", "421"), ("m1:8443", "200"), ("m1:8443", "403")]
    {
        let request = format!(
            "POST /login HTTP/1.0\r\nHost: {host}\r\nOrigin: https://{host}\r\nX-Swarm-Page: 1\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        assert_eq!(status(&send(&site, request).await), expected, "{host}");
    }
}
