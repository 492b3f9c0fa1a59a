//! The code flow, against a provider on loopback that is as strict as Okta.

use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::RemoteAccess;
use swarm_rpc::{ListIdentityProvidersRequest, SetIdentityProviderRequest, SignInReport};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use super::*;

const VERIFIER: &str = "a-verifier-that-has-at-least-forty-three-characters";

/// The part of a provider that a test can change.
pub(super) struct Behavior {
    issuer: String,
    key: Issuer,
    auth_method: &'static str,
    secret: &'static str,
    pub user_info: Value,
}

pub(super) struct Provider {
    pub behavior: Arc<Mutex<Behavior>>,
    _server: AbortOnDropHandle<()>,
}

impl Behavior {
    fn respond(&self, head: &str, body: &str) -> (u16, Value) {
        let issuer = &self.issuer;
        match head.split(' ').nth(1).unwrap() {
            "/token" => self.token(head, body),
            "/keys" => (200, json!(self.key.keys())),
            "/me" if head.contains("Bearer access") && !self.user_info.is_null() => {
                (200, self.user_info.clone())
            }
            "/me" => (403, json!({"error": "insufficient_scope"})),
            _ => {
                let document = json!({
                    "issuer": issuer, "jwks_uri": format!("{issuer}/keys"),
                    "authorization_endpoint": format!("{issuer}/authorize"),
                    "token_endpoint": format!("{issuer}/token"),
                    "userinfo_endpoint": format!("{issuer}/me"),
                    "scopes_supported": ["openid", "groups"],
                    "token_endpoint_auth_methods_supported": [self.auth_method],
                });
                (200, document)
            }
        }
    }

    fn token(&self, head: &str, body: &str) -> (u16, Value) {
        let basic =
            base64::engine::general_purpose::STANDARD.encode(format!("swarm:{}", self.secret));
        let is_authenticated = match self.auth_method {
            "client_secret_basic" => head.contains(&basic) && !body.contains("client_id"),
            _ => {
                body.contains(&format!("client_secret={}", self.secret)) && !head.contains("Basic")
            }
        };
        if !is_authenticated || !body.contains(VERIFIER) {
            return (
                401,
                json!({"error": "invalid_client", "error_description": "it has expired"}),
            );
        }

        let jti = swarm_api::id::random_id();
        let token =
            self.key.sign(&json!({"iss": self.issuer, "nonce": sha256(VERIFIER), "jti": jti}));
        (200, json!({"access_token": "access", "token_type": "Bearer", "id_token": token}))
    }
}

async fn serve(stream: TcpStream, behavior: &Mutex<Behavior>) {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();

    let (status, json) = behavior.lock().respond(&head, &String::from_utf8(body).unwrap());
    let json = json.to_string();
    let headers = format!("content-type: application/json\r\ncontent-length: {}", json.len());
    let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n{headers}\r\n\r\n{json}");
    stream.write_all(response.as_bytes()).await.unwrap();
}

/// Gives the web UI a hostname, and adds the provider `corp`, whose group `ops` are admins.
pub(super) async fn add_provider(service: &SignInService, scopes: &[&str]) -> Provider {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let behavior = Arc::new(Mutex::new(Behavior {
        issuer: issuer.clone(),
        key: Issuer::new(),
        auth_method: "client_secret_basic",
        secret: "s3cret",
        user_info: json!({"sub": "42", "preferred_username": "ann", "groups": ["ops"]}),
    }));
    let shared = Arc::clone(&behavior);
    let server = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            serve(stream, &shared).await;
        }
    });

    let mut cluster = stored(service);
    let access = RemoteAccess { ui_host: "ui.test".into(), ui_port: 8443, ..Default::default() };
    cluster.spec.get_or_insert_default().remote_access = Some(access);
    let now = service.context.clock.now();
    service.context.store.transact(now, |tx| tx.update(cluster.clone())).await.unwrap();

    let provider = IdentityProvider {
        name: "corp".into(),
        issuer,
        audience: "swarm".into(),
        client_secret: "s3cret".into(),
        rules: vec![rule("admin", &[], "groups", "ops"), rule("admin", &[], "email", "a@b.test")],
        ..IdentityProvider::default()
    };
    let scopes = scopes.iter().copied().map(String::from).collect();
    let request = SetIdentityProviderRequest { provider: Some(provider), scopes };
    provider::set(&service.context, request).await.unwrap();
    Provider { behavior, _server: AbortOnDropHandle::new(server) }
}

pub(super) fn with_code() -> SignInRequest {
    SignInRequest { code: "c".into(), verifier: VERIFIER.into(), ..Default::default() }
}

async fn last_report(service: &SignInService) -> SignInReport {
    let listed = provider::list(&service.context, ListIdentityProvidersRequest {}).await;
    listed.unwrap().reports.remove(0)
}

#[tokio::test]
async fn signs_in_with_the_groups_of_user_info_and_either_kind_of_client_authentication() {
    let service = service().await;
    let provider = add_provider(&service, &[]).await;

    for method in ["client_secret_basic", "client_secret_post"] {
        provider.behavior.lock().auth_method = method;
        let client = sign_in(&service, with_code()).await.0.unwrap();
        assert_eq!((client.name.as_str(), client.role()), ("corp:ann+73475cb4", ClientRole::Admin));
    }

    let report = last_report(&service).await;
    assert_eq!(report.claims["groups"], r#"["ops"]"#);
    assert_eq!(report.matching_rules, [rule("admin", &[], "groups", "ops")]);
}

#[tokio::test]
async fn accepts_a_new_signing_key_at_once() {
    let service = service().await;
    let provider = add_provider(&service, &[]).await;
    sign_in(&service, with_code()).await.0.unwrap();

    provider.behavior.lock().key = Issuer::new();
    sign_in(&service, with_code()).await.0.unwrap();
}

#[tokio::test]
async fn rejection_has_the_reason() {
    let service = service().await;
    let provider = add_provider(&service, &[]).await;

    for (user_info, expected) in [
        (json!({"sub": "42", "email": "a@b.test"}), "has not verified the email address"),
        (json!({"sub": "42", "_claim_names": {"groups": "src1"}}), "there are too many"),
        (json!({"sub": "43", "groups": ["ops"]}), "its sub differs"),
        (Value::Null, "403 Forbidden: insufficient_scope"),
    ] {
        provider.behavior.lock().user_info = user_info;
        let status = sign_in(&service, with_code()).await.0.unwrap_err();
        assert!(status.message().contains(expected), "{status}");
    }

    provider.behavior.lock().secret = "newer";
    let status = sign_in(&service, with_code()).await.0.unwrap_err();
    assert!(status.message().ends_with("invalid_client: it has expired"), "{status}");
    assert!(last_report(&service).await.error.ends_with("it has expired"));
}

#[tokio::test]
async fn chosen_scopes_replace_the_default_ones() {
    for (scopes, expected) in
        [(&[][..], "=openid+email+profile+groups"), (&["email", "openid"][..], "=openid+email")]
    {
        let service = service().await;
        let _provider = add_provider(&service, scopes).await;
        let view = service.context.store.view();
        let url = &view.provider_for_people().unwrap().1.authorization_url;
        assert!(url.ends_with(expected), "{url}");
    }
}
