//! The response to a sign-in whose credential is right, but not sufficient.

use qrcode::QrCode;
use qrcode::render::svg;
use serde::Serialize;
use swarm_rpc::SignInResponse;

/// Minimum width and height of the QR code, in pixels.
const QR_CODE_SIZE: u32 = 200;

/// The fields from which `login.js` builds the next form. See [`SignInResponse`].
#[derive(Serialize)]
pub(super) struct NextStep {
    needs_totp_code: bool,
    totp_secret: String,
    /// An SVG document with the otpauth URL. Without it, the user types the secret.
    qr_code: Option<String>,
}

impl NextStep {
    pub fn new(response: SignInResponse) -> Self {
        let SignInResponse { needs_totp_code, totp_secret, totp_url, .. } = response;
        let qr_code = if totp_url.is_empty() { None } else { render_qr_code(&totp_url) };
        Self { needs_totp_code, totp_secret, qr_code }
    }
}

fn render_qr_code(text: &str) -> Option<String> {
    let code = QrCode::new(text).ok()?;
    Some(code.render::<svg::Color<'_>>().min_dimensions(QR_CODE_SIZE, QR_CODE_SIZE).build())
}
