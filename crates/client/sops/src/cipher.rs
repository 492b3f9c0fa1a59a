//! Decrypts values of the form `ENC[AES256_GCM,data:...,iv:...,tag:...,type:...]`.

use aes_gcm::aead::consts::U32;
use aes_gcm::aead::{Aead, Payload};
use aes_gcm::aes::Aes256;
use aes_gcm::{AesGcm, KeyInit};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::value::{Value, canonical_number};

/// Start of every encrypted value.
pub const PREFIX: &str = "ENC[AES256_GCM,data:";

/// AES-256-GCM with the data key of one file.
pub struct Cipher(AesGcm<Aes256, U32>);

impl Cipher {
    /// Returns `None` if the key does not have 32 bytes.
    pub fn new(data_key: &[u8]) -> Option<Self> {
        AesGcm::<Aes256, U32>::new_from_slice(data_key).ok().map(Self)
    }

    /// Returns `None` if `text` is malformed, or was not encrypted with this key and `context`.
    pub fn decrypt(&self, text: &str, context: &str) -> Option<Value> {
        let fields = text.strip_prefix(PREFIX)?.strip_suffix(']')?;
        let (data, rest) = fields.split_once(",iv:")?;
        let (nonce, rest) = rest.split_once(",tag:")?;
        let (tag, type_name) = rest.split_once(",type:")?;

        let nonce: [u8; 32] = STANDARD.decode(nonce).ok()?.try_into().ok()?;
        // The cipher expects the tag at the end of the ciphertext.
        let mut sealed = STANDARD.decode(data).ok()?;
        STANDARD.decode_vec(tag, &mut sealed).ok()?;

        let payload = Payload { msg: &sealed, aad: context.as_bytes() };
        let plaintext = self.0.decrypt(&nonce.into(), payload).ok()?;
        with_type(plaintext, type_name)
    }
}

/// The type is not authenticated, so this returns `None` if the plaintext is not valid for it.
fn with_type(plaintext: Vec<u8>, type_name: &str) -> Option<Value> {
    if matches!(type_name, "str" | "bytes") {
        return Some(Value::Text(plaintext));
    }

    let text = String::from_utf8(plaintext).ok()?;
    match (type_name, text.as_str()) {
        ("comment", _) => Some(Value::Comment(text)),
        ("bool", "True" | "true") => Some(Value::Bool(true)),
        ("bool", "False" | "false") => Some(Value::Bool(false)),
        ("float", "+Inf" | "-Inf" | "NaN") => Some(Value::Literal(text)),
        ("int" | "float", _) => canonical_number(&text).map(Value::Literal),
        ("time", _) if is_timestamp(&text) => Some(Value::Literal(text)),
        _ => None,
    }
}

fn is_timestamp(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.:TZ".contains(&byte))
}
