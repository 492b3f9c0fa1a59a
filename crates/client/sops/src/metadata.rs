//! The `sops` section of a file: the encrypted data key, the MAC and the rules that select the encrypted values.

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
        let flatten = |(index, segment): (usize, &Segment)| match segment {
            Segment::Key(key) if index == 0 => key.clone(),
            Segment::Key(key) => format!("__map_{key}"),
            Segment::Index(number) => format!("__list_{number}"),
        };
        let mut fields = BTreeMap::new();
        for leaf in &document.metadata {
            let name: String = leaf.path.iter().skip(1).enumerate().map(flatten).collect();
            fields.entry(name).or_insert(leaf);
        }
        Self(fields)
    }

    /// Returns the text and line of a required field.
    pub fn require(&self, name: &'static str) -> Result<(&'a str, usize), Error> {
        let field = self.0.get(name).copied().and_then(|leaf| Some((leaf.text()?, leaf.line)));
        field.ok_or_else(|| ErrorKind::MissingField(name).at(self.first_line()))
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

    /// Returns the rule for keys. `None` if the file selects values by their comments, or has an expression that only Go
    /// accepts. The rule is not authenticated, so it only improves errors and identifies plaintext that looks encrypted.
    pub fn rule(&self) -> Option<Rule> {
        let suffix = |name: &str| self.text(name).map(|suffix| regex::escape(suffix) + "$");
        let expression = |name: &str| self.text(name).map(str::to_owned);
        let rules = [
            (expression("encrypted_regex"), true),
            (expression("unencrypted_regex"), false),
            (suffix("encrypted_suffix"), true),
            (suffix("unencrypted_suffix"), false),
        ];
        let (pattern, encrypts) =
            rules.into_iter().find_map(|(pattern, encrypts)| Some((pattern?, encrypts)))?;
        let pattern = RegexBuilder::new(&pattern).size_limit(MAX_REGEX_BYTES).build().ok()?;
        Some(Rule { pattern, encrypts })
    }

    /// Decrypts the data key with the first of `keys` that is a recipient.
    pub fn cipher(&self, keys: &[Key]) -> Result<Cipher, Error> {
        self.require("mac")?;
        if let Some((_, leaf)) = self.0.iter().find(|(n, _)| n.starts_with("key_groups__list_1")) {
            return Err(ErrorKind::KeyGroups.at(leaf.line));
        }
        let mut recipients = Vec::new();
        for (name, leaf) in self.0.iter().filter(|(name, _)| name.contains("age__list_")) {
            let Some(entry) = name.strip_suffix("__map_recipient") else { continue };
            let recipient = leaf.text().unwrap_or_default().trim();
            if let Some(key) = keys.iter().find(|key| key.recipient() == recipient) {
                let field = format!("{entry}__map_enc");
                let data_key = self.text(&field).and_then(|armored| key.decrypt(armored));
                let line = self.0.get(&field).unwrap_or(leaf).line;
                let cipher = data_key.and_then(|data_key| Cipher::new(&data_key));
                return cipher.ok_or(ErrorKind::Modified.at(line));
            }
            recipients.push((format!("{recipient:.80}"), leaf.line));
        }
        let line = recipients.first().map_or_else(|| self.first_line(), |(_, line)| *line);
        let listed = recipients.into_iter().take(MAX_LISTED_RECIPIENTS).map(|(name, _)| name);
        let listed = listed.reduce(|list, name| format!("{list}, {name}"));
        Err(ErrorKind::WrongKey(listed.unwrap_or_else(|| "none".into())).at(line))
    }
}
