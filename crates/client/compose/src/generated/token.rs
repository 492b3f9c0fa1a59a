//! JSON Web Tokens with the algorithm HS256; see <https://www.rfc-editor.org/rfc/rfc7515#section-7.1>.
//! The same key and claims always give the same token.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::diagnostic::Diagnostic;
use crate::render;
use crate::view::View;

const HEADER: &str = r#"{"alg":"HS256","typ":"JWT"}"#;
/// Maximum size of the claims as JSON. Servers reject request headers that are much larger.
const MAX_CLAIMS_BYTES: usize = 4096;

/// A token that has yet to be signed.
pub struct Token {
    /// Name of the variable that holds the key.
    pub key: String,
    /// A JSON object.
    claims: String,
}

impl Token {
    pub fn parse(entry: &View<'_>) -> Result<Self, Diagnostic> {
        let key = entry.required("key")?.string()?;

        let view = entry.required("claims")?;
        view.entries()?;
        let mut json = render::to_json(view.node);
        json.sort_all_objects();

        let claims = json.to_string();
        if claims.len() > MAX_CLAIMS_BYTES {
            return Err(view.error(format!("must not exceed {MAX_CLAIMS_BYTES} bytes as JSON")));
        }
        if claims.contains("${") {
            return Err(view.error("cannot contain variables: write their values"));
        }
        Ok(Self { key, claims })
    }

    /// Returns the token in its compact form. The bytes of the text `key` are the HMAC key.
    pub fn sign(&self, key: &str) -> String {
        let header = URL_SAFE_NO_PAD.encode(HEADER);
        let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(&self.claims));

        let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
        let signature = hmac::sign(&key, signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref()))
    }
}
