//! Evaluates the log options that refer to a container: `tag`, `labels`, `env` and their `-regex`
//! forms.

use std::collections::BTreeMap;

use regex::{Regex, RegexBuilder};
use swarm_engine::ContainerState;
use swarm_spec::log_driver::credentials;
use swarm_template::{Budget, Cause, Environment, Template, Value, docker_functions};

/// Maximum size of a compiled regular expression in bytes.
const MAX_REGEX_SIZE: usize = 1 << 20;
/// Maximum product of the size of a compiled regular expression and the size of the names that it
/// searches. The search time is proportional to it.
const MAX_REGEX_WORK: usize = 1 << 31;
/// Maximum size of a tag template and of its expansion in bytes. The tag is repeated in every
/// message.
const MAX_TAG_SIZE: usize = 1024;
/// Number of bytes that a tag template may read, compare and print.
const TAG_BUDGET: usize = 1 << 20;
/// Length of a short ID.
const SHORT_ID_LEN: usize = 12;

/// The reason why the log options of a container cannot be evaluated.
#[derive(Debug, thiserror::Error)]
pub enum OptionError {
    #[error("invalid {key}-regex: {source}")]
    Regex { key: &'static str, source: regex::Error },
    #[error("invalid log tag template: {0}")]
    Template(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("invalid log tag template: longer than {MAX_TAG_SIZE} bytes")]
    TagTooLong,
    #[error("the container has no command")]
    NoCommand,
}

/// Returns the short form of a container or image ID.
pub fn short_id(id: &str) -> &str {
    id.get(..SHORT_ID_LEN).unwrap_or(id)
}

/// Returns the labels and environment variables that the container's options select.
pub fn extra_attributes(
    container: &ContainerState,
) -> Result<BTreeMap<String, String>, OptionError> {
    let options = &container.spec().log_config.options;
    let labels = container.labels().iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let env = container.plan().env.iter().filter_map(|entry| entry.split_once('='));
    let mut attributes = select(options, "labels", labels)?;
    attributes.extend(select(options, "env", env)?);
    Ok(attributes)
}

/// Returns the entries that the option `key` lists or the option `key-regex` matches.
fn select<'a>(
    options: &BTreeMap<String, String>,
    key: &'static str,
    entries: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<BTreeMap<String, String>, OptionError> {
    let entries: Vec<_> = entries.collect();
    let listed: Vec<&str> = options.get(key).iter().flat_map(|list| list.split(',')).collect();
    let regex = match options.get(&format!("{key}-regex")) {
        Some(pattern) if !pattern.is_empty() => {
            Some(compile(pattern, &entries).map_err(|source| OptionError::Regex { key, source })?)
        }
        _ => None,
    };

    let mut selected = BTreeMap::new();
    for (name, value) in entries {
        let is_selected =
            listed.contains(&name) || regex.as_ref().is_some_and(|regex| regex.is_match(name));
        if is_selected && !name.is_empty() {
            selected.insert(name.to_owned(), value.to_owned());
        }
    }
    Ok(selected)
}

/// Compiles a pattern with a size limit that bounds the time to search the names of `entries`.
fn compile(pattern: &str, entries: &[(&str, &str)]) -> Result<Regex, regex::Error> {
    let names_size: usize = entries.iter().map(|(name, _)| name.len() + 1).sum();
    let size_limit = MAX_REGEX_SIZE.min(MAX_REGEX_WORK / names_size.max(1));
    RegexBuilder::new(pattern).size_limit(size_limit).build()
}

/// Returns the expansion of the container's `tag` option, if it is set.
pub fn tag(container: &ContainerState, hostname: &str) -> Result<Option<String>, OptionError> {
    match container.spec().log_config.options.get("tag") {
        Some(template) if !template.is_empty() => expand(template, container, hostname).map(Some),
        _ => Ok(None),
    }
}

/// Expands a tag template.
pub fn expand(
    source: &str,
    container: &ContainerState,
    hostname: &str,
) -> Result<String, OptionError> {
    if source.len() > MAX_TAG_SIZE {
        return Err(OptionError::TagTooLong);
    }

    let data = template_data(container, hostname)?;
    let environment = TagEnvironment { attributes: string_map(&extra_attributes(container)?) };
    let tag = Template::parse(source, &docker_functions::NAMES)
        .and_then(|template| template.execute(&data, &environment, &Budget::new(TAG_BUDGET)))
        .map_err(|failure| OptionError::Template(failure.into()))?;

    if tag.len() > MAX_TAG_SIZE {
        return Err(OptionError::TagTooLong);
    }
    Ok(tag)
}

fn string_list(items: &[String]) -> Value {
    Value::List(items.iter().map(|item| item.as_str().into()).collect())
}

fn string_map(map: &BTreeMap<String, String>) -> Value {
    Value::map(map.iter().map(|(key, value)| (key.clone(), value.as_str().into())))
}

/// Returns the fields and methods that Docker provides to tag templates.
fn template_data(container: &ContainerState, hostname: &str) -> Result<Value, OptionError> {
    let spec = container.spec();
    let plan = container.plan();
    let (entrypoint, args) = plan.args.split_first().ok_or(OptionError::NoCommand)?;

    // An operator can set the tag, and the options may include the daemon's defaults.
    let mut options = spec.log_config.options.clone();
    credentials::redact_options(&mut options);

    let fields = [
        ("ID", short_id(&container.id).into()),
        ("FullID", container.id.as_str().into()),
        ("Name", container.name.as_str().into()),
        ("ImageID", short_id(&container.image_id).into()),
        ("ImageFullID", container.image_id.as_str().into()),
        ("ImageName", spec.image.as_str().into()),
        ("DaemonName", "docker".into()),
        ("Hostname", hostname.into()),
        ("Command", plan.args.join(" ").into()),
        ("Config", string_map(&options)),
        ("ContainerID", container.id.as_str().into()),
        ("ContainerName", format!("/{}", container.name).into()),
        ("ContainerEntrypoint", entrypoint.as_str().into()),
        ("ContainerArgs", string_list(args)),
        ("ContainerImageID", container.image_id.as_str().into()),
        ("ContainerImageName", spec.image.as_str().into()),
        ("ContainerEnv", string_list(&plan.env)),
        ("ContainerLabels", string_map(container.labels())),
    ];
    Ok(Value::Struct(fields.into()))
}

struct TagEnvironment {
    attributes: Value,
}

impl Environment for TagEnvironment {
    fn call(&self, name: &str, args: &[Value], budget: &Budget) -> Option<Result<Value, Cause>> {
        docker_functions::call(name, args, budget)
    }

    fn field(&self, object: &Value, _parent: &str, name: &str) -> Result<Value, Cause> {
        match (object.get(name), object) {
            (Some(value), _) => Ok(value.clone()),
            (None, Value::Map(_)) => Ok(Value::Nil),
            (None, _) => Err(Cause::UnknownField(name.to_owned())),
        }
    }

    fn call_method(&self, name: &str, _args: &[Value]) -> Result<Value, Cause> {
        match name {
            "ExtraAttributes" => Ok(self.attributes.clone()),
            _ => Err(Cause::UnknownField(name.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_regex_cannot_search_large_names() {
        let options = BTreeMap::from([("env-regex".to_owned(), "a[ab]{2000}c".to_owned())]);
        let long_name = "a".repeat(1 << 20);
        assert!(select(&options, "env", [("PATH", "")].into_iter()).unwrap().is_empty());
        select(&options, "env", [(long_name.as_str(), "")].into_iter()).unwrap_err();
    }
}
