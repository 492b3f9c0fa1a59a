//! Parses `template.toml`. As in Dokploy, unknown keys have no effect. See
//! <https://github.com/Dokploy/dokploy/blob/canary/packages/server/src/templates/processors.ts>.

use toml::de::{DeTable, DeValue};

use crate::error::RenderError;

/// The contents of the file in their order, with the placeholders unexpanded.
pub struct Definition {
    /// Names and values.
    pub variables: Vec<(String, String)>,
    /// The lines of the `.env` file.
    pub environment: Vec<String>,
    pub domains: Vec<Domain>,
    /// Paths and contents of the files in `../files`.
    pub files: Vec<(String, String)>,
}

/// An HTTP route.
pub struct Domain {
    pub service: String,
    pub port: u16,
    pub host: String,
    pub path: String,
    pub strips_path: bool,
}

impl Definition {
    pub fn parse(source: &str) -> Result<Self, RenderError> {
        let table = DeTable::parse(source).map_err(|error| {
            let before = error.span().and_then(|span| source.get(..span.start)).unwrap_or_default();
            let line = before.matches('\n').count() + 1;
            RenderError::Definition(format!("line {line}: {}", error.message()))
        })?;
        let root = DeValue::Table(table.into_inner());
        let config = |key: &str| get(&root, "config").and_then(|config| get(config, key));

        let mut domains = Vec::new();
        for domain in items(config("domains")) {
            if !field(domain, "serviceName").is_empty() {
                domains.push(parse_domain(domain)?);
            }
        }

        let mut files = Vec::new();
        for mount in items(config("mounts")) {
            files.push((field(mount, "filePath"), field(mount, "content")));
        }

        let variables = get(&root, "variables").map(pairs).unwrap_or_default();
        let environment = config("env").map(environment_lines).unwrap_or_default();
        Ok(Self { variables, environment, domains, files })
    }
}

fn parse_domain(domain: &DeValue<'_>) -> Result<Domain, RenderError> {
    let service = field(domain, "serviceName");
    let Ok(port) = field(domain, "port").parse() else {
        let message = format!("the domain of service {service} has no valid port");
        return Err(RenderError::Definition(message));
    };

    let strips_path = field(domain, "stripPath") == "true";
    Ok(Domain {
        service,
        port,
        host: field(domain, "host"),
        path: field(domain, "path"),
        strips_path,
    })
}

/// Returns the lines for a table, or for an array of strings and tables.
fn environment_lines(value: &DeValue<'_>) -> Vec<String> {
    match value {
        DeValue::Table(_) => {
            pairs(value).into_iter().map(|(name, value)| format!("{name}={value}")).collect()
        }
        DeValue::Array(_) => items(Some(value)).into_iter().flat_map(environment_lines).collect(),
        other => vec![to_text(other)],
    }
}

/// Returns the entries of a table in the order of the file.
fn entries<'a, 'i>(value: &'a DeValue<'i>) -> Vec<(&'a str, &'a DeValue<'i>)> {
    let Some(table) = value.as_table() else { return Vec::new() };
    let mut entries: Vec<_> = table.iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);
    entries.into_iter().map(|(key, value)| (&**key.get_ref(), value.get_ref())).collect()
}

fn pairs(table: &DeValue<'_>) -> Vec<(String, String)> {
    entries(table).into_iter().map(|(key, value)| (key.to_owned(), to_text(value))).collect()
}

fn get<'a, 'i>(table: &'a DeValue<'i>, key: &str) -> Option<&'a DeValue<'i>> {
    entries(table).into_iter().find_map(|(name, value)| (name == key).then_some(value))
}

fn items<'a, 'i>(array: Option<&'a DeValue<'i>>) -> Vec<&'a DeValue<'i>> {
    match array {
        Some(DeValue::Array(items)) => items.iter().map(|item| item.get_ref()).collect(),
        _ => Vec::new(),
    }
}

/// Returns the text of a value in `table`, which is empty if the key is missing.
fn field(table: &DeValue<'_>, key: &str) -> String {
    get(table, key).map(to_text).unwrap_or_default()
}

fn to_text(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => number.to_string(),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(flag) => flag.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        // JavaScript converts an array to text in this way.
        DeValue::Array(_) => {
            items(Some(value)).into_iter().map(to_text).collect::<Vec<_>>().join(",")
        }
        DeValue::Table(_) => String::new(),
    }
}
