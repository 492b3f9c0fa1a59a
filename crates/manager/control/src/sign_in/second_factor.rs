//! The second factor of a user whose password is right: time-based one-time passwords (RFC 6238).
//!
//! Nothing is stored between the steps of a sign-in. The browser repeats its request with what was
//! missing, so an abandoned setup changes nothing, and an old factor works until a new one is proven.

use swarm_access::error::ApiError;
use swarm_api::SecondFactor;
use swarm_api::id::random_id;
use swarm_api::time::UnixTime;
use swarm_rpc::{SignInRequest, SignInResponse};
use totp_rs::{Builder, Secret, Totp};

use super::sha256;

/// Length of a secret in bytes, as RFC 4226 recommends.
const SECRET_LEN: usize = 20;
/// Wrong codes in a row after which only a known browser may try more. The limits per window alone
/// would let someone who has the password guess a code within weeks.
pub(super) const MAX_FAILURES: u32 = 20;
/// Wrong codes in a row after which only the recovery code works.
const MAX_FAILURES_OF_KNOWN_BROWSER: u32 = 100;

/// The circumstances of a sign-in.
pub(super) struct Attempt<'a> {
    pub request: &'a SignInRequest,
    pub user: &'a str,
    /// The name under which authenticators list the cluster.
    pub issuer: &'a str,
    pub is_required: bool,
    pub is_known_browser: bool,
    pub now: UnixTime,
}

pub(super) enum Outcome {
    /// The user may sign in.
    Accepted,
    /// The user may sign in, and has a new second factor.
    SetUp { recovery_code: String },
    /// The response says what the request lacks.
    Incomplete(Box<SignInResponse>),
}

/// Decides about `attempt`. The caller must store the changes of `factor`, even after an error.
pub(super) fn check(
    factor: &mut Option<SecondFactor>,
    attempt: &Attempt<'_>,
) -> Result<Outcome, ApiError> {
    let request = attempt.request;
    match factor {
        None if attempt.is_required || request.set_up_second_factor => set_up(factor, attempt),
        None => Ok(Outcome::Accepted),
        Some(current) if !request.recovery_code.is_empty() => {
            if sha256(&request.recovery_code.trim().to_lowercase()) != current.recovery_digest {
                let message = "the recovery code is wrong: an admin can reset your account";
                return Err(ApiError::Denied(message.into()));
            }
            set_up(factor, attempt)
        }
        Some(_) if request.set_up_second_factor => Err(ApiError::Denied(
            "you already have a second factor: to replace it, sign in with your recovery code"
                .into(),
        )),
        Some(current) => verify(current, attempt),
    }
}

fn verify(factor: &mut SecondFactor, attempt: &Attempt<'_>) -> Result<Outcome, ApiError> {
    if attempt.request.totp_code.is_empty() {
        let response = SignInResponse { needs_totp_code: true, ..SignInResponse::default() };
        return Ok(Outcome::Incomplete(Box::new(response)));
    }

    let limit = if attempt.is_known_browser { MAX_FAILURES_OF_KNOWN_BROWSER } else { MAX_FAILURES };
    if factor.failures >= limit {
        let message = "too many wrong codes were entered with your password: enter your recovery \
                       code, or ask an admin to reset your account";
        return Err(ApiError::Denied(message.into()));
    }

    let Some(step) = matching_step(&factor.totp_secret, attempt)? else {
        factor.failures += 1;
        return Err(wrong_code());
    };
    // RFC 6238, section 5.2: a code that someone has watched must not work again.
    if step <= factor.last_step {
        return Err(ApiError::Denied("this code was already used: wait for the next one".into()));
    }

    factor.last_step = step;
    factor.failures = 0;
    Ok(Outcome::Accepted)
}

/// Offers a secret, or makes the offered one the user's factor once a code proves that it was saved.
fn set_up(factor: &mut Option<SecondFactor>, attempt: &Attempt<'_>) -> Result<Outcome, ApiError> {
    if attempt.request.new_totp_secret.is_empty() {
        let totp = totp(&rand::random::<[u8; SECRET_LEN]>(), attempt)?;
        return Ok(Outcome::Incomplete(Box::new(SignInResponse {
            needs_totp_code: true,
            totp_secret: totp.secret().to_base32(),
            totp_url: totp.to_url().map_err(|error| ApiError::Internal(error.to_string()))?,
            ..SignInResponse::default()
        })));
    }

    let secret = Secret::try_from_base32(&attempt.request.new_totp_secret).ok();
    let Some(secret) = secret.filter(|secret| secret.as_bytes().len() == SECRET_LEN) else {
        let message = format!("invalid TOTP secret: expected {SECRET_LEN} bytes in base32");
        return Err(ApiError::Invalid(message));
    };
    let last_step = matching_step(secret.as_bytes(), attempt)?.ok_or_else(wrong_code)?;

    let recovery_code = random_id();
    *factor = Some(SecondFactor {
        totp_secret: secret.as_bytes().to_vec(),
        last_step,
        failures: 0,
        recovery_digest: sha256(&recovery_code),
    });
    Ok(Outcome::SetUp { recovery_code })
}

/// Returns the time step whose code the request has: the current one, or one next to it.
fn matching_step(secret: &[u8], attempt: &Attempt<'_>) -> Result<Option<u64>, ApiError> {
    // Authenticators show the code in two groups.
    let code = attempt.request.totp_code.replace(' ', "");
    let now_secs = attempt.now.saturating_duration_since(UnixTime::EPOCH).as_secs();
    Ok(totp(secret, attempt)?.check(&code, now_secs))
}

/// Uses the library's defaults, which are the only settings that all authenticators support.
fn totp(secret: &[u8], attempt: &Attempt<'_>) -> Result<Totp, ApiError> {
    let builder = Builder::new().with_secret(secret).with_account_name(attempt.user);
    let built = builder.with_issuer(Some(attempt.issuer)).build();
    built.map_err(|error| ApiError::Internal(error.to_string()))
}

fn wrong_code() -> ApiError {
    ApiError::Denied("the code is wrong: check the entry and the time in your authenticator".into())
}
