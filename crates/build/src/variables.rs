//! Variables of a Dockerfile, and who may see them.

use std::collections::BTreeMap;

use swarm_dockerfile::{Argument, Budget, Dockerfile, ParseError};
use swarm_engine::image::Platform;

/// Variables that commands get without an `ARG`. They change nothing of what a step makes, so they are no part of its key.
const PROXIES: [&str; 10] = [
    "HTTP_PROXY",
    "http_proxy",
    "HTTPS_PROXY",
    "https_proxy",
    "FTP_PROXY",
    "ftp_proxy",
    "NO_PROXY",
    "no_proxy",
    "ALL_PROXY",
    "all_proxy",
];

/// The time that the image and all its files say at most, in seconds since 1970.
const EPOCH: &str = "SOURCE_DATE_EPOCH";

/// Variables that are known before the first stage.
#[derive(Debug, Clone, Default)]
pub struct Global {
    /// What whoever builds has said.
    given: BTreeMap<String, String>,
    /// Those of the platform, and those above the first `FROM`.
    known: BTreeMap<String, String>,
}

impl Global {
    pub fn of(
        file: &Dockerfile,
        given: &BTreeMap<String, String>,
        target: &Platform,
    ) -> Result<Self, ParseError> {
        let mut known = BTreeMap::new();
        for (kind, platform) in [("TARGET", target), ("BUILD", &Platform::host())] {
            let variant = platform.variant.clone().unwrap_or_default();
            for (name, value) in [
                ("PLATFORM", platform.to_string()),
                ("OS", platform.os.clone()),
                ("ARCH", platform.architecture.clone()),
                ("VARIANT", variant),
            ] {
                known.insert(format!("{kind}{name}"), value);
            }
        }
        let mut global = Self { given: given.clone(), known };
        let budget = Budget::default();
        for argument in &file.arguments {
            let value = match global.given.get(&argument.name) {
                Some(value) => Some(value.clone()),
                None => argument
                    .value(file.escape, &|name| global.get(name), &budget)
                    .map_err(|message| ParseError { line: 1, message })?,
            };
            if let Some(value) = value {
                global.known.insert(argument.name.clone(), value);
            }
        }
        Ok(global)
    }

    /// For the names of base images.
    pub fn get(&self, name: &str) -> Option<String> {
        self.known.get(name).cloned()
    }

    /// The value that `ARG` gives a variable of a stage. `default` has no variables any more.
    pub fn argument(&self, argument: &Argument, default: Option<String>) -> Option<String> {
        let given = self.given.get(&argument.name).cloned();
        given.or(default).or_else(|| self.get(&argument.name))
    }

    /// Those that commands get although no `ARG` names them.
    pub fn proxies(&self) -> impl Iterator<Item = (&String, &String)> {
        self.given.iter().filter(|(name, _)| PROXIES.contains(&name.as_str()))
    }

    /// What was said, and no `ARG` of the file asks for.
    pub fn unused(&self, file: &Dockerfile) -> Vec<String> {
        let named = |text: &str| file.arguments.iter().any(|argument| argument.name == text);
        let in_stage = |text: &str| {
            file.stages.iter().flat_map(|stage| &stage.steps).any(|step| match &step.instruction {
                swarm_dockerfile::Instruction::Arg(all) => all.iter().any(|a| a.name == text),
                _ => false,
            })
        };
        let is_known = |text: &str| PROXIES.contains(&text) || text == EPOCH;
        let names = self.given.keys().map(String::as_str);
        let unused = names.filter(|name| !is_known(name) && !named(name) && !in_stage(name));
        unused.map(str::to_owned).collect()
    }

    /// See [`EPOCH`].
    pub fn epoch(&self) -> Result<Option<u64>, String> {
        let text = self.given.get(EPOCH).filter(|text| !text.is_empty());
        let wrong = |text: &String| format!("invalid {EPOCH} '{text}': want seconds since 1970");
        text.map(|text| text.parse().map_err(|_| wrong(text))).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_given_counts_before_what_the_file_says() {
        let file = Dockerfile::parse("ARG V=1\nARG W=$V.2\nFROM a:$W\nARG V\nARG X=9").unwrap();
        let given = [("V".to_owned(), "3".to_owned()), ("Y".to_owned(), String::new())].into();
        let global = Global::of(&file, &given, &Platform::host()).unwrap();
        assert_eq!(global.get("W").as_deref(), Some("3.2"));
        assert_eq!(global.get("TARGETOS").as_deref(), Some("linux"));
        let argument = |name: &str| Argument { name: name.to_owned(), default: None };
        assert_eq!(global.argument(&argument("V"), Some("0".into())).as_deref(), Some("3"));
        assert_eq!(global.argument(&argument("X"), Some("9".into())).as_deref(), Some("9"));
        assert_eq!(global.unused(&file), ["Y"]);
    }
}
