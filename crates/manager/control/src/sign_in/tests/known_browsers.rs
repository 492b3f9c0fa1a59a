//! The guesses of others do not lock out a browser that has signed in before.

use super::*;

fn from_browser(token: &str) -> SignInRequest {
    SignInRequest { browser_token: token.into(), ..with_password("ann", PASSWORD) }
}

#[tokio::test]
async fn only_the_token_of_the_current_password_escapes_a_lockout() {
    let service = service().await;
    let link = invite(&service).await;
    let old = respond(&service, with_link(&link, PASSWORD)).await.unwrap().browser_token;
    let reset = user::reset(&service.context, ResetUserRequest { name: "ann".into() });
    let link = reset.await.unwrap().link;
    let current = respond(&service, with_link(&link, PASSWORD)).await.unwrap().browser_token;

    while service.attempts.charge(&[Counter::User(sha256("ann"))]).is_ok() {}

    for token in ["", old.as_str(), &format!("x{current}")] {
        let status = respond(&service, from_browser(token)).await.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted);
    }
    assert!(respond(&service, from_browser(&current)).await.unwrap().client.is_some());

    // A stolen token allows only as many guesses as an address.
    let id = current.split_once('.').unwrap().0.to_owned();
    for _ in 0..attempts::MAX_PER_ADDRESS {
        service.attempts.charge(&[Counter::Browser(id.clone())]).unwrap();
    }
    let status = respond(&service, from_browser(&current)).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
}
