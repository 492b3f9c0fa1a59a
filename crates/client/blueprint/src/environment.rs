//! The `.env` file that Dokploy writes for a template. Its values are substituted in the Compose file,
//! which then depends on no other variables. See `getCreateEnvFileCommand` in
//! <https://github.com/Dokploy/dokploy/blob/canary/packages/server/src/utils/builders/compose.ts>.

use std::collections::BTreeMap;

use serde_json::Value;
use swarm_compose::dotenv;
use swarm_compose::interpolate::interpolate_as_compose;

use crate::Settings;
use crate::definition::Definition;
use crate::error::RenderError;
use crate::mounts::{self, Files};
use crate::tree::{self, Object};
use crate::variables::Variables;

/// Location of the file, as [`mounts::locate`] returns it.
const LOCATION: &str = "code/.env";

/// The values by name.
pub struct Environment(BTreeMap<String, String>);

impl Environment {
    pub fn new(
        definition: &Definition,
        settings: &Settings,
        variables: &mut Variables<'_>,
    ) -> Result<Self, RenderError> {
        let mut values = BTreeMap::new();
        for name in ["APP_NAME", "COMPOSE_PROJECT_NAME"] {
            values.insert(name.to_owned(), settings.stack.clone());
        }
        let added = settings.variables.iter().filter(|(name, _)| !variables.defines(name));
        values.extend(added.map(|(name, value)| (name.clone(), value.clone())));

        for (name, text) in definition.environment.iter().filter_map(|line| parse_line(line)) {
            let value = match settings.variables.get(name) {
                Some(value) => value.clone(),
                None => {
                    let text = escape_unbraced(&variables.expand(&text, name)?);
                    interpolate_as_compose(&text, &values)?.text
                }
            };
            values.insert(name.to_owned(), value);
        }
        Ok(Self(values))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Substitutes the variables in all values of `root`.
    pub fn interpolate(&self, root: &mut Object) -> Result<(), RenderError> {
        for text in tree::strings_mut(root) {
            *text = interpolate_as_compose(text, &self.0)?.text;
        }
        Ok(())
    }

    /// Gives each name without a value that of the environment, or removes it.
    pub fn complete(&self, pairs: &mut Object) {
        pairs.retain(|name, value| {
            if value.is_null() {
                *value = self.get(name).into();
            }
            !value.is_null()
        });
    }

    /// Moves the variables of the service's env files to its `environment`.
    pub fn inline(
        &self,
        name: &str,
        service: &mut Object,
        files: &Files,
    ) -> Result<(), RenderError> {
        let mut pairs = Object::new();
        for item in tree::take_items(service, "env_file") {
            let values = self.read_env_file(&item, files);
            let path = format!("services.{name}.env_file");
            let values = values.map_err(|reason| RenderError::unsupported(path, reason))?;
            pairs.extend(values.into_iter().map(|(name, value)| (name, Value::String(value))));
        }
        pairs.extend(tree::take_pairs(service, "environment"));
        self.complete(&mut pairs);

        // The environment of a service is a Go template, unlike that of a container in Compose.
        for text in tree::strings_mut(&mut pairs) {
            *text = text.replace("{{", r#"{{"{{"}}"#);
        }
        tree::extend_map(service, "environment", pairs);
        Ok(())
    }

    /// Returns the variables of an item of `env_file`, or the reason why it cannot be read.
    fn read_env_file(
        &self,
        item: &Value,
        files: &Files,
    ) -> Result<BTreeMap<String, String>, String> {
        let path = item.get("path").unwrap_or(item).as_str().unwrap_or_default();
        if mounts::locate(path).is_some_and(|location| location == LOCATION) {
            return Ok(self.0.clone());
        }

        let Some(text) = files.read(path) else {
            if item.get("required") == Some(&Value::Bool(false)) {
                return Ok(BTreeMap::new());
            }
            return Err(format!("{path} is not a file of the template"));
        };
        let entries = dotenv::parse(text, &self.0, &BTreeMap::new());
        let entries = entries.map_err(|error| format!("{path}: {error}"))?;
        Ok(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect())
    }
}

/// Returns the name and the value of a line, as the `dotenv` package of Node.js reads them. Any other
/// line is a comment.
fn parse_line(line: &str) -> Option<(&str, String)> {
    let (name, value) = line.split_once('=')?;
    let name = name.trim().trim_start_matches("export ").trim_start();
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    if name.is_empty() || !name.chars().all(is_name_char) {
        return None;
    }

    let value = value.trim();
    for quote in ['"', '\'', '`'] {
        if let Some((quoted, rest)) = value.strip_prefix(quote).and_then(|v| v.rsplit_once(quote))
            && (rest.is_empty() || rest.trim_start().starts_with('#'))
        {
            let text = if quote == '"' { quoted.replace("\\n", "\n") } else { quoted.to_owned() };
            return Some((name, text));
        }
    }

    let (unquoted, _) = value.split_once('#').unwrap_or((value, ""));
    Some((name, unquoted.trim_end().to_owned()))
}

/// Escapes the dollar signs that do not start `${NAME…}`, because Dokploy keeps them.
fn escape_unbraced(text: &str) -> String {
    let mut parts = text.split('$');
    let mut escaped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_name_start = |c: char| c == '_' || c.is_ascii_alphabetic();
        let body = part.strip_prefix('{').filter(|body| body.starts_with(is_name_start));
        escaped.push_str(if body.is_some_and(|body| body.contains('}')) { "$" } else { "$$" });
        escaped.push_str(part);
    }
    escaped
}
