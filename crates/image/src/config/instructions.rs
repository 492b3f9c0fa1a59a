//! Parser for the Dockerfile instructions that set container defaults, such as `CMD ["sh"]`.

use std::path::Path;

use super::{Empty, Healthcheck, ImageConfig};
use crate::error::{ImageError, Result};

const SUPPORTED_INSTRUCTIONS: &str = "CMD, ENTRYPOINT, ENV, EXPOSE, HEALTHCHECK, LABEL, ONBUILD, \
                                      STOPSIGNAL, USER, VOLUME or WORKDIR";
/// Instructions that are not allowed as `ONBUILD` triggers.
const FORBIDDEN_TRIGGERS: [&str; 3] = ["FROM", "MAINTAINER", "ONBUILD"];
/// Maximum number of ports in an `EXPOSE` range. Each port is stored as a separate entry.
const MAX_PORT_RANGE_LEN: u16 = 1000;

impl ImageConfig {
    /// Applies Dockerfile instructions, one per line.
    pub fn apply_changes(&mut self, instructions: &[impl AsRef<str>]) -> Result<()> {
        let lines = instructions.iter().flat_map(|text| text.as_ref().lines()).map(str::trim);
        for line in lines.filter(|line| !line.is_empty()) {
            self.apply_instruction(line).map_err(|reason| {
                let change = line.to_owned();
                ImageError::InvalidChange { change, reason }
            })?;
        }
        Ok(())
    }

    fn apply_instruction(&mut self, line: &str) -> Result<(), String> {
        let (instruction, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let value = value.trim();
        match instruction.to_ascii_uppercase().as_str() {
            "ONBUILD" => {
                let name = value.split_whitespace().next().unwrap_or_default().to_ascii_uppercase();
                if FORBIDDEN_TRIGGERS.contains(&name.as_str()) {
                    return Err(format!("{name} isn't allowed as an ONBUILD trigger"));
                }
                self.on_build.push(value.to_owned());
            }
            "CMD" => self.cmd = parse_command(value)?,
            "ENTRYPOINT" => self.entrypoint = parse_command(value)?,
            "ENV" => {
                for (name, value) in parse_pairs(value)? {
                    self.set_env_var(format!("{name}={value}"))?;
                }
            }
            "EXPOSE" => {
                tokenize(value)?.iter().try_for_each(|port| self.expose(port))?;
            }
            "HEALTHCHECK" => self.healthcheck = Some(parse_healthcheck(value)?),
            "LABEL" => self.labels.extend(parse_pairs(value)?),
            "STOPSIGNAL" => self.stop_signal = parse_single_arg(value)?,
            "USER" => self.user = parse_single_arg(value)?,
            "VOLUME" => {
                let paths = parse_json_array(value).map_or_else(|| tokenize(value), Ok)?;
                self.volumes.extend(paths.into_iter().map(|path| (path, Empty {})));
            }
            "WORKDIR" => {
                let path = Path::new("/").join(&self.working_dir).join(parse_single_arg(value)?);
                self.working_dir = path.to_string_lossy().into_owned();
            }
            _ => return Err(format!("expected {SUPPORTED_INSTRUCTIONS}")),
        }
        if value.is_empty() { Err("missing argument".to_owned()) } else { Ok(()) }
    }
}

impl ImageConfig {
    /// Exposes a port or port range: `80`, `53/udp` or `8000-8010/tcp`.
    pub fn expose(&mut self, port: &str) -> Result<(), String> {
        self.exposed_ports.extend(parse_ports(port)?.map(|port| (port, Empty {})));
        Ok(())
    }
}

fn parse_json_array(value: &str) -> Option<Vec<String>> {
    serde_json::from_str(value).ok()
}

/// Parses a command in exec form (a JSON array) or shell form.
fn parse_command(value: &str) -> Result<Vec<String>, String> {
    match parse_json_array(value) {
        Some(args) => Ok(args),
        None if value.starts_with('[') && value.ends_with(']') => {
            Err("exec form must be a JSON array of strings in double quotes".to_owned())
        }
        None => Ok(vec!["/bin/sh".into(), "-c".into(), value.to_owned()]),
    }
}

fn parse_healthcheck(value: &str) -> Result<Healthcheck, String> {
    let test = match value.split_once(char::is_whitespace).unwrap_or((value, "")) {
        ("NONE", "") => vec!["NONE".to_owned()],
        ("CMD", line) if !line.trim().is_empty() => match parse_json_array(line) {
            Some(args) => [vec!["CMD".to_owned()], args].concat(),
            None => vec!["CMD-SHELL".to_owned(), line.trim().to_owned()],
        },
        (flag, _) if flag.starts_with("--") => return Err(format!("{flag} is not supported")),
        _ => return Err("expected NONE, or CMD followed by a command".to_owned()),
    };
    Ok(Healthcheck { test, ..Healthcheck::default() })
}

/// Expands `80`, `53/udp` or `8000-8010/tcp` into `port/protocol` keys.
fn parse_ports(text: &str) -> Result<impl Iterator<Item = String>, String> {
    let invalid =
        || format!("invalid port {text}: expected a value such as 80, 53/udp or 8000-8010");
    let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let parse_port = |text: &str| text.parse::<u16>().map_err(|_| invalid());
    let (first, last) = (parse_port(first)?, parse_port(last)?);
    let protocol = protocol.to_ascii_lowercase();
    if first > last || !["tcp", "udp", "sctp"].contains(&protocol.as_str()) {
        return Err(invalid());
    }
    if last - first >= MAX_PORT_RANGE_LEN {
        return Err(format!("range {text} contains more than {MAX_PORT_RANGE_LEN} ports"));
    }
    Ok((first..=last).map(move |port| format!("{port}/{protocol}")))
}

/// Parses `NAME=VALUE NAME=VALUE…`, or a single `NAME VALUE` pair in which the value may contain spaces.
fn parse_pairs(text: &str) -> Result<Vec<(String, String)>, String> {
    let first = text.split(char::is_whitespace).next().unwrap_or_default();
    if !first.contains('=') {
        let (name, value) =
            text.split_once(char::is_whitespace).ok_or("expected NAME=VALUE".to_owned())?;
        return Ok(vec![(name.to_owned(), value.trim().to_owned())]);
    }
    let parse_pair = |token: String| match token.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("expected NAME=VALUE, got \"{token}\"; quote values that contain spaces")),
    };
    tokenize(text)?.into_iter().map(parse_pair).collect()
}

/// Parses exactly one argument.
fn parse_single_arg(text: &str) -> Result<String, String> {
    match <[String; 1]>::try_from(tokenize(text)?) {
        Ok([token]) => Ok(token),
        Err(tokens) => Err(format!("expected one argument, got {}", tokens.len())),
    }
}

/// Splits `text` into tokens. Quotes preserve whitespace, and a backslash escapes the next character.
fn tokenize(text: &str) -> Result<Vec<String>, String> {
    let (mut tokens, mut token, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = text.chars();
    while let Some(ch) = chars.next() {
        match (quote, ch) {
            (Some(open), _) if ch == open => quote = None,
            (None, '"' | '\'') => {
                quote = Some(ch);
                token.get_or_insert_default();
            }
            (None, _) if ch.is_whitespace() => tokens.extend(token.take()),
            (None | Some('"'), '$') => {
                return Err(
                    "variable expansion is not supported; use \\$ for a literal dollar sign"
                        .to_owned(),
                );
            }
            (None | Some('"'), '\\') => {
                token.get_or_insert_default().extend(chars.next());
            }
            _ => token.get_or_insert_default().push(ch),
        }
    }
    tokens.extend(token);
    match quote {
        Some(open) => Err(format!("unterminated {open} quote")),
        None => Ok(tokens),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_from(lines: &[&str]) -> ImageConfig {
        let mut config = ImageConfig::default();
        config.apply_changes(lines).unwrap();
        config
    }

    #[test]
    fn applies_dockerfile_instructions() {
        let config = config_from(&[
            "CMD [\"sh\", \"-c\"]\nentrypoint exec run",
            "ENV A=1 B='x y' C=\\$HOME",
            "ENV D it is long",
            "LABEL k=\"v w\"",
            "EXPOSE 80 53/UDP 90-91",
            "VOLUME [\"/a b\"]",
            "VOLUME /c /d",
            "WORKDIR /srv",
            "WORKDIR app",
            "HEALTHCHECK CMD true || false",
            "ONBUILD RUN make",
        ]);
        assert_eq!(config.on_build, ["RUN make"]);
        assert_eq!(config.cmd, ["sh", "-c"]);
        assert_eq!(config.entrypoint, ["/bin/sh", "-c", "exec run"]);
        assert_eq!(config.env, ["A=1", "B=x y", "C=$HOME", "D=it is long"]);
        assert_eq!(config.labels["k"], "v w");
        let ports: Vec<&str> = config.exposed_ports.keys().map(String::as_str).collect();
        assert_eq!(ports, ["53/udp", "80/tcp", "90/tcp", "91/tcp"]);
        assert_eq!(config.volumes.keys().collect::<Vec<_>>(), ["/a b", "/c", "/d"]);
        assert_eq!(config.working_dir, "/srv/app");
        assert_eq!(config.healthcheck.unwrap().test, ["CMD-SHELL", "true || false"]);
    }

    #[test]
    fn rejects_invalid_instructions() {
        for (line, reason) in [
            ("RUN x", "expected CMD, ENTRYPOINT"),
            ("ONBUILD from x", "FROM isn't allowed as an ONBUILD trigger"),
            ("HEALTHCHECK --interval=5s CMD true", "--interval=5s is not supported"),
            ("CMD ['sh']", "double quotes"),
            ("CMD", "missing argument"),
            ("ENV A=b c", "quote values"),
            ("ENV P=$PATH:/x", "variable expansion is not supported"),
            ("ENV A='b", "unterminated"),
            ("EXPOSE http", "invalid port"),
            ("EXPOSE 1-65535", "more than 1000 ports"),
            ("USER a b", "one argument"),
        ] {
            let error = ImageConfig::default().apply_changes(&[line]).unwrap_err().to_string();
            assert!(error.starts_with("invalid change") && error.contains(reason), "{error}");
        }
    }
}
