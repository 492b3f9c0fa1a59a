//! Evaluates the log options that refer to a container: `tag`, `labels`, `env` and their `-regex` forms.

use std::collections::BTreeMap;

use regex::RegexBuilder;
use swarm_engine::ContainerState;
use swarm_spec::log_driver::credentials;
use swarm_template::{Budget, Cause, Environment, Template, Value, docker_functions};

/// Maximum size of a compiled regular expression in bytes.
const MAX_REGEX_SIZE: usize = 1 << 20;
/// Maximum product of the size of a compiled regular expression and the size of the names that it searches. The search
/// time is proportional to it.
const MAX_REGEX_WORK: usize = 1 << 31;
/// Maximum size of a tag template and of its expansion in bytes. The tag is repeated in every message.
const MAX_TAG_SIZE: usize = 1024;
/// Number of bytes that a tag template may read, compare and print.
const TAG_BUDGET: usize = 1 << 20;
/// Length of a short ID.
const SHORT_ID_LEN: usize = 12;

/// Returns the short form of a container or image ID.
pub fn short_id(id: &str) -> &str {
    id.get(..SHORT_ID_LEN).unwrap_or(id)
}

/// Returns the labels and environment variables that the container's options select.
pub fn extra_attributes(container: &ContainerState) -> Result<BTreeMap<String, String>, String> {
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
    key: &str,
    entries: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<BTreeMap<String, String>, String> {
    let names: Vec<&str> = options.get(key).iter().flat_map(|list| list.split(',')).collect();
    let pattern = options.get(&format!("{key}-regex")).filter(|pattern| !pattern.is_empty());
    let entries: Vec<_> = entries.collect();
    let names_size: usize = entries.iter().map(|(name, _)| name.len() + 1).sum();
    let size_limit = MAX_REGEX_SIZE.min(MAX_REGEX_WORK / names_size.max(1));
    let regex = pattern.map(|pattern| RegexBuilder::new(pattern).size_limit(size_limit).build());
    let regex = regex.transpose().map_err(|error| format!("invalid {key}-regex: {error}"))?;
    let is_selected =
        |name| names.contains(&name) || regex.iter().any(|regex| regex.is_match(name));
    let selected = entries.into_iter().filter(|(name, _)| !name.is_empty() && is_selected(name));
    Ok(selected.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

/// Returns the expansion of the container's `tag` option, if it is set.
pub fn tag(container: &ContainerState, hostname: &str) -> Result<Option<String>, String> {
    let template = container.spec().log_config.options.get("tag").filter(|tag| !tag.is_empty());
    template.map(|template| expand(template, container, hostname)).transpose()
}

/// Expands a tag template.
pub fn expand(source: &str, container: &ContainerState, hostname: &str) -> Result<String, String> {
    let invalid = |reason: String| format!("invalid log tag template: {reason}");
    let check_size = |text: &str| match text.len() {
        ..=MAX_TAG_SIZE => Ok(()),
        _ => Err(invalid(format!("longer than {MAX_TAG_SIZE} bytes"))),
    };
    check_size(source)?;
    let data = template_data(container, hostname)?;
    let environment = TagEnvironment { attributes: string_map(&extra_attributes(container)?) };
    let tag = Template::parse(source, &docker_functions::NAMES)
        .and_then(|template| template.execute(&data, &environment, &Budget::new(TAG_BUDGET)))
        .map_err(|failure| invalid(failure.to_string()))?;
    check_size(&tag).map(|()| tag)
}

fn string_map(map: &BTreeMap<String, String>) -> Value {
    Value::map(map.iter().map(|(key, value)| (key.clone(), value.as_str().into())))
}

/// Returns the fields and methods that Docker provides to tag templates.
fn template_data(container: &ContainerState, hostname: &str) -> Result<Value, String> {
    let list = |items: &[String]| Value::List(items.iter().map(|s| s.as_str().into()).collect());
    let (spec, plan) = (container.spec(), container.plan());
    let (entrypoint, args) = plan.args.split_first().ok_or("the container has no command")?;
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
        ("ContainerArgs", list(args)),
        ("ContainerImageID", container.image_id.as_str().into()),
        ("ContainerImageName", spec.image.as_str().into()),
        ("ContainerEnv", list(&plan.env)),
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
