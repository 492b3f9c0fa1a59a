//! Machine-readable output: `--output json` and `--output yaml`.

use anyhow::Result;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

/// Serialization format for `--output`.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputFormat {
    Json,
    Yaml,
}

impl OutputFormat {
    /// Serializes `value` in this format.
    pub fn render(self, value: &Value) -> Result<String> {
        match self {
            Self::Json => to_pretty_json(value),
            Self::Yaml => Ok(swarm_compose::to_yaml(value)),
        }
    }
}

/// Serializes `value` as JSON indented by four spaces, matching Docker.
fn to_pretty_json(value: &Value) -> Result<String> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
    value.serialize(&mut serializer)?;
    bytes.push(b'\n');
    Ok(String::from_utf8(bytes)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn renders_indented_json_and_yaml() {
        let value = json!([{"ID": "x", "Ports": [], "N": -1, "Text": "-1"}]);
        let lines = [
            "[",
            "    {",
            "        \"ID\": \"x\",",
            "        \"N\": -1,",
            "        \"Ports\": [],",
            "        \"Text\": \"-1\"",
            "    }",
            "]\n",
        ];
        assert_eq!(OutputFormat::Json.render(&value).unwrap(), lines.join("\n"));
        let lines = "- ID: x\n  \"N\": -1\n  Ports: []\n  Text: \"-1\"\n";
        assert_eq!(OutputFormat::Yaml.render(&value).unwrap(), lines);
    }
}
