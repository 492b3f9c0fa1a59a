//! The variables that `x-variables` asks for.
//!
//! A load gives a random value to each of them that has none. The managers store the value with the
//! deployment, or reject the deployment if the stack already has another one. A JSON Web Token is not
//! stored, but signed again by each load, so that the token follows its key.

mod random;
mod token;

use std::collections::BTreeMap;

use self::random::Random;
use self::token::Token;
use crate::check::edit_distance;
use crate::diagnostic::{ComposeErrors, Diagnostic, Report};
use crate::files::Variables;
use crate::interpolate::name_length;
use crate::loader::ParsedFile;
use crate::merge;
use crate::node::{Entry, Node, Value};
use crate::view::View;

/// The top-level key.
pub const SECTION: &str = "x-variables";
/// The key of an entry that selects the kind of value.
const KIND_KEY: &str = "generate";
const MAX_VARIABLES: usize = 256;

/// The entries of `x-variables` in all top-level files.
#[derive(Default)]
pub struct Declarations {
    random: BTreeMap<String, Random>,
    tokens: BTreeMap<String, Token>,
}

#[derive(Clone, Copy)]
enum Kind {
    Password,
    Hex,
    Base64,
    Uuid,
    Jwt,
}

const KINDS: [(&str, Kind); 5] = [
    ("password", Kind::Password),
    ("hex", Kind::Hex),
    ("base64", Kind::Base64),
    ("uuid", Kind::Uuid),
    ("jwt", Kind::Jwt),
];

impl Kind {
    /// Returns the keys that an entry can have next to [`KIND_KEY`].
    fn options(self) -> &'static [&'static str] {
        match self {
            Self::Password | Self::Hex => &["length"],
            Self::Base64 => &["bytes"],
            Self::Uuid => &[],
            Self::Jwt => &["key", "claims"],
        }
    }
}

impl Declarations {
    /// Merges and parses the sections of `files`. `given` has the variables that the user has set.
    pub fn parse(files: &[ParsedFile], given: &Variables) -> Result<Self, ComposeErrors> {
        let mut declarations = Self::default();
        let merged = merge_sections(files);
        let Some(section) = merged.as_ref().and_then(find_section) else { return Ok(declarations) };

        let entries = section.entries()?;
        if entries.len() > MAX_VARIABLES {
            let message = format!("at most {MAX_VARIABLES} variables can be generated");
            return Err(section.error(message).into());
        }

        let mut report = Report::default();
        for (entry, view) in &entries {
            report.ok_or_record(declarations.add(&entry.key, view));
        }
        if report.errors.is_empty() {
            for (entry, view) in &entries {
                report.ok_or_record(declarations.check(&entry.key, view, given));
            }
        }
        if report.errors.is_empty() { Ok(declarations) } else { Err(report.into_errors()) }
    }

    fn add(&mut self, name: &str, view: &View<'_>) -> Result<(), Diagnostic> {
        if name.is_empty() || name_length(name) != name.len() {
            return Err(view.error("invalid name: expected letters, digits and underscores"));
        }

        let random = match parse_kind(view)? {
            Kind::Password => Random::Password { length: random::parse_size(view, "length")? },
            Kind::Hex => Random::Hex { length: random::parse_size(view, "length")? },
            Kind::Base64 => Random::Base64 { bytes: random::parse_size(view, "bytes")? },
            Kind::Uuid => Random::Uuid,
            Kind::Jwt => {
                self.tokens.insert(name.to_owned(), Token::parse(view)?);
                return Ok(());
            }
        };
        self.random.insert(name.to_owned(), random);
        Ok(())
    }

    /// Checks the entry `name` against the other entries, and against the `given` variables.
    fn check(&self, name: &str, view: &View<'_>, given: &Variables) -> Result<(), Diagnostic> {
        // A copy of `.env.example` would otherwise start a database without a password.
        if given.get(name).is_some_and(String::is_empty) {
            return Err(view.error(format!(
                "variable {name} is set, but empty: unset the variable to use the generated value"
            )));
        }

        let Some(token) = self.tokens.get(name) else { return Ok(()) };
        if !self.random.contains_key(&token.key) {
            return Err(view.error(format!(
                "invalid key \"{}\": expected another variable of {SECTION} that is not a jwt",
                token.key
            )));
        }

        let expected = given.get(&token.key).map(|key| token.sign(key));
        if given.contains_key(name) && given.get(name) != expected.as_ref() {
            return Err(view.error(format!(
                "variable {name} is set, but is signed with {} by each deployment: unset the \
                 variable, or remove this entry",
                token.key
            )));
        }
        Ok(())
    }

    /// Returns the names of all variables.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.random.keys().chain(self.tokens.keys())
    }

    /// Returns the names of the variables that the managers store.
    pub fn stored_names(&self) -> Vec<String> {
        self.random.keys().cloned().collect()
    }

    /// Returns the value of each variable. A random one keeps the value that it has in `env`.
    pub fn values(&self, env: &Variables) -> Variables {
        let mut values = Variables::new();
        for (name, random) in &self.random {
            let known = env.get(name).filter(|value| !value.is_empty());
            values.insert(name.clone(), known.cloned().unwrap_or_else(|| random.generate()));
        }

        for (name, token) in &self.tokens {
            // `parse` has checked that the key is a random variable.
            let signed = token.sign(&values[&token.key]);
            values.insert(name.clone(), signed);
        }
        values
    }

    /// Returns a marker for each variable, which stands for its value until [`Self::restore`].
    pub fn markers(&self) -> Variables {
        self.names().map(|name| (name.clone(), marker(name))).collect()
    }

    /// Replaces the markers below `node` with placeholders.
    pub fn restore(&self, node: &mut Node) {
        match &mut node.value {
            Value::Map(entries) => entries.iter_mut().for_each(|e| self.restore(&mut e.node)),
            Value::List(items) => items.iter_mut().for_each(|item| self.restore(item)),
            Value::Scalar(scalar) if scalar.text.contains(SECTION) => {
                for name in self.names() {
                    scalar.text = scalar.text.replace(&marker(name), &format!("${{{name}}}"));
                }
            }
            Value::Scalar(_) | Value::Null => {}
        }
    }
}

fn marker(name: &str) -> String {
    format!("{SECTION}.{name}.value")
}

/// Fails if a file that was reached through `include` or `extends` asks for a variable that has no
/// value in `env`. Other files can already have used that variable.
pub fn check_referenced(file: &ParsedFile, env: &Variables) -> Result<(), Diagnostic> {
    for section in file.documents.iter().filter_map(find_section) {
        for (entry, view) in section.entries()? {
            if !env.contains_key(&entry.key) {
                return Err(view.error(format!(
                    "a file that is included or extended cannot generate variables: copy \
                     {SECTION} to the top-level file"
                )));
            }
        }
    }
    Ok(())
}

/// Returns a document that has only the merged sections of `files`.
fn merge_sections(files: &[ParsedFile]) -> Option<Node> {
    let mut merged = None;
    for document in files.iter().flat_map(|file| &file.documents) {
        let Some(section) = document.get(SECTION) else { continue };
        let entries = vec![Entry::new(SECTION, section.clone())];
        let mut excerpt = Node::new(Value::Map(entries), &document.position);
        excerpt.clear_reset_values();
        merge::merge_document(&mut merged, excerpt).remove_tags();
    }
    merged
}

/// Returns the section of `document`, unless it generates nothing. Many files use the same key to
/// hold YAML anchors.
fn find_section(document: &Node) -> Option<View<'_>> {
    let section = View::new(document, "").get(SECTION)?;
    let is_declaration = |view: &View<'_>| {
        // A misspelled key must be an error, instead of leaving the variable empty.
        let is_kind_key =
            |key: &str| key.len() <= KIND_KEY.len() + 1 && edit_distance(key, KIND_KEY) <= 1;
        view.entries().is_ok_and(|options| options.iter().any(|(e, _)| is_kind_key(&e.key)))
    };

    let entries = section.entries().ok()?;
    entries.iter().any(|(_, view)| is_declaration(view)).then_some(section)
}

/// Returns the kind of an entry. Fails if the entry has a key that does not apply to that kind.
fn parse_kind(view: &View<'_>) -> Result<Kind, Diagnostic> {
    let Some(value) = view.get(KIND_KEY) else {
        return Err(view.error(format!("expected a map such as {{{KIND_KEY}: password}}")));
    };
    let kind = value.choice(&KINDS)?;

    let allowed = [&[KIND_KEY][..], kind.options()].concat();
    for (entry, option) in view.entries()? {
        if !allowed.contains(&entry.key.as_str()) {
            return Err(option.error(format!("unknown key: expected {}", allowed.join(", "))));
        }
    }
    Ok(kind)
}
