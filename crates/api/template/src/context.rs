//! The data and the functions that SwarmKit provides to the templates of a task.
//!
//! In SwarmKit: <https://github.com/moby/swarmkit/blob/v2.1.2/template/context.go>.

use std::collections::BTreeMap;

use super::budget::Budget;
use super::error::{Cause, excerpt};
use super::eval::{Environment, lookup_field};
use super::value::Value;

/// Values available to template placeholders.
#[derive(Debug, Clone, Default)]
pub struct Context {
    /// `.Service.ID`
    pub service_id: String,
    /// `.Service.Name`
    pub service_name: String,
    /// `.Service.Labels`
    pub service_labels: BTreeMap<String, String>,
    /// `.Task.ID`
    pub task_id: String,
    /// `.Task.Name`
    pub task_name: String,
    /// `.Task.Slot`: the slot number, or the node ID for a global service.
    pub task_slot: String,
    /// `.Node.ID`
    pub node_id: String,
    /// `.Node.Hostname`
    pub node_hostname: String,
    /// `.Node.Platform.OS`
    pub os: String,
    /// `.Node.Platform.Architecture`
    pub architecture: String,
}

/// Data source of a lookup function. Lookups are available only in configs and secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LookupSource {
    /// `{{env "NAME"}}`: an environment variable of the container.
    Env,
    /// `{{secret "target"}}`: the data of the service's secret with this target.
    Secret,
    /// `{{config "target"}}`: the data of the service's config with this target.
    Config,
}

/// Returns the data for `env`, `secret` or `config` in a templated file.
pub type Lookup<'f, 'v> = &'f dyn Fn(LookupSource, &str) -> Option<&'v [u8]>;

impl Context {
    /// Returns the values with which a spec is validated before it has tasks. Except for the
    /// labels, they are those of SwarmKit, so that the same templates fail.
    pub fn sample(service_labels: BTreeMap<String, String>) -> Self {
        Self {
            service_id: "serviceid".into(),
            service_name: "servicename".into(),
            service_labels,
            task_id: String::new(),
            task_name: "taskname".into(),
            task_slot: "1".into(),
            node_id: "nodeid".into(),
            node_hostname: "nodeHostname".into(),
            os: "os".into(),
            architecture: "architecture".into(),
        }
    }

    /// Returns the initial value of dot.
    pub(super) fn to_value(&self) -> Value {
        let text = |text: &String| Value::from(text.as_str());
        let labels = self.service_labels.iter().map(|(key, value)| (key.clone(), text(value)));
        let service = [
            ("ID", text(&self.service_id)),
            ("Name", text(&self.service_name)),
            ("Labels", Value::map(labels)),
        ];

        let platform = [("Architecture", text(&self.architecture)), ("OS", text(&self.os))];
        let node = [
            ("ID", text(&self.node_id)),
            ("Hostname", text(&self.node_hostname)),
            ("Platform", Value::Struct(platform.into())),
        ];

        let task = [
            ("ID", text(&self.task_id)),
            ("Name", text(&self.task_name)),
            ("Slot", text(&self.task_slot)),
        ];

        let root = [
            ("Service", Value::Struct(service.into())),
            ("Node", Value::Struct(node.into())),
            ("Task", Value::Struct(task.into())),
        ];
        Value::Struct(root.into())
    }
}

/// Functions of environment values, hostnames and mounts.
pub(super) const VALUE_FUNCTIONS: &[&str] = &["join"];
/// Functions of configs and secrets.
pub(super) const FILE_FUNCTIONS: &[&str] = &["join", "env", "secret", "config"];

/// The environment of a task's templates.
pub(super) struct TaskEnvironment<'f, 'v> {
    pub lookup: Lookup<'f, 'v>,
}

impl Environment for TaskEnvironment<'_, '_> {
    fn call(&self, name: &str, args: &[Value], budget: &Budget) -> Option<Result<Value, Cause>> {
        Some(match name {
            "join" => join(args, budget),
            "env" => self.resolve(LookupSource::Env, name, args, budget),
            "secret" => self.resolve(LookupSource::Secret, name, args, budget),
            "config" => self.resolve(LookupSource::Config, name, args, budget),
            _ => return None,
        })
    }

    fn field(&self, object: &Value, _parent: &str, name: &str) -> Result<Value, Cause> {
        // SwarmKit has no such field, so it must not show up when a template prints all of `.Task`.
        if name == "SlotSuffix"
            && let Value::Struct(_) = object
            && let Some(Value::String(slot)) = object.get("Slot")
        {
            return Ok(slot_suffix(slot));
        }

        lookup_field(object, name)
    }
}

/// Returns `.Task.SlotSuffix`. With the volume name `data{{.Task.SlotSuffix}}`, the first replica
/// keeps the volume `data`, and the second one gets `data-2`.
fn slot_suffix(slot: &str) -> Value {
    if slot == "1" { Value::from(String::new()) } else { Value::from(format!("-{slot}")) }
}

impl TaskEnvironment<'_, '_> {
    /// Looks up a value. A missing variable is an empty string, whereas a missing secret or config
    /// is an error.
    fn resolve(
        &self,
        source: LookupSource,
        function: &str,
        args: &[Value],
        budget: &Budget,
    ) -> Result<Value, Cause> {
        let [Value::String(key)] = args else {
            return Err(Cause::failed(format!("{function}: expected one string argument")));
        };

        match (self.lookup)(source, key) {
            Some(data) => {
                budget.charge(data.len())?;
                let text = std::str::from_utf8(data);
                Ok(text.map_err(|_| Cause::failed("data is not valid UTF-8"))?.into())
            }
            None if source == LookupSource::Env => Ok("".into()),
            None => Err(Cause::failed(format!(
                "the service has no {function} with the target \"{}\"",
                excerpt(key)
            ))),
        }
    }
}

/// `join SEPARATOR STRING...`
fn join(args: &[Value], budget: &Budget) -> Result<Value, Cause> {
    let strings: Option<Vec<&str>> = args.iter().map(Value::as_str).collect();
    let Some((separator, items)) = strings.as_deref().and_then(<[&str]>::split_first) else {
        return Err(Cause::failed("join: expected a separator and strings"));
    };
    budget.charge(separator.len().saturating_mul(items.len()))?;
    Ok(items.join(separator).into())
}
