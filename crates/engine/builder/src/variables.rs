//! Dockerfile build arguments and their scope.

use std::collections::BTreeMap;

use swarm_dockerfile::{Argument, Budget, Dockerfile, Instruction, ParseError};
use swarm_image::Platform;

use crate::dialect::Dialect;

/// Proxy variables, which commands receive without an `ARG`. They do not affect a step's result, so
/// they are excluded from its cache key.
const PROXY_VARS: [&str; 5] = ["HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY"];

/// Build argument that clamps image and file timestamps, in seconds since the Unix epoch.
const EPOCH_ARG: &str = "SOURCE_DATE_EPOCH";
/// Prefix of the build arguments that configure the builder. Clients add some of them on their own.
const BUILDKIT_ARG_PREFIX: &str = "BUILDKIT_";

/// A value of `SOURCE_DATE_EPOCH` that is not a number.
#[derive(Debug, thiserror::Error)]
#[error("invalid {EPOCH_ARG} '{value}': expected a Unix timestamp in seconds")]
pub struct InvalidEpoch {
    value: String,
}

/// Variables in the global scope, before the first stage.
#[derive(Debug, Clone, Default)]
pub struct GlobalArgs {
    /// Build arguments from the client.
    build_args: BTreeMap<String, String>,
    /// Platform variables and the `ARG`s before the first `FROM`.
    declared: BTreeMap<String, String>,
}

impl GlobalArgs {
    pub fn new(
        file: &Dockerfile,
        build_args: &BTreeMap<String, String>,
        target: &Platform,
        target_stage: Option<&str>,
    ) -> Result<Self, ParseError> {
        let mut declared = BTreeMap::new();
        for (kind, platform) in [("TARGET", target), ("BUILD", &Platform::host())] {
            let platform = platform.normalized();
            let variant = platform.variant.clone().unwrap_or_default();
            for (name, value) in [
                ("PLATFORM", platform.to_string()),
                ("OS", platform.os.clone()),
                ("OSVERSION", String::new()),
                ("ARCH", platform.architecture.clone()),
                ("VARIANT", variant),
            ] {
                declared.insert(format!("{kind}{name}"), value);
            }
        }

        let last_stage = file.stages.last().and_then(|stage| stage.name.as_deref());
        let stage = target_stage.filter(|name| !name.is_empty()).or(last_stage);
        declared.insert("TARGETSTAGE".to_owned(), stage.unwrap_or("default").to_owned());
        for (name, value) in &mut declared {
            if let Some(provided) = build_args.get(name) {
                value.clone_from(provided);
            }
        }

        let mut global = Self { build_args: build_args.clone(), declared };
        let budget = Budget::default();
        for argument in &file.arguments {
            let value = match global.build_args.get(&argument.name) {
                Some(value) => Some(value.clone()),
                None => argument
                    .expand_default(file.escape, &|name| global.get(name), &budget)
                    .map_err(|error| ParseError { line: 1, kind: error.into() })?,
            };
            if let Some(value) = value {
                global.declared.insert(argument.name.clone(), value);
            }
        }
        Ok(global)
    }

    /// Looks up a variable for use in `FROM`.
    pub fn get(&self, name: &str) -> Option<String> {
        self.declared.get(name).cloned()
    }

    /// Returns the value of a stage's `ARG`. `default` must already be expanded.
    pub fn stage_arg_value(&self, argument: &Argument, default: Option<String>) -> Option<String> {
        let provided = self.build_args.get(&argument.name).cloned();
        provided.or(default).or_else(|| self.get(&argument.name))
    }

    /// Returns the proxy variables, which need no `ARG`. BuildKit sets each in uppercase and in
    /// lowercase, because programs read only one of the two.
    pub fn proxies(&self, dialect: Dialect) -> BTreeMap<String, String> {
        let mut proxies = BTreeMap::new();
        for (name, value) in self.build_args.iter().filter(|(name, _)| is_proxy(name)) {
            if dialect.is_classic() {
                proxies.insert(name.clone(), value.clone());
            } else if !value.is_empty() {
                proxies.insert(name.to_ascii_uppercase(), value.clone());
                proxies.insert(name.to_ascii_lowercase(), value.clone());
            }
        }
        proxies
    }

    /// Returns the build arguments that no `ARG` declares, including those in `unset`, which have
    /// no value.
    pub fn unused_build_args(&self, file: &Dockerfile, unset: &[String]) -> Vec<String> {
        let names = self.build_args.keys().chain(unset);
        names.filter(|name| !is_predefined(name) && !is_declared(file, name)).cloned().collect()
    }

    /// Parses [`EPOCH_ARG`], if the client or a global `ARG` sets it.
    pub fn source_date_epoch(&self) -> Result<Option<u64>, InvalidEpoch> {
        let text = self.build_args.get(EPOCH_ARG).or(self.declared.get(EPOCH_ARG));
        let Some(text) = text.filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        text.parse().map(Some).map_err(|_| InvalidEpoch { value: text.clone() })
    }
}

fn is_proxy(name: &str) -> bool {
    PROXY_VARS.iter().any(|proxy| proxy.eq_ignore_ascii_case(name))
}

/// Returns whether a build argument has an effect without an `ARG`.
fn is_predefined(name: &str) -> bool {
    is_proxy(name) || name == EPOCH_ARG || name.starts_with(BUILDKIT_ARG_PREFIX)
}

/// Returns whether an `ARG` declares `name`, globally or in any stage.
fn is_declared(file: &Dockerfile, name: &str) -> bool {
    let steps = file.stages.iter().flat_map(|stage| &stage.steps);
    let in_stages = steps.flat_map(|step| match &step.instruction {
        Instruction::Arg(arguments) => arguments.as_slice(),
        _ => &[],
    });
    file.arguments.iter().chain(in_stages).any(|argument| argument.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn build_args_override_defaults() {
        let file = Dockerfile::parse("ARG V=1\nARG W=$V.2\nFROM a:$W\nARG V\nARG X=9").unwrap();
        let build_args = [("V".to_owned(), "3".to_owned()), ("Y".to_owned(), String::new())].into();
        let global = GlobalArgs::new(&file, &build_args, &Platform::host(), None).unwrap();
        assert_eq!(global.get("W").as_deref(), Some("3.2"));
        assert_eq!(global.get("TARGETOS").as_deref(), Some("linux"));
        let argument = |name: &str| Argument { name: name.to_owned(), default: None };
        assert_eq!(global.stage_arg_value(&argument("V"), Some("0".into())).as_deref(), Some("3"));
        assert_eq!(global.stage_arg_value(&argument("X"), Some("9".into())).as_deref(), Some("9"));
        assert_eq!(global.unused_build_args(&file, &["X".into(), "Z".into()]), ["Y", "Z"]);
    }

    #[test]
    fn predefined_args_match_buildkit() {
        let file = Dockerfile::parse("ARG SOURCE_DATE_EPOCH=7\nFROM a AS last").unwrap();
        let build_args = [("HTTP_PROXY", "p"), ("TARGETARCH", "mine")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let global = GlobalArgs::new(&file, &build_args.into(), &Platform::host(), None).unwrap();

        let proxies: Vec<String> = global.proxies(Dialect::BuildKit).into_keys().collect();
        assert_eq!(proxies, ["HTTP_PROXY", "http_proxy"]);
        assert_eq!(global.get("TARGETSTAGE").as_deref(), Some("last"));
        assert_eq!(global.get("TARGETARCH").as_deref(), Some("mine"));
        assert_eq!(global.source_date_epoch().unwrap(), Some(7));
    }
}
