//! The pages for visitors without a session. `login.js` submits their forms.

use maud::{Html, html};
use swarm_api::cluster::sign_in::MIN_PASSWORD_LEN;

use crate::asset;
use crate::page::minimal_page;
use crate::server::authenticator::SingleSignOn;

/// Renders the form for a name and a password, and the button for single sign-on.
pub fn sign_in(single_sign_on: Option<&SingleSignOn>) -> String {
    let fields = html! {
        @if single_sign_on.is_some() {
            button #sso type="button" { "Continue with single sign-on" }
        }
        (name_and_password())
        button.primary type="submit" { "Sign in" }
        p.muted { "If you have forgotten your password, ask an admin to reset it." }
        p { a href="/login/second-factor" { "Set up a second factor" } }
    };
    form_page("Sign in to Swarm", "password", &fields)
}

/// Renders the form with which a user adds a second factor that the cluster does not require.
pub fn second_factor() -> String {
    let fields = html! {
        p { "After this, signing in also needs a code from an authenticator app." }
        input type="hidden" name="set_up_second_factor" value="true";
        (name_and_password())
        button.primary type="submit" { "Continue" }
        p { a href="/" { "Cancel" } }
    };
    form_page("Set up a second factor", "password", &fields)
}

fn name_and_password() -> Html {
    html! {
        label {
            "Name"
            input name="user" required autocomplete="username" autocapitalize="none"
                spellcheck="false";
        }
        label {
            "Password"
            input type="password" name="password" required autocomplete="current-password";
        }
    }
}

/// Renders the forms that can follow a password. The script replaces the form's fields with them.
fn later_steps() -> Html {
    html! {
        template #code-step {
            p { "Enter the code from your authenticator app. If you have lost it, enter your recovery code." }
            label {
                "Code"
                input name="totp_code" required autocomplete="one-time-code" autocapitalize="none"
                    spellcheck="false";
            }
            button.primary type="submit" { "Sign in" }
        }
        template #setup-step {
            p { "Scan this image with an authenticator app, or type the key into the app." }
            div #qr-code role="img" aria-label="QR image for an authenticator app" {}
            label { "Key" input name="new_totp_secret" readonly; }
            label {
                "Code from the app"
                input name="totp_code" required autocomplete="one-time-code" inputmode="numeric";
            }
            button.primary type="submit" { "Confirm" }
        }
        template #visitor-step {
            p { "You are signed in. You can now open the sites that admit you, but not this web UI." }
        }
        template #recovery-step {
            p { "If you lose the app, this code lets you set up another. Save it now: it is not shown again." }
            label { "Recovery code" input #recovery-code readonly; }
            button.primary type="submit" { "I have saved it" }
        }
    }
}

/// Renders the form in which an invited user chooses a password.
pub fn invitation() -> String {
    let fields = html! {
        p { "Choose a password with at least " (MIN_PASSWORD_LEN) " characters." }
        label { "Name" input #invited-name readonly autocomplete="username"; }
        label {
            "New password"
            input type="password" name="password" required minlength=(MIN_PASSWORD_LEN)
                autocomplete="new-password";
        }
        label {
            "Repeat the password"
            input #repeated type="password" required autocomplete="new-password";
        }
        button.primary type="submit" { "Save and sign in" }
    };
    form_page("Welcome to Swarm", "invitation", &fields)
}

/// Renders the page that sends the provider's code, with the verifier that this tab has kept.
/// `failure` is the reason why there is no code.
pub fn callback(failure: Option<&str>) -> String {
    let fields =
        html! { p { a #back href="/" data-failure=[failure] { "Back to the sign-in page" } } };
    form_page("Signing in", "callback", &fields)
}

fn form_page(title: &str, step: &str, fields: &Html) -> String {
    let content = html! {
        link rel="stylesheet" href=(asset::url("login.css"));
        // With the default method, a browser without scripts would put the password into the URL.
        form #login method="post" action="/login" data-step=(step) {
            p.danger role="alert" {}
            (fields)
        }
        (later_steps())
        script src=(asset::url("login.js")) defer {}
        script src=(asset::url("site.js")) defer {}
    };
    minimal_page(title, &content)
}
