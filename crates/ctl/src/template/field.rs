//! Looks up fields. What Docker's objects leave out when it is empty is found empty, keys that users choose may be missing, and
//! everything else that is not there is an error with the names that are.

use std::sync::Arc;

use gotmpl::{Result, TemplateError, Value};

use super::DataKind;

/// Fields whose own fields have names that users choose.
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

/// Fields that objects lack while they are empty, by what they are then.
const NIL_FIELDS: &str = "\
    Autoscale BindOptions ClusterInfo ClusterVolume ConfigReference ContainerSpec \
    ContainerStatus CredentialSpec DNSConfig Delay Driver EndpointSpec File Global GlobalJob \
    Health Healthcheck IPAMConfig Init JobIteration JobStatus Limits LogDriver ManagerStatus \
    MaxConcurrent NextExecution Placement PluginSpec PreviousSpec Privileges Replicas \
    Replicated ReplicatedJob Reservations Resources RestartPolicy RollbackConfig Schedule \
    ServiceStatus SizeRootFs SizeRw Spread StopGracePeriod Templating TmpfsOptions \
    TotalCompletions UpdateConfig UpdateStatus UsageData VolumeOptions Window";
const STRING_FIELDS: &str = "\
    Addr Architecture Author Comment CompletedAt Condition Consistency ContainerID CreatedAt \
    Dir DockerVersion Domainname EndedAt Err Error FailureAction From HostIP Hostname \
    Isolation LBPolicy MacAddress Message Mode Name NodeID OS Order Parent Propagation Proxy \
    Runtime Scope ServiceID Source StartedAt State StopSignal Target Timezone UpdatedAt User \
    Userns Variant";
const NUMBER_FIELDS: &str = "\
    CPUPercent Cooldown ExitCode History IdleTimeout Interval MaxAttempts MaxFailureRatio \
    MaxReplicas MemoryBytes Monitor NanoCPUs OomScoreAdj PID Parallelism Pids Priority \
    PublishedPort Retries Slot StartInterval StartPeriod StopTimeout Timeout";
const BOOL_FIELDS: &str = "\
    Attachable ConfigOnly EnableIPv6 IPv6Enabled Ingress Internal Leader LeftOut NoCopy \
    OpenStdin ReadOnly Singleton TTY";
const LIST_FIELDS: &str = "\
    Addresses Aliases Args CapabilityAdd CapabilityDrop Command Configs Constraints DependsOn \
    Env GenericResources Groups Hosts Links Mounts Nameservers NetworksAttachments OnBuild \
    Platforms Plugins Ports Preferences RepoDigests RepoTags Runs ScaleSteps Search Secrets \
    Shell Test Ulimits VirtualIPs";

/// The field of an object that a path of names leads to.
pub fn lookup(args: &[Value], kind: DataKind) -> Result<Value> {
    let Some((object, path)) = args.split_first() else { return Ok(Value::Nil) };
    let (mut current, mut parent) = (object.clone(), "");
    for name in path.iter().filter_map(Value::as_str) {
        current = lookup_field(&current, parent, name, kind)?;
        parent = name;
    }
    Ok(current)
}

fn lookup_field(object: &Value, parent: &str, name: &str, kind: DataKind) -> Result<Value> {
    if let Some(value) = object.field(name) {
        return Ok(value.clone());
    }
    let message = match object {
        // What users call a key is never another's.
        Value::Map(_) if MAP_FIELDS.contains(&parent) => return Ok(Value::Nil),
        Value::Map(fields) => {
            // Go's names and those in JSON differ at most so: ID and Id, APIVersion and ApiVersion.
            let mut similar = fields.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
            if let Some((_, value)) = similar.next().filter(|_| is_exported(name)) {
                return Ok(value.clone());
            }
            if let Some(empty) = zero_value(name).filter(|_| kind == DataKind::Object) {
                return Ok(empty);
            }
            let available: Vec<&str> = fields.keys().map(|name| &**name).collect();
            format!("no field \"{name}\" (there are: {})", available.join(", "))
        }
        Value::Nil if parent.is_empty() => format!("nothing is here that has a field \"{name}\""),
        Value::Nil => format!(
            "{parent} is not set, so it has no field \"{name}\": ask first, with \
             {{{{if .{parent}}}}}"
        ),
        other => format!("no field \"{name}\" in {other}"),
    };
    Err(TemplateError::Exec(message))
}

fn is_exported(name: &str) -> bool {
    name.starts_with(|ch: char| ch.is_ascii_uppercase())
}

/// What a field is while objects leave it out.
fn zero_value(name: &str) -> Option<Value> {
    let is_in = |names: &str| names.split(' ').any(|field| field == name);
    Some(match name {
        _ if is_in(NIL_FIELDS) => Value::Nil,
        _ if is_in(STRING_FIELDS) => Value::String("".into()),
        _ if is_in(NUMBER_FIELDS) => Value::Int(0),
        _ if is_in(BOOL_FIELDS) => Value::Bool(false),
        _ if is_in(LIST_FIELDS) => Value::List(Arc::from([])),
        _ if MAP_FIELDS.contains(&name) => Value::Map(Arc::default()),
        _ => return None,
    })
}
