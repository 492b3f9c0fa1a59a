//! Recognizes a browser that has signed in as a user before, so that the guesses of others do not
//! lock it out. See <https://owasp.org/www-community/Slow_Down_Online_Guessing_Attacks_with_Device_Cookies>.
//!
//! A token is `ID.SIGNATURE`. The key of the signature is the user's password hash with its secret
//! salt, so nothing is stored, and a new password ends all tokens.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use swarm_api::UserCredential;
use swarm_api::id::random_id;
use swarm_raft_store::View;
use swarm_rpc::SignInRequest;

use super::{password, user};

/// Returns a new token, or `None` for a user without a password.
pub(super) fn issue(credential: &UserCredential) -> Option<String> {
    let id = random_id();
    let signature = hmac::sign(&key(credential)?, id.as_bytes());
    Some(format!("{id}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref())))
}

/// Returns the ID of the browser if the request has a valid token for its user.
pub(super) fn recognize<'a>(view: &View, request: &'a SignInRequest) -> Option<&'a str> {
    let (id, signature) = request.browser_token.split_once('.')?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;

    let credential = view.credential(&user::find(view, &request.user)?.id)?;
    hmac::verify(&key(credential)?, id.as_bytes(), &signature).is_ok().then_some(id)
}

fn key(credential: &UserCredential) -> Option<hmac::Key> {
    Some(hmac::Key::new(hmac::HMAC_SHA256, password::phc_string(credential)?.as_bytes()))
}
