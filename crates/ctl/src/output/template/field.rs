//! Field lookup. Fields that Docker omits when empty resolve to their zero value, and user-defined
//! keys may be absent. Any other unknown field is an error that lists the available fields.

use std::sync::Arc;

use swarm_template::{Cause, Value};

use super::DataKind;

/// Fields that are maps with user-defined keys.
const MAP_FIELDS: &[&str] = &[
    "Annotations",
    "Attributes",
    "Containers",
    "Details",
    "DriverOpts",
    "ExposedPorts",
    "IndexConfigs",
    "Labels",
    "Metadata",
    "Networks",
    "NodeInventory",
    "Options",
    "PortBindings",
    "Ports",
    "Runtimes",
    "Sysctls",
    "Tmpfs",
    "Volumes",
];

/// Fields that are omitted when empty, grouped by zero value.
const NIL_FIELDS: &str = "\
    AutoUpdate AutoUpdateStatus Canary \
    Autoscale BindOptions ClusterInfo ClusterVolume ConfigReference ContainerSpec \
    ContainerStatus CredentialSpec DNSConfig Delay Driver EndpointSpec File Global GlobalJob \
    Health Healthcheck IPAMConfig Init JobIteration JobStatus Limits LogDriver ManagerStatus \
    MaxConcurrent NextExecution Placement PluginSpec PreviousSpec Privileges Replicas \
    Replicated ReplicatedJob Reservations Resources RestartPolicy RollbackConfig Schedule \
    ServiceStatus SizeRootFs SizeRw Spread StopGracePeriod Templating TmpfsOptions \
    TotalCompletions UpdateConfig UpdateStatus UsageData VolumeOptions Window";
const STRING_FIELDS: &str = "\
    Addr Architecture Author Comment CompletedAt Condition Consistency ContainerID CreatedAt \
    Dir DockerVersion Domainname Err Error FailureAction FinishedAt From HostIP Hostname \
    Isolation LBPolicy MacAddress Message Mode Name NodeID OS Order Parent Propagation Proxy \
    Runtime Scope ServiceID Source StartedAt State StopSignal Target Timezone UpdatedAt User \
    Userns UsernsFallback Variant";
const NUMBER_FIELDS: &str = "\
    CPUPercent Cooldown ExitCode History IdleTimeout Interval MaxAttempts MaxFailureRatio \
    MaxReplicas MemoryBytes Monitor NanoCPUs OomScoreAdj PID Parallelism Pids Priority \
    PublishedPort Retries Slot StartInterval StartPeriod StopTimeout Timeout \
    Idle RequestsPerSecond";
const BOOL_FIELDS: &str = "\
    Attachable ConfigOnly EnableIPv6 IPv6Enabled Ingress Internal Leader NoCopy \
    OpenStdin ReadOnly Singleton Skipped TTY";
const LIST_FIELDS: &str = "\
    Addresses Aliases Args CapabilityAdd CapabilityDrop Command Configs Constraints DependsOn \
    Env GenericResources Groups Hosts Links Mounts Nameservers NetworksAttachments OnBuild \
    Platforms Plugins Ports Preferences RepoDigests RepoTags Routes Runs ScaleEvents Search \
    Secrets Shell Test Ulimits VirtualIPs";

/// Returns the field `name` of `object`, which is the field `parent` of another object.
pub fn lookup(object: &Value, parent: &str, name: &str, kind: DataKind) -> Result<Value, Cause> {
    if let Some(value) = object.get(name) {
        return Ok(value.clone());
    }

    let message = match object {
        // User-defined keys must match exactly.
        Value::Map(_) if MAP_FIELDS.contains(&parent) => return Ok(Value::Nil),
        Value::Map(fields) => {
            // Go field names and JSON keys differ only in case, e.g. ID and Id, APIVersion and
            // ApiVersion.
            if starts_with_uppercase(name)
                && let Some((_, value)) =
                    fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))
            {
                return Ok(value.clone());
            }
            if kind == DataKind::Object
                && let Some(empty) = zero_value(name)
            {
                return Ok(empty);
            }

            let available: Vec<&str> = fields.keys().map(String::as_str).collect();
            format!("no field \"{name}\" (available fields: {})", available.join(", "))
        }
        Value::Nil if parent.is_empty() => format!("cannot access field \"{name}\" of a nil value"),
        Value::Nil => format!(
            "cannot access field \"{name}\" because {parent} is not set: guard it with {{{{if \
             .{parent}}}}}"
        ),
        other => format!("no field \"{name}\" in a value of type {}", other.type_name()),
    };
    Err(Cause::Failed(message))
}

fn starts_with_uppercase(name: &str) -> bool {
    name.starts_with(|ch: char| ch.is_ascii_uppercase())
}

/// Returns the zero value of a field that is omitted when empty.
fn zero_value(name: &str) -> Option<Value> {
    let zero_values = [
        (NIL_FIELDS, Value::Nil),
        (STRING_FIELDS, "".into()),
        (NUMBER_FIELDS, Value::Int(0)),
        (BOOL_FIELDS, Value::Bool(false)),
        (LIST_FIELDS, Value::List(Arc::from([]))),
    ];
    for (fields, zero) in zero_values {
        if fields.split(' ').any(|field| field == name) {
            return Some(zero);
        }
    }

    MAP_FIELDS.contains(&name).then(|| Value::Map(Arc::default()))
}
