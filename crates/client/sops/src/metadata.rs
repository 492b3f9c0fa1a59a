//! The `sops` section of a file: the encrypted data key, the MAC and the rules that select the
//! encrypted values.

use std::collections::BTreeMap;

use regex::{Regex, RegexBuilder};

use crate::cipher::Cipher;
use crate::document::{Document, Leaf, Segment};
use crate::error::{Error, ErrorKind};
use crate::key::Key;

/// Maximum number of recipients in an error message.
const MAX_LISTED_RECIPIENTS: usize = 5;
/// Maximum size of a compiled regular expression in bytes.
const MAX_REGEX_BYTES: usize = 1 << 20;

/// Metadata fields, keyed as in dotenv files: `age__list_0__map_enc`.
pub struct Metadata<'a>(BTreeMap<String, &'a Leaf>);

/// Selects values by their keys.
pub struct Rule {
    pattern: Regex,
    /// Whether the matching values are the encrypted ones.
    encrypts: bool,
}

impl Rule {
    pub fn is_encrypted(&self, leaf: &Leaf) -> bool {
        leaf.keys().any(|key| self.pattern.is_match(key)) == self.encrypts
    }
}

impl<'a> Metadata<'a> {
    /// Each document of a YAML stream has a copy of the metadata, of which the first applies.
    pub fn new(document: &'a Document) -> Self {
        let mut fields = BTreeMap::new();
        for leaf in &document.metadata {
            fields.entry(field_name(&leaf.path)).or_insert(leaf);
        }
        Self(fields)
    }

    /// Returns the text and line of a required field.
    pub fn require(&self, name: &'static str) -> Result<(&'a str, usize), Error> {
        if let Some(&leaf) = self.0.get(name)
            && let Some(text) = leaf.text()
        {
            return Ok((text, leaf.line));
        }
        Err(ErrorKind::MissingField(name).at(self.first_line()))
    }

    fn text(&self, name: &str) -> Option<&'a str> {
        self.0.get(name).copied()?.text().filter(|text| !text.is_empty())
    }

    fn first_line(&self) -> usize {
        self.0.values().map(|leaf| leaf.line).min().unwrap_or(1)
    }

    /// Returns whether the MAC omits the values that are not encrypted.
    pub fn is_mac_only_encrypted(&self) -> bool {
        let field = self.0.get("mac_only_encrypted");
        field.is_some_and(|leaf| leaf.value.mac_bytes().eq_ignore_ascii_case(b"true"))
    }

    /// Returns the rule for keys. `None` if the file selects values by their comments, or has an
    /// expression that only Go accepts. The rule is not authenticated, so it only improves errors
    /// and identifies plaintext that looks encrypted.
    pub fn rule(&self) -> Option<Rule> {
        let (pattern, encrypts) = if let Some(regex) = self.text("encrypted_regex") {
            (regex.to_owned(), true)
        } else if let Some(regex) = self.text("unencrypted_regex") {
            (regex.to_owned(), false)
        } else if let Some(suffix) = self.text("encrypted_suffix") {
            (regex::escape(suffix) + "$", true)
        } else {
            (regex::escape(self.text("unencrypted_suffix")?) + "$", false)
        };

        let pattern = RegexBuilder::new(&pattern).size_limit(MAX_REGEX_BYTES).build().ok()?;
        Some(Rule { pattern, encrypts })
    }

    /// Decrypts the data key with the first of `keys` that is a recipient.
    pub fn cipher(&self, keys: &[Key]) -> Result<Cipher, Error> {
        self.require("mac")?;

        let second_group = self.0.iter().find(|(name, _)| name.starts_with("key_groups__list_1"));
        if let Some((_, leaf)) = second_group {
            return Err(ErrorKind::KeyGroups.at(leaf.line));
        }

        let mut other_recipients = Vec::new();
        for (name, &leaf) in self.0.iter().filter(|(name, _)| name.contains("age__list_")) {
            let Some(entry) = name.strip_suffix("__map_recipient") else { continue };
            let Some(key) = keys.iter().find(|key| key.recipient() == recipient(leaf)) else {
                other_recipients.push(leaf);
                continue;
            };

            let field = format!("{entry}__map_enc");
            let line = self.0.get(&field).map_or(leaf.line, |encrypted_key| encrypted_key.line);
            return self.decrypt_data_key(&field, key).ok_or(ErrorKind::Modified.at(line));
        }

        Err(self.wrong_key_error(&other_recipients))
    }

    fn decrypt_data_key(&self, field: &str, key: &Key) -> Option<Cipher> {
        let data_key = key.decrypt(self.text(field)?)?;
        Cipher::new(&data_key)
    }

    /// Returns the error for a file with these `recipients`, none of which has a key.
    fn wrong_key_error(&self, recipients: &[&Leaf]) -> Error {
        let Some(first) = recipients.first() else {
            return ErrorKind::WrongKey("none".into()).at(self.first_line());
        };

        // The file is untrusted, so both the number and the length of the names are limited.
        let names: Vec<String> = recipients
            .iter()
            .take(MAX_LISTED_RECIPIENTS)
            .map(|leaf| format!("{:.80}", recipient(leaf)))
            .collect();
        ErrorKind::WrongKey(names.join(", ")).at(first.line)
    }
}

/// Flattens a path such as `sops.age[0].enc` to `age__list_0__map_enc`.
fn field_name(path: &[Segment]) -> String {
    path.iter()
        .skip(1)
        .enumerate()
        .map(|(depth, segment)| match segment {
            Segment::Key(key) if depth == 0 => key.clone(),
            Segment::Key(key) => format!("__map_{key}"),
            Segment::Index(index) => format!("__list_{index}"),
        })
        .collect()
}

/// Returns the public key in a `recipient` field.
fn recipient(leaf: &Leaf) -> &str {
    leaf.text().unwrap_or_default().trim()
}
