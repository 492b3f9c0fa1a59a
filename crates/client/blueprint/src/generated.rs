//! The random values of a template, which become `x-variables`.
//!
//! Such a value does not exist before the deployment. Until [`Generated::finish`], a *marker* takes
//! its place: one private-use character, which passes through interpolation and quoting unchanged. A
//! template that writes a marker itself gets only a value that it has declared.

use serde_json::{Value, json};

use crate::error::RenderError;
use crate::tree::{self, Object};

/// Start of each name. A variable of the shell outranks a generated value, so a free choice of names
/// would let a template read it.
const PREFIX: &str = "GENERATED_";
/// The first character of Unicode's Supplementary Private Use Area-A.
const FIRST_MARKER: u32 = 0xF_0000;
/// The limit of `x-variables`.
const MAX_VALUES: usize = 256;

/// The form of a value.
pub enum Kind {
    Password {
        length: u32,
    },
    Hex {
        length: u32,
    },
    Base64 {
        bytes: u32,
    },
    Uuid,
    /// A token that is signed with the value at the index `key`.
    Jwt {
        key: usize,
        claims: Object,
    },
}

struct Entry {
    name: String,
    kind: Kind,
    is_used: bool,
}

/// The values that the template has asked for.
#[derive(Default)]
pub struct Generated(Vec<Entry>);

impl Generated {
    /// Adds a value whose name is derived from `purpose`, and returns its marker.
    pub fn add(&mut self, purpose: &str, kind: Kind) -> Result<String, RenderError> {
        let marker = char::from_u32(FIRST_MARKER + self.0.len() as u32);
        let Some(marker) = marker.filter(|_| self.0.len() < MAX_VALUES) else {
            return Err(RenderError::Definition(format!("more than {MAX_VALUES} random values")));
        };

        let name = format!("{PREFIX}{}", tree::slug(purpose, "_").to_ascii_uppercase());
        let name = tree::unique_name(&name, '_', |name| self.0.iter().any(|e| e.name == name));
        self.0.push(Entry { name, kind, is_used: false });
        Ok(marker.to_string())
    }

    /// Returns the index of the value if `text` is exactly its marker.
    pub fn find(&self, text: &str) -> Option<usize> {
        self.index_of(text.parse().ok()?)
    }

    fn index_of(&self, marker: char) -> Option<usize> {
        let index = u32::from(marker).checked_sub(FIRST_MARKER)? as usize;
        (index < self.0.len()).then_some(index)
    }

    /// Returns the name of the variable at `index`, and includes it in the result of
    /// [`Self::finish`].
    pub fn use_name(&mut self, index: usize) -> String {
        if let Kind::Jwt { key, .. } = self.0[index].kind {
            self.0[key].is_used = true;
        }
        self.0[index].is_used = true;
        self.0[index].name.clone()
    }

    /// Replaces the markers in `root` with references, and escapes all other dollar signs. Returns
    /// the `x-variables` that `root` needs.
    pub fn finish(mut self, root: &mut Object) -> Object {
        for text in tree::strings_mut(root) {
            *text = self.escape(text);
        }

        let used = self.0.iter().filter(|entry| entry.is_used);
        used.map(|entry| (entry.name.clone(), self.declaration(&entry.kind))).collect()
    }

    fn escape(&mut self, text: &str) -> String {
        let mut escaped = String::with_capacity(text.len());
        for c in text.chars() {
            match self.index_of(c) {
                Some(index) => escaped.push_str(&format!("${{{}}}", self.use_name(index))),
                None if c == '$' => escaped.push_str("$$"),
                None => escaped.push(c),
            }
        }
        escaped
    }

    fn declaration(&self, kind: &Kind) -> Value {
        match kind {
            Kind::Password { length } => json!({"generate": "password", "length": length}),
            Kind::Hex { length } => json!({"generate": "hex", "length": length}),
            Kind::Base64 { bytes } => json!({"generate": "base64", "bytes": bytes}),
            Kind::Uuid => json!({"generate": "uuid"}),
            Kind::Jwt { key, claims } => {
                json!({"generate": "jwt", "key": self.0[*key].name, "claims": claims})
            }
        }
    }
}
