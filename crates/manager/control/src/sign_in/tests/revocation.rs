//! A revocation concerns a person, and signing out concerns one session.

use swarm_api::Person;
use swarm_api::id::Id;
use swarm_rpc::SignOutRequest;

use super::*;

/// Starts two sessions of the subject 42, and one of another subject.
async fn start_sessions(service: &SignInService) -> Vec<ApiClient> {
    let issuer = add_job_provider(service).await;
    let mut sessions = Vec::new();
    for changes in [json!({"jti": "1"}), json!({"jti": "2"}), json!({"sub": "43"})] {
        sessions.push(sign_in(service, with_token(&issuer.sign(&changes))).await.0.unwrap());
    }
    sessions
}

fn are_live(service: &SignInService, sessions: &[ApiClient]) -> Vec<bool> {
    let view = service.context.store.view();
    sessions.iter().map(|session| view.client(&session.id).is_some()).collect()
}

async fn record(service: &SignInService, id: &str, name: &str, provider_id: &str) -> u64 {
    let now = service.context.clock.now();
    service.context.write(|tx| people::record(tx, id, name, provider_id, now)).await.unwrap()
}

fn generation(service: &SignInService, id: &str) -> u64 {
    service.context.store.view().get::<Person>(Id::new(id)).unwrap().generation
}

#[tokio::test]
async fn revoking_one_session_ends_all_of_the_person() {
    let service = service().await;
    let sessions = start_sessions(&service).await;
    let id = people::sso_id("p1", "42");
    assert_eq!(record(&service, &id, "ci:42", "p1").await, 0);
    let view = service.context.store.view();
    assert_eq!(api_client::describe(&view, &sessions[0].id), "user ci:42");

    remove(&service, &sessions[0].id).await;

    assert_eq!(are_live(&service, &sessions), [false, false, true]);
    assert_eq!(record(&service, &id, "ci:42", "p1").await, 1);
}

#[tokio::test]
async fn signing_out_ends_only_the_own_session() {
    let service = service().await;
    let sessions = start_sessions(&service).await;
    let mut context = service.context.clone();
    context.client = Some(sessions[0].clone());

    people::sign_out(&context, SignOutRequest {}).await.unwrap();

    assert_eq!(are_live(&service, &sessions), [false, true, true]);
}

#[tokio::test]
async fn person_without_a_role_is_revoked_by_name_and_with_the_provider() {
    let service = service().await;
    add_job_provider(&service).await;
    record(&service, "v1", "ci:vera", "p1").await;
    record(&service, "v2", "ci:vince", "p1").await;

    remove(&service, "ci:vera").await;
    assert_eq!([generation(&service, "v1"), generation(&service, "v2")], [1, 0]);

    remove(&service, "ci").await;
    assert_eq!(generation(&service, "v2"), 1);
}

#[tokio::test]
async fn reset_and_removal_raise_the_generation_of_a_user() {
    let service = service().await;
    invite(&service).await;
    let id = clients(&service)[0].id.clone();
    record(&service, &id, "ann", "").await;

    user::reset(&service.context, ResetUserRequest { name: "ann".into() }).await.unwrap();
    assert_eq!(generation(&service, &id), 1);
    remove(&service, "ann").await;
    assert_eq!(generation(&service, &id), 2);
}
