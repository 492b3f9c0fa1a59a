//! Parses the values of repeatable options and applies them to a spec.

use std::collections::{BTreeMap, HashMap};

use anyhow::{Context, Result, bail};
use swarm_api::service::{constraint, defaults};
use swarm_api::{
    ConfigReference, FileTarget, NetworkAttachmentConfig, PlacementPreference, PortConfig,
    SecretReference, Ulimit,
};

/// Parses `KEY=VALUE` entries. A bare key takes its value from `lookup` and is omitted if unset.
pub fn parse_env(flags: &[String], lookup: impl Fn(&str) -> Option<String>) -> Result<Vec<String>> {
    let mut entries = Vec::new();
    for flag in flags {
        match flag.split_once('=') {
            Some(("", _)) => bail!("invalid environment variable: {flag}"),
            Some(_) => entries.push(flag.clone()),
            None if flag.is_empty() => bail!("invalid environment variable: name is empty"),
            None => entries.extend(lookup(flag).map(|value| format!("{flag}={value}"))),
        }
    }
    Ok(entries)
}

fn env_name(entry: &str) -> &str {
    entry.split('=').next().unwrap_or(entry)
}

/// Adds variables to `env`. An existing variable is replaced in its current position.
pub fn add_env(env: &mut Vec<String>, added: Vec<String>) {
    let mut positions: HashMap<String, usize> = HashMap::new();
    for (index, entry) in env.iter().enumerate() {
        positions.entry(env_name(entry).to_owned()).or_insert(index);
    }

    for new in added {
        match positions.get(env_name(&new)) {
            Some(index) => env[*index] = new,
            None => {
                positions.insert(env_name(&new).to_owned(), env.len());
                env.push(new);
            }
        }
    }
}

/// Removes variables by name.
pub fn remove_env(env: &mut Vec<String>, removed: &[String]) {
    env.retain(|entry| !removed.iter().any(|name| name == env_name(entry)));
}

/// Removes the `removed` items from `list`, then appends any `added` items that are missing.
pub fn update_list<T: PartialEq + Clone>(list: &mut Vec<T>, added: &[T], removed: &[T]) {
    list.retain(|item| !removed.contains(item));
    for item in added {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
}

/// Removes the `removed` keys from `map`, then inserts the `added` `KEY=VALUE` pairs.
pub fn update_map(
    map: &mut BTreeMap<String, String>,
    added: &[String],
    removed: &[String],
) -> Result<()> {
    map.retain(|key, _| !removed.contains(key));
    map.extend(crate::input::labels::parse(added)?);
    Ok(())
}

/// Converts `host:ip` to the `/etc/hosts` entry `ip host`.
pub fn parse_host(flag: &str) -> Result<String> {
    match flag.split_once(':') {
        Some((host, ip)) if !host.is_empty() && swarm_spec::hosts::is_address(ip) => {
            Ok(format!("{ip} {host}"))
        }
        _ => bail!("invalid host \"{flag}\": expected NAME:IP or NAME:host-gateway"),
    }
}

/// Removes host entries by name (`host`) or by name and address (`host:ip`).
pub fn remove_hosts(hosts: &mut Vec<String>, removed: &[String]) {
    hosts.retain(|line| {
        let (ip, name) = line.split_once(' ').unwrap_or(("", line));
        !removed.iter().any(|flag| match flag.split_once(':') {
            Some((host, addr)) => host == name && addr == ip,
            None => flag == name,
        })
    });
}

/// Parses `name=soft[:hard]`.
pub fn parse_ulimit(flag: &str) -> Result<Ulimit> {
    let Some(ulimit) = swarm_spec::kernel::parse_ulimit(flag) else {
        bail!("invalid ulimit \"{flag}\": expected NAME=SOFT[:HARD]");
    };
    if ulimit.hard != -1 && ulimit.soft > ulimit.hard {
        bail!("ulimit soft limit must be less than or equal to hard limit: {flag}");
    }
    Ok(ulimit)
}

/// Adds and removes ulimits. An existing ulimit with the same name is replaced.
pub fn update_ulimits(list: &mut Vec<Ulimit>, added: Vec<Ulimit>, removed: &[String]) {
    list.retain(|old| {
        !removed.contains(&old.name) && !added.iter().any(|new| new.name == old.name)
    });
    list.extend(added);
    list.sort_by(|a, b| a.name.cmp(&b.name));
}

/// Parses `spread=node.labels.KEY`.
pub fn parse_preference(flag: &str) -> Result<PlacementPreference> {
    match flag.split_once('=') {
        Some(("spread", label)) if constraint::is_spread_descriptor(label) => {
            Ok(PlacementPreference { spread: label.to_owned() })
        }
        Some((other, _)) if other != "spread" => {
            bail!("unsupported placement preference {other} (only spread is supported)")
        }
        _ => bail!("invalid placement preference \"{flag}\": expected spread=node.labels.KEY"),
    }
}

/// Parses the values of `--publish`.
pub fn parse_ports(flags: &[String]) -> Result<Vec<PortConfig>> {
    let mut configs = Vec::new();
    for flag in flags {
        configs.extend(swarm_api::network::port::parse(flag)?);
    }
    Ok(configs)
}

/// Removes ports by target port and protocol (`80` or `53/udp`), then adds the `added` ports.
pub fn update_ports(
    list: &mut Vec<PortConfig>,
    added: &[String],
    removed: &[String],
) -> Result<()> {
    for port in parse_ports(removed)? {
        list.retain(|old| old.target != port.target || old.protocol != port.protocol);
    }

    for port in parse_ports(added)? {
        // A port that differs only in its clients is the same port, and cannot be published twice.
        let is_same =
            |old: &PortConfig| PortConfig { allow: port.allow.clone(), ..old.clone() } == port;
        match list.iter().position(is_same) {
            Some(index) => list[index] = port,
            None => list.push(port),
        }
    }
    Ok(())
}

/// Parses `NAME` or `name=...,alias=...,ip=...,ip6=...`. Rejects options that Docker accepts but
/// ignores.
pub fn parse_network(flag: &str) -> Result<NetworkAttachmentConfig> {
    let mut network = NetworkAttachmentConfig::default();
    if !flag.contains('=') {
        network.target = flag.to_owned();
    } else {
        for field in flag.split(',') {
            let (key, value) = field.split_once('=').unwrap_or((field, ""));
            match key.trim().to_lowercase().as_str() {
                "name" => network.target = value.to_owned(),
                "alias" => network.aliases.push(value.to_owned()),
                "driver-opt" => bail!("--network driver-opt= is not supported yet"),
                "ip" => network.ipv4_address = value.to_owned(),
                "ip6" => network.ipv6_address = value.to_owned(),
                "mac-address" => {
                    network.interface.get_or_insert_default().mac_address = value.into()
                }
                "interface-name" => network.interface.get_or_insert_default().name = value.into(),
                "gw-priority" => match value.parse() {
                    Ok(priority) => {
                        network.interface.get_or_insert_default().gateway_priority = priority
                    }
                    Err(_) => bail!("invalid gw-priority in --network {flag}: expected an integer"),
                },
                "link-local-ip" => bail!("--network {key}= is not supported: use ip"),
                _ => bail!("invalid field \"{key}\" in --network {flag}"),
            }
        }
    }

    if network.target.is_empty() {
        bail!("--network {flag}: network name is required");
    }
    network.validate_static_addresses()?;
    Ok(network)
}

/// A secret or config reference and its target file.
struct FileReference {
    source: String,
    file: FileTarget,
}

/// Parses `NAME` or `source=,target=,uid=,gid=,mode=`.
fn parse_reference(kind: &str, flag: &str) -> Result<FileReference> {
    let mut source = String::new();
    let mut file = FileTarget { mode: defaults::FILE_MODE, ..FileTarget::default() };
    if !flag.contains('=') {
        source = flag.to_owned();
    } else {
        for field in flag.split(',') {
            let (key, value) = field.split_once('=').unwrap_or((field, ""));
            match key.trim().to_lowercase().as_str() {
                "source" | "src" => source = value.to_owned(),
                "target" => file.name = value.to_owned(),
                "uid" => file.uid = value.to_owned(),
                "gid" => file.gid = value.to_owned(),
                "mode" => file.mode = parse_mode(value)?,
                _ => bail!("invalid field \"{key}\" in --{kind} {flag}"),
            }
        }
    }

    if source.is_empty() {
        bail!("--{kind} {flag}: source is required");
    }

    if file.name.is_empty() {
        // Secrets default to /run/secrets, configs to the root directory.
        file.name = if kind == "config" { format!("/{source}") } else { source.clone() };
    }
    for id in [&mut file.uid, &mut file.gid] {
        if id.is_empty() {
            "0".clone_into(id);
        }
    }
    Ok(FileReference { source, file })
}

/// Parses a file mode: octal with a leading `0` or `0o`, otherwise decimal.
fn parse_mode(text: &str) -> Result<u32> {
    let parsed = match text.strip_prefix("0o").or_else(|| text.strip_prefix('0')) {
        Some("") => Ok(0),
        Some(octal) => u32::from_str_radix(octal, 8),
        None => text.parse(),
    };
    parsed
        .ok()
        .with_context(|| format!("invalid mode \"{text}\": expected an octal number such as 0440"))
}

/// Parses a value of `--secret`.
pub fn parse_secret(flag: &str) -> Result<SecretReference> {
    if flag
        .split(',')
        .filter_map(|field| field.split_once('='))
        .any(|(key, _)| key.trim().eq_ignore_ascii_case("env"))
    {
        return parse_env_secret(flag);
    }

    let FileReference { source, file } = parse_reference("secret", flag)?;
    Ok(SecretReference { secret_name: source, file: Some(file), ..SecretReference::default() })
}

/// Parses `source=SECRET,env=VARIABLE`.
fn parse_env_secret(flag: &str) -> Result<SecretReference> {
    let mut source = "";
    let mut variable = "";
    let mut has_other_fields = false;
    for field in flag.split(',') {
        let Some((key, value)) = field.split_once('=') else {
            has_other_fields = true;
            continue;
        };
        match key.trim().to_lowercase().as_str() {
            "source" | "src" => source = value,
            "env" => variable = value,
            _ => has_other_fields = true,
        }
    }
    if source.is_empty() || has_other_fields {
        bail!("--secret {flag}: expected source=SECRET,env=VARIABLE without other fields");
    }

    let target = swarm_api::EnvTarget { name: variable.to_owned(), from_dotenv: false };
    target.check_name()?;
    Ok(SecretReference { secret_name: source.to_owned(), env: Some(target), ..Default::default() })
}

/// Parses a value of `--config`.
pub fn parse_config(flag: &str) -> Result<ConfigReference> {
    let FileReference { source, file } = parse_reference("config", flag)?;
    Ok(ConfigReference { config_name: source, file: Some(file), ..ConfigReference::default() })
}

/// Fails if two references have the same target path.
pub fn ensure_unique_targets<'a>(
    kind: &str,
    targets: impl Iterator<Item = (&'a str, Option<&'a FileTarget>)>,
) -> Result<()> {
    let mut seen = std::collections::BTreeSet::new();
    for (source, file) in targets {
        if !seen.insert(file.map_or("", |file| file.name.as_str())) {
            bail!("duplicate {kind} target for {source} not allowed");
        }
    }
    Ok(())
}

/// Parses each value with `parse`.
pub fn parse_all<T>(flags: &[String], parse: impl Fn(&str) -> Result<T>) -> Result<Vec<T>> {
    flags.iter().map(|flag| parse(flag)).collect()
}
