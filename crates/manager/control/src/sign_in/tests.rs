mod known_browsers;
mod migration;
mod revocation;
mod second_factors;
mod single_sign_on;
mod sites;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use jsonwebtoken::jwk::{Jwk, JwkSet};
use jsonwebtoken::{Algorithm, EncodingKey, Header, get_current_timestamp};
use serde_json::{Value, json};
use swarm_api::{ApiClient, ClientRole, Cluster, IdentityProvider, SignInRule};
use swarm_controller::clock::Clock;
use swarm_rpc::{InviteUserRequest, RemoveApiClientRequest, ResetUserRequest};
use tonic::Code;

use super::*;
use crate::api_client;
use crate::testing::test_context;

const PASSWORD: &str = "correct horse battery";

async fn service() -> SignInService {
    SignInService::new(&Control::from(test_context().await))
}

/// Returns the client or the status, and the object of the audit event.
async fn sign_in(
    service: &SignInService,
    request: SignInRequest,
) -> (Result<ApiClient, Status>, String) {
    let audit = ObjectName::default();
    let mut request = Request::new(request);
    request.extensions_mut().insert(audit.clone());

    let result = service.sign_in(request).await;
    (result.map(|response| response.into_inner().client.unwrap()), audit.get().to_owned())
}

async fn respond(
    service: &SignInService,
    request: SignInRequest,
) -> Result<SignInResponse, Status> {
    service.sign_in(Request::new(request)).await.map(Response::into_inner)
}

fn clients(service: &SignInService) -> Vec<ApiClient> {
    service.context.store.view().clients().cloned().collect()
}

/// Stores the provider for jobs, and returns its signing key.
async fn add_job_provider(service: &SignInService) -> Issuer {
    let issuer = Issuer::new();
    let provider = job_provider();
    let now = service.context.clock.system_time();
    service.context.write(|tx| provider::store(tx, "p1", &provider, now)).await.unwrap();
    service.keys.insert(&provider.jwks_url, issuer.keys());
    issuer
}

fn with_password(user: &str, password: &str) -> SignInRequest {
    SignInRequest { user: user.into(), password: password.into(), ..Default::default() }
}

fn with_link(link: &str, password: &str) -> SignInRequest {
    let invitation = link.split_once('#').unwrap().1.to_owned();
    SignInRequest { invitation, password: password.into(), ..Default::default() }
}

fn with_token(token: &str) -> SignInRequest {
    SignInRequest { id_token: token.into(), ..Default::default() }
}

async fn invite(service: &SignInService) -> String {
    let request = InviteUserRequest { name: "ann".into(), ..Default::default() };
    user::invite(&service.context, request).await.unwrap().link
}

fn stored(service: &SignInService) -> Cluster {
    service.context.store.view().cluster().cloned().unwrap()
}

async fn remove(service: &SignInService, name: &str) {
    let request = RemoveApiClientRequest { client: name.into() };
    api_client::remove(&service.context, request).await.unwrap();
}

#[tokio::test]
async fn invitation_works_once_and_sets_the_password() {
    let service = service().await;
    let link = invite(&service).await;
    sign_in(&service, with_password("ann", "")).await.0.unwrap_err();
    sign_in(&service, with_link(&link, "short")).await.0.unwrap_err();

    let invited = sign_in(&service, with_link(&link, PASSWORD)).await.0.unwrap();
    sign_in(&service, with_link(&link, "another long password")).await.0.unwrap_err();

    let (user, object) = sign_in(&service, with_password("ann", PASSWORD)).await;
    assert_eq!((user.unwrap().digest, object.as_str()), (invited.digest, "user ann"));

    let (wrong, object) = sign_in(&service, with_password("ann", "wrong")).await;
    assert_eq!(object, "user ann");
    let (unknown, object) = sign_in(&service, with_password(PASSWORD, "wrong")).await;
    assert_eq!(object, "unknown user");
    assert_eq!(wrong.unwrap_err().message(), unknown.unwrap_err().message());
}

#[tokio::test]
async fn invitation_expires() {
    let mut service = service().await;
    let link = invite(&service).await;

    let later = service.context.clock.system_time() + Duration::from_secs(3 * 24 * 3600);
    service.context.clock = Clock::new(move || later);
    let status = sign_in(&service, with_link(&link, PASSWORD)).await.0.unwrap_err();
    assert!(status.message().contains("expired"), "{status}");
}

#[tokio::test]
async fn link_can_be_checked_without_using_it() {
    let mut service = service().await;
    let link = invite(&service).await;
    assert!(respond(&service, with_link(&link, "")).await.unwrap().client.is_none());
    let status = async |service: &SignInService| {
        let response = people::list(&service.context, Default::default()).await.unwrap();
        response.people[0].status()
    };
    assert_eq!(status(&service).await, "invited");

    let later = service.context.clock.system_time() + Duration::from_secs(3 * 24 * 3600);
    service.context.clock = Clock::new(move || later);
    let error = respond(&service, with_link(&link, "")).await.unwrap_err();
    assert_eq!(error.code(), Code::PermissionDenied);
    assert_eq!(status(&service).await, "invitation expired");
}

#[tokio::test]
async fn invitation_explains_an_email_address_and_an_unknown_stack() {
    let service = service().await;
    let request = InviteUserRequest { name: "ann@example.com".into(), ..Default::default() };
    let error = user::invite(&service.context, request).await.unwrap_err();
    assert!(error.to_string().contains("cannot be an email address"), "{error}");

    let request = InviteUserRequest {
        name: "ann".into(),
        role: ClientRole::Operator.into(),
        stacks: vec!["shpo".into()],
        ..Default::default()
    };
    let notes = user::invite(&service.context, request).await.unwrap().notes;
    assert!(notes[1].starts_with("Stack shpo does not exist yet"), "{notes:?}");

    let request = RemoveApiClientRequest { client: "ann".into() };
    let notes = api_client::remove(&service.context, request).await.unwrap().notes;
    assert!(notes[0].contains("swarmctl stack policy rm shpo"), "{notes:?}");
}

#[tokio::test]
async fn reset_and_removal_end_passwords_links_and_sessions() {
    let service = service().await;
    let link = invite(&service).await;
    let user = sign_in(&service, with_link(&link, PASSWORD)).await.0.unwrap();

    let request = ResetUserRequest { name: "ann".into() };
    let link = user::reset(&service.context, request).await.unwrap().link;
    assert_ne!(clients(&service)[0].digest, user.digest);
    sign_in(&service, with_password("ann", PASSWORD)).await.0.unwrap_err();

    remove(&service, "ann").await;
    sign_in(&service, with_link(&link, PASSWORD)).await.0.unwrap_err();
    assert!(service.context.store.view().credential(&user.id).is_none());
}

#[tokio::test]
async fn attempts_beyond_the_limit_are_neither_verified_nor_recorded() {
    let service = service().await;
    let link = invite(&service).await;
    for _ in 0..attempts::MAX_PER_ADDRESS {
        sign_in(&service, with_link("#guess", PASSWORD)).await.0.unwrap_err();
    }

    let (result, object) = sign_in(&service, with_link(&link, PASSWORD)).await;
    assert_eq!((result.unwrap_err().code(), object.as_str()), (Code::ResourceExhausted, ""));
}

/// The signing key of a provider.
struct Issuer(EncodingKey);

impl Issuer {
    fn new() -> Self {
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &SystemRandom::new()).unwrap();
        Self(EncodingKey::from_ec_der(key.as_ref()))
    }

    fn keys(&self) -> JwkSet {
        JwkSet { keys: vec![Jwk::from_encoding_key(&self.0, Algorithm::ES256).unwrap()] }
    }

    fn sign(&self, changes: &Value) -> String {
        jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims(changes), &self.0).unwrap()
    }
}

/// Returns valid claims, with those of `changes` replaced.
fn claims(changes: &Value) -> Value {
    let mut claims = json!({
        "iss": "https://id.test", "aud": "swarm", "sub": "42", "nonce": "n",
        "exp": get_current_timestamp() + 3600, "repository_id": "7",
    });
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    claims
}

fn rule(role: &str, stacks: &[&str], claim: &str, value: &str) -> SignInRule {
    SignInRule {
        role: role.into(),
        stacks: stacks.iter().map(|stack| (*stack).to_owned()).collect(),
        claims: [(claim.to_owned(), value.to_owned())].into(),
    }
}

fn job_provider() -> IdentityProvider {
    IdentityProvider {
        name: "ci".into(),
        issuer: "https://id.test".into(),
        audience: "swarm".into(),
        for_jobs: true,
        jwks_url: "https://id.test/keys".into(),
        rules: vec![rule("operator", &["shop"], "repository_id", "7")],
        ..IdentityProvider::default()
    }
}

#[test]
fn rejects_each_defect_of_a_token() {
    let issuer = Issuer::new();
    let verify = |token: &str| id_token::verify(token, &job_provider(), &issuer.keys(), Some("n"));
    assert!(verify(&issuer.sign(&json!({}))).is_ok());

    let now = get_current_timestamp();
    for changes in [
        json!({"aud": "other"}),
        json!({"aud": null}),
        json!({"aud": ["swarm", "other"], "azp": "other"}),
        json!({"iss": "https://evil.test"}),
        json!({"iss": null}),
        json!({"nonce": "other"}),
        json!({"nonce": null}),
        json!({"exp": now - 600}),
        json!({"exp": null}),
        json!({"nbf": now + 600}),
    ] {
        assert!(verify(&issuer.sign(&changes)).is_err(), "{changes}");
    }

    assert!(verify(&Issuer::new().sign(&json!({}))).is_err());
    let payload = URL_SAFE_NO_PAD.encode(claims(&json!({})).to_string());
    let unsigned = format!("{}.{payload}.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#));
    assert!(verify(&unsigned).is_err());
}

#[test]
fn rejects_hmac_even_with_a_published_key() {
    let key = EncodingKey::from_secret(&[7; 32]).unwrap();
    let keys = JwkSet { keys: vec![Jwk::from_encoding_key(&key, Algorithm::HS256).unwrap()] };
    let header = Header::new(Algorithm::HS256);
    let token = jsonwebtoken::encode(&header, &claims(&json!({})), &key).unwrap();

    let result = id_token::verify(&token, &job_provider(), &keys, None);
    assert!(matches!(result, Err(id_token::TokenError::Algorithm(_))));
}

#[test]
fn highest_role_of_the_matching_rules_applies() {
    let rules = [
        rule("viewer", &[], "groups", "staff"),
        rule("operator", &["shop"], "groups", "shop"),
        rule("operator", &["blog"], "groups", "blog"),
        rule("admin", &[], "email", "ann@example.com"),
    ];
    let access = |changes: Value| {
        serde_json::from_value::<super::claims::Claims>(claims(&changes)).unwrap().access(&rules)
    };

    let stacks = vec!["blog".to_owned(), "shop".to_owned()];
    let operator = Some((ClientRole::Operator, stacks));
    assert_eq!(access(json!({"groups": ["staff", "shop", "blog"]})), operator);
    assert_eq!(access(json!({"groups": ["staffing"]})), None);

    assert_eq!(access(json!({"email": "ann@example.com"})), None);
    let verified = json!({"email": "ann@example.com", "email_verified": true, "groups": "shop"});
    assert_eq!(access(verified), Some((ClientRole::Admin, Vec::new())));
}

#[test]
fn rejects_rules_that_strangers_could_match() {
    let is_valid = |rule| {
        provider::validate(&IdentityProvider { rules: vec![rule], ..job_provider() }).is_ok()
    };

    assert!(is_valid(rule("admin", &[], "repository_id", "7")));
    assert!(is_valid(rule("admin", &[], "sub", "repo:acme@1/shop@7:ref:refs/heads/main")));
    for (claim, value) in [
        ("ref", "refs/heads/main"),
        ("actor_id", "1"),
        ("sub", "repo:acme/shop:ref:refs/heads/a@b"),
        ("sub", "project_path:acme/shop:ref_type:branch:ref:main"),
    ] {
        assert!(!is_valid(rule("admin", &[], claim, value)), "{claim}={value}");
    }
    assert!(!is_valid(SignInRule { role: "viewer".into(), ..SignInRule::default() }));
}

#[tokio::test]
async fn stored_rule_that_strangers_could_match_gives_no_role() {
    let service = service().await;
    let issuer = add_job_provider(&service).await;
    let old =
        IdentityProvider { rules: vec![rule("admin", &[], "actor_id", "1")], ..job_provider() };
    let now = service.context.clock.system_time();
    service.context.write(|tx| provider::store(tx, "p2", &old, now)).await.unwrap();

    let token = issuer.sign(&json!({"actor_id": "1"}));
    let status = sign_in(&service, with_token(&token)).await.0.unwrap_err();
    assert!(status.message().contains("a matching rule is disabled"), "{status}");
}

#[tokio::test]
async fn job_token_works_once_and_its_session_ends_with_the_provider() {
    let service = service().await;
    let issuer = add_job_provider(&service).await;
    assert!(stored(&service).stack_policies["shop"].had_operators);

    let foreign = issuer.sign(&json!({"repository_id": "8"}));
    sign_in(&service, with_token(&foreign)).await.0.unwrap_err();

    let exp = get_current_timestamp() + 3600;
    let token = issuer.sign(&json!({"exp": exp}));
    let (client, object) = sign_in(&service, with_token(&token)).await;
    assert_eq!(object, "user ci:42");
    assert_eq!(client.unwrap().stacks, ["shop"]);

    // ECDSA gives the same claims another signature.
    for replayed in [token, issuer.sign(&json!({"exp": exp}))] {
        let status = sign_in(&service, with_token(&replayed)).await.0.unwrap_err();
        assert!(status.message().contains("already used"), "{status}");
    }

    assert_eq!(clients(&service).len(), 2);
    remove(&service, "ci").await;
    assert!(clients(&service).is_empty());
}
