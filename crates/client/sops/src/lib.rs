//! Decrypts [SOPS](https://getsops.io) files that are encrypted to age keys.
//!
//! A parser for each format finds the values and their positions. After the values are decrypted
//! and the MAC is verified, the plaintext replaces them in the original text, which preserves its
//! layout and comments.
//!
//! ```text
//! json, yaml, lines ─▶ document ─▶ metadata ─▶ verify ─▶ output or extract
//!  parse                values      data key    MAC
//! ```
#![forbid(unsafe_code)]

mod cipher;
mod document;
mod error;
mod extract;
mod json;
mod key;
mod lines;
mod metadata;
mod output;
mod value;
mod verify;
mod yaml;

pub use error::{Error, ErrorKind};
pub use key::{InvalidKey, Key};

use document::Format;
use metadata::Metadata;

/// Selects the plaintext that [`decrypt`] returns.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options<'a> {
    /// Name of the file. If it ends with `.json`, a document with only a `data` key is not treated
    /// as a binary file.
    pub file_name: &'a str,
    /// A top-level key, or a path such as `["db"]["hosts"][0]`. If empty, selects the whole file.
    pub extract: &'a str,
}

/// Verifies the SOPS file `text` and returns its plaintext.
pub fn decrypt(text: &str, keys: &[Key], options: Options<'_>) -> Result<Vec<u8>, Error> {
    let format = Format::detect(text);
    let document = match format {
        Format::Json => json::parse(text),
        Format::Yaml => yaml::parse(text),
        Format::Dotenv => lines::parse_dotenv(text),
        Format::Ini => lines::parse_ini(text),
    }?;

    let metadata = Metadata::new(&document);
    let cipher = metadata.cipher(keys)?;
    let values = verify::decrypt_values(&document, &metadata, &cipher)?;

    if !options.extract.is_empty() {
        return extract::value(&document, &values, options.extract);
    }

    // SOPS stores a binary file as a JSON object whose only key is `data`.
    let may_be_binary = format == Format::Json && !options.file_name.ends_with(".json");
    if may_be_binary
        && let [leaf] = document.leaves.as_slice()
        && let [plain] = values.as_slice()
        && leaf.has_path(&["data"])
    {
        return Ok(plain.value.to_bytes());
    }

    output::render(format, text, &document, &values, &cipher).map(String::into_bytes)
}
