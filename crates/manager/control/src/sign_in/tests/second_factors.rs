//! Setting up, using, requiring and recovering a second factor.

use swarm_rpc::RequireSecondFactorRequest;
use totp_rs::{Builder, Secret};

use super::*;

/// Returns the code of an authenticator whose clock is `steps` ahead.
fn code(service: &SignInService, secret: &str, steps: u64) -> String {
    let totp = Builder::new().with_secret(Secret::try_from_base32(secret).unwrap());
    let now = service.context.clock.system_time().duration_since(std::time::UNIX_EPOCH).unwrap();
    totp.build_noncompliant().generate(now.as_secs() + 30 * steps).to_string()
}

fn with_code(totp_code: &str) -> SignInRequest {
    SignInRequest { totp_code: totp_code.into(), ..with_password("ann", PASSWORD) }
}

/// Repeats `request` with the secret that it is offered. Returns that secret and the last response.
async fn set_up(service: &SignInService, request: SignInRequest) -> (String, SignInResponse) {
    let offer = respond(service, request.clone()).await.unwrap();
    assert!(offer.client.is_none() && offer.browser_token.is_empty());
    assert!(offer.totp_url.starts_with("otpauth://totp/Swarm:ann?secret="));

    let secret = offer.totp_secret;
    let request = SignInRequest { new_totp_secret: secret.clone(), ..request };
    respond(service, request.clone()).await.unwrap_err();
    let request = SignInRequest { totp_code: code(service, &secret, 0), ..request };
    (secret, respond(service, request).await.unwrap())
}

async fn require(service: &SignInService) -> Vec<String> {
    let request = RequireSecondFactorRequest { required: true };
    user::require_second_factor(&service.context, request).await.unwrap().signed_out
}

/// Returns a cluster that requires a second factor, and the setup of the user `ann`.
async fn service_with_factor() -> (SignInService, String, SignInResponse) {
    let service = service().await;
    require(&service).await;
    let link = invite(&service).await;
    let (secret, response) = set_up(&service, with_link(&link, PASSWORD)).await;
    (service, secret, response)
}

#[tokio::test]
async fn needs_the_password_and_a_fresh_code() {
    let (service, secret, _) = service_with_factor().await;
    let response = respond(&service, with_code("")).await.unwrap();
    assert!(response.needs_totp_code && response.client.is_none());
    assert!(response.totp_secret.is_empty() && response.browser_token.is_empty());

    let [used, next, late] = [0, 1, 2].map(|steps| code(&service, &secret, steps));
    respond(&service, with_code(&used)).await.unwrap_err();
    let (result, object) = sign_in(&service, with_code(&late)).await;
    assert!(result.is_err() && object == "user ann (second factor)", "{object}");
    let without_password = SignInRequest { password: "wrong".into(), ..with_code(&next) };
    respond(&service, without_password).await.unwrap_err();

    assert!(respond(&service, with_code(&next)).await.unwrap().client.is_some());
    let status = respond(&service, with_code(&next)).await.unwrap_err();
    assert!(status.message().contains("already used"), "{status}");
}

#[tokio::test]
async fn password_alone_does_not_replace_the_factor() {
    let (service, _, _) = service_with_factor().await;
    let own_secret = "A".repeat(32);
    let request = SignInRequest {
        new_totp_secret: own_secret.clone(),
        ..with_code(&code(&service, &own_secret, 1))
    };

    for request in [
        SignInRequest { set_up_second_factor: true, ..request.clone() },
        SignInRequest { recovery_code: "guess".into(), ..request.clone() },
        request,
    ] {
        assert_eq!(respond(&service, request).await.unwrap_err().code(), Code::PermissionDenied);
    }
}

#[tokio::test]
async fn recovery_code_replaces_the_factor_once_and_a_reset_removes_it() {
    let (service, old_secret, first) = service_with_factor().await;
    let recovery = SignInRequest { recovery_code: first.recovery_code, ..with_code("") };

    let (_, second) = set_up(&service, recovery.clone()).await;
    assert_ne!(second.client.unwrap().digest, first.client.unwrap().digest);
    respond(&service, recovery).await.unwrap_err();
    respond(&service, with_code(&code(&service, &old_secret, 1))).await.unwrap_err();

    let reset = user::reset(&service.context, ResetUserRequest { name: "ann".into() });
    let link = reset.await.unwrap().link;
    assert!(set_up(&service, with_link(&link, PASSWORD)).await.1.client.is_some());
}

#[tokio::test]
async fn requirement_signs_out_the_users_without_a_factor() {
    let service = service().await;
    let link = invite(&service).await;
    let user = sign_in(&service, with_link(&link, PASSWORD)).await.0.unwrap();

    assert_eq!(require(&service).await, ["ann"]);
    assert_ne!(clients(&service)[0].digest, user.digest);

    set_up(&service, with_code("")).await;
    assert!(require(&service).await.is_empty());
}

#[tokio::test]
async fn wrong_codes_lock_out_only_unknown_browsers() {
    let (service, secret, first) = service_with_factor().await;
    let id = first.client.unwrap().id;
    let mut credential = service.context.store.view().credential(&id).unwrap().clone();
    credential.second_factor.as_mut().unwrap().failures = second_factor::MAX_FAILURES - 1;
    service.context.write(|tx| Ok(tx.put_credential(&id, credential.clone())?)).await.unwrap();
    respond(&service, with_code("1")).await.unwrap_err();

    let request = with_code(&code(&service, &secret, 1));
    let status = respond(&service, request.clone()).await.unwrap_err();
    assert!(status.message().contains("too many wrong codes"), "{status}");

    let request = SignInRequest { browser_token: first.browser_token, ..request };
    assert!(respond(&service, request).await.unwrap().client.is_some());
}
