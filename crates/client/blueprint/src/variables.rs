//! Expands the placeholders of `template.toml`: its variables, and functions such as
//! `${password:32}`. Any other placeholder stays as it is. See `processValue` in
//! <https://github.com/Dokploy/dokploy/blob/canary/packages/server/src/templates/processors.ts>.

use std::collections::BTreeMap;
use std::ops::Range;

use swarm_api::id::stable_hash;

use crate::Settings;
use crate::definition::Definition;
use crate::error::RenderError;
use crate::generated::{Generated, Kind};
use crate::tree::{self, Object};

/// The placeholder for a hostname.
const DOMAIN: &str = "${domain}";
/// Maximum size of an expanded text. A few variables that repeat each other grow exponentially.
const MAX_TEXT_BYTES: usize = 1 << 20;
/// Maximum length of a chain of variables that refer to each other.
const MAX_DEPTH: usize = 32;
/// Values of `${randomPort}`, which are below the ports that the cluster and the kernel assign.
const RANDOM_PORTS: Range<u64> = 20_000..30_000;
/// Dokploy's default expiration of a token, the start of 2030.
const JWT_EXPIRATION: i64 = 1_893_456_000;

/// The variables of a template. Each is expanded once, when it is first needed.
pub struct Variables<'a> {
    definitions: BTreeMap<&'a str, &'a str>,
    settings: &'a Settings,
    /// The variable that gets the user's hostname. Other hostnames are below that one.
    main_domain: Option<&'a str>,
    values: BTreeMap<&'a str, String>,
    /// The variables that are being expanded, outermost first.
    active: Vec<&'a str>,
    generated: Generated,
}

impl<'a> Variables<'a> {
    pub fn new(definition: &'a Definition, settings: &'a Settings) -> Self {
        let mut definitions = BTreeMap::from([("APP_NAME", settings.stack.as_str())]);
        let own = definition.variables.iter();
        definitions.extend(own.map(|(name, value)| (name.as_str(), value.as_str())));

        Self {
            definitions,
            settings,
            main_domain: main_domain(definition),
            values: BTreeMap::new(),
            active: Vec::new(),
            generated: Generated::default(),
        }
    }

    /// Returns whether the template defines a variable.
    pub fn defines(&self, name: &str) -> bool {
        self.definitions.contains_key(name)
    }

    pub fn into_generated(self) -> Generated {
        self.generated
    }

    /// Expands `text`. Its random values are named after `purpose`.
    pub fn expand(&mut self, text: &str, purpose: &str) -> Result<String, RenderError> {
        let mut expanded = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${")
            && let Some((body, after)) = after.split_once('}')
        {
            expanded.push_str(before);
            let value = self.evaluate(body, purpose)?;
            expanded.push_str(&value.unwrap_or_else(|| format!("${{{body}}}")));
            if expanded.len() > MAX_TEXT_BYTES {
                return Err(invalid(purpose, &format!("longer than {MAX_TEXT_BYTES} bytes")));
            }
            rest = after;
        }

        expanded.push_str(rest);
        Ok(expanded)
    }

    fn evaluate(&mut self, body: &str, purpose: &str) -> Result<Option<String>, RenderError> {
        // In Dokploy, a function outranks a variable of the same name, so `password = "changeme"` has
        // no effect. With `password = "${password:32}"`, all uses are meant to have one value.
        let is_computed = self.definitions.get(body).is_some_and(|text| text.contains("${"));
        let prefers_variable = is_computed || self.settings.variables.contains_key(body);
        if prefers_variable && let Some(value) = self.variable(body)? {
            return Ok(Some(value));
        }

        match self.function(body, purpose)? {
            Some(value) => Ok(Some(value)),
            None => self.variable(body),
        }
    }

    /// Returns `None` if the variable is undefined or refers to itself.
    fn variable(&mut self, name: &str) -> Result<Option<String>, RenderError> {
        if let Some(value) = self.settings.variables.get(name).or_else(|| self.values.get(name)) {
            return Ok(Some(value.clone()));
        }
        let Some((&name, &text)) = self.definitions.get_key_value(name) else { return Ok(None) };
        if self.active.contains(&name) {
            return Ok(None);
        }
        if self.active.len() >= MAX_DEPTH {
            return Err(invalid(name, &format!("nested deeper than {MAX_DEPTH} variables")));
        }

        self.active.push(name);
        let mut value = self.expand(text, name)?;
        self.active.pop();

        if text == DOMAIN && self.main_domain != Some(name) {
            let purpose = name.to_ascii_lowercase();
            let purpose = purpose.trim_end_matches("_domain").trim_end_matches("_host");
            value = format!("{}.{value}", tree::slug(purpose, "-"));
        }
        self.values.insert(name, value.clone());
        Ok(Some(value))
    }

    /// Returns `None` if `body` names no function.
    fn function(&mut self, body: &str, purpose: &str) -> Result<Option<String>, RenderError> {
        let (name, argument) = body.split_once(':').unwrap_or((body, ""));
        let size =
            |default: u32| argument.parse::<u32>().ok().filter(|n| *n > 0).unwrap_or(default);
        // A name or a port is no secret, and is more useful in the file than in a variable.
        let number = stable_hash(&format!("{}/{purpose}", self.settings.stack));
        let host = self.settings.host.as_deref();

        let value = match (name, argument) {
            // The argument of `${password:-x}` is the default of a variable for a shell or Compose.
            (_, default) if default.starts_with(['-', '?', '+']) => return Ok(None),
            ("domain", "") => host.ok_or(RenderError::MissingHost)?.to_owned(),
            ("email", "") => format!("admin@{}", host.unwrap_or("example.com")),
            ("username", _) => format!("user{:04}", number % 10_000),
            ("randomPort", "") => {
                (RANDOM_PORTS.start + number % (RANDOM_PORTS.end - RANDOM_PORTS.start)).to_string()
            }
            ("timestamps", _) => self.unix_seconds(argument, purpose)?.to_string(),
            ("timestamp" | "timestampms", _) => {
                self.unix_seconds(argument, purpose)?.saturating_mul(1000).to_string()
            }
            ("password", _) => self.generated.add(purpose, Kind::Password { length: size(16) })?,
            ("hash", _) => self.generated.add(purpose, Kind::Hex { length: size(8) })?,
            ("base64", _) => self.generated.add(purpose, Kind::Base64 { bytes: size(32) })?,
            ("uuid", "") => self.generated.add(purpose, Kind::Uuid)?,
            ("jwt", _) => {
                let kind = self.jwt(argument, purpose)?;
                self.generated.add(purpose, kind)?
            }
            _ => return Ok(None),
        };
        Ok(Some(value))
    }

    /// Returns the time of `date`, or the current time if that is empty.
    fn unix_seconds(&self, date: &str, purpose: &str) -> Result<i64, RenderError> {
        if date.is_empty() {
            return Ok(self.settings.unix_seconds);
        }
        match date.parse::<jiff::Timestamp>() {
            Ok(time) => Ok(time.as_second()),
            Err(_) => Err(invalid(purpose, "expected a time such as 2030-01-01T00:00:00Z")),
        }
    }

    /// Parses the argument `BYTES` or `[KEY[:CLAIMS]]`, in which `KEY` and `CLAIMS` name variables.
    fn jwt(&mut self, argument: &str, purpose: &str) -> Result<Kind, RenderError> {
        if let Ok(bytes) = argument.parse::<u16>() {
            return Ok(Kind::Hex { length: 2 * u32::from(bytes) });
        }

        let (key, claims) = argument.split_once(':').unwrap_or((argument, ""));
        // Dokploy would sign with the name of an undefined variable, which is public.
        let key = match self.variable(key)? {
            Some(value) => value,
            None => self.generated.add(&format!("{purpose}_key"), Kind::Hex { length: 64 })?,
        };
        let key = self.generated.find(&key);
        let key =
            key.ok_or_else(|| invalid(purpose, "the key of a token must be a random value"))?;

        let mut claims: Object = match self.variable(claims)? {
            Some(text) => serde_json::from_str(&text)
                .map_err(|_| invalid(purpose, "the claims of a token must be a JSON object"))?,
            None => Object::new(),
        };
        claims.entry("iss").or_insert("dokploy".into());
        claims.entry("iat").or_insert(self.settings.unix_seconds.into());
        claims.entry("exp").or_insert(JWT_EXPIRATION.into());
        Ok(Kind::Jwt { key, claims })
    }
}

/// Selects one of the variables that are a hostname: `main_domain`, or else that of the first route.
fn main_domain(definition: &Definition) -> Option<&str> {
    let hostnames = definition.variables.iter().filter(|(_, value)| value == DOMAIN);
    hostnames.map(|(name, _)| name.as_str()).min_by_key(|name| {
        let placeholder = format!("${{{name}}}");
        let route = definition.domains.iter().position(|domain| domain.host.contains(&placeholder));
        (route.is_none(), *name != "main_domain", route)
    })
}

fn invalid(purpose: &str, problem: &str) -> RenderError {
    RenderError::Definition(format!("{purpose}: {problem}"))
}
