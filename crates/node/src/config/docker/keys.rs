//! The keys of `daemon.json` and their equivalents.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Result, Value, from_value};
use swarm_api::container::runtime::is_external;
use swarm_engine::OciRuntime;

/// Reason for a key that has no specific one.
pub const NO_EQUIVALENT: &str = "swarmd has no equivalent setting";
/// Reason for a runtime such as `nvidia`.
const BUILT_IN_RUNTIME: &str = "the built-in runtime has this name, and uses CDI for GPUs";
/// Note for gVisor with its default arguments.
const GVISOR_NETWORK: &str = "add --network=host to its arguments, or containers that have a \
    network are rejected; they then use the TCP/IP stack of the host's kernel instead of gVisor's";
/// Socket that Docker listens on by default.
const DOCKER_SOCKET: &str = "/run/docker.sock";

/// Keys that have the same name and syntax, by type.
const BOOLEANS: [&str; 3] = ["debug", "experimental", "iptables"];
const STRINGS: [&str; 8] = [
    "bip",
    "cgroup-parent",
    "default-cgroupns-mode",
    "default-ipc-mode",
    "default-shm-size",
    "host-gateway-ip",
    "log-driver",
    "log-format",
];
/// Arrays of strings with the same syntax, and their names in the configuration file.
const LISTS: [(&str, &str); 7] = [
    ("cdi-spec-dirs", "cdi-spec-dir"),
    ("dns", "dns"),
    ("dns-opts", "dns-opt"),
    ("dns-search", "dns-search"),
    ("labels", "label"),
    ("node-generic-resources", "node-generic-resource"),
    ("registry-mirrors", "registry-mirror"),
];
/// Keys that are never converted, and the reason.
const SKIPPED: [(&[&str], &str); 10] = [
    (
        &["data-root", "graph"],
        "swarmd must not use Docker's directory, which has a different format; to use the same \
         disk, set state-dir to a new directory on it",
    ),
    (&["exec-root"], "swarmd must not use Docker's directory; set run-dir to a new directory"),
    (&["live-restore"], "containers always keep running while swarmd restarts"),
    (&["storage-driver", "storage-opts"], "swarmd always uses overlayfs, without options"),
    (
        &["tls", "tlsverify", "tlscacert", "tlscert", "tlskey"],
        "docker-api-tcp always uses TLS, with certificates from 'swarmctl client create'",
    ),
    (&["userns-remap"], "user namespaces are set for each service, with --userns"),
    (
        &["containerd", "containerd-namespace", "containerd-plugins-namespace", "cri-containerd"],
        "swarmd does not use containerd",
    ),
    (&["features"], "swarmd has no feature switches; BuildKit and CDI are always available"),
    (&["authorization-plugins"], "access is controlled by the roles of 'swarmctl client create'"),
    (&["userland-proxy", "userland-proxy-path"], "swarmd does not use docker-proxy"),
];

/// Part of the result of converting a key.
#[derive(Debug)]
pub enum Outcome {
    /// A line of the configuration file.
    Setting(String),
    /// The reason why the key, or a part of it, has no equivalent.
    Skipped(String),
    /// A difference in behavior.
    Note(String),
}

#[derive(Deserialize)]
struct AddressPool {
    #[serde(alias = "Base")]
    base: String,
    #[serde(alias = "Size")]
    size: u8,
}

#[derive(Deserialize)]
struct Ulimit {
    #[serde(alias = "Soft", default)]
    soft: i64,
    #[serde(alias = "Hard", default)]
    hard: i64,
}

#[derive(Deserialize)]
struct Runtime {
    #[serde(default)]
    path: String,
    #[serde(rename = "runtimeArgs")]
    args: Option<Strings>,
}

type Strings = Vec<String>;
type Map<T> = BTreeMap<String, T>;

/// Converts one key. Fails if the value has the wrong type.
pub fn convert(name: &str, value: Value) -> Result<Vec<Outcome>> {
    let is_default = value.is_null()
        || value.as_str() == Some("")
        || (name == "mtu" && value.as_u64() == Some(0));
    if is_default {
        return Ok(vec![Outcome::Skipped("the value selects the default".into())]);
    }

    if let Some((_, key)) = LISTS.iter().find(|(docker, _)| *docker == name) {
        return Ok(vec![list(key, from_value::<Strings>(value)?)]);
    }
    if BOOLEANS.contains(&name) {
        return Ok(vec![setting(name, from_value::<bool>(value)?)]);
    }
    if STRINGS.contains(&name) {
        return Ok(vec![setting(name, from_value::<String>(value)?)]);
    }

    Ok(match name {
        "mtu" => vec![setting(name, from_value::<u32>(value)?)],
        "swarm-default-advertise-addr" => {
            vec![setting("advertise-addr", from_value::<String>(value)?)]
        }
        "log-level" => vec![setting(name, log_level(&from_value::<String>(value)?))],
        "log-opts" => vec![list("log-opt", pairs("", from_value(value)?))],
        "insecure-registries" => vec![insecure_registries(from_value(value)?)],
        "default-address-pools" => vec![address_pools(from_value(value)?)],
        "default-network-opts" => vec![network_options(from_value(value)?)],
        "default-ulimits" => vec![ulimits(from_value(value)?)],
        "runtimes" => runtimes(from_value(value)?),
        "default-runtime" => vec![default_runtime(&from_value::<String>(value)?)],
        "host-gateway-ips" => host_gateways(from_value(value)?),
        "proxies" => from_value::<Map<String>>(value)?.into_iter().flat_map(proxy).collect(),
        "exec-opts" => {
            from_value::<Strings>(value)?.iter().map(|option| exec_option(option)).collect()
        }
        "hosts" => hosts(&from_value::<Strings>(value)?),
        "metrics-addr" => metrics_address(&from_value::<String>(value)?),
        _ => vec![Outcome::Skipped(reason_for_skipping(name).into())],
    })
}

fn reason_for_skipping(name: &str) -> &'static str {
    match SKIPPED.iter().find(|(names, _)| names.contains(&name)) {
        Some((_, reason)) => reason,
        None => NO_EQUIVALENT,
    }
}

/// Formats a line. JSON strings, integers, booleans and arrays of them are valid TOML.
fn setting(key: &str, value: impl Serialize) -> Outcome {
    match serde_json::to_string(&value) {
        Ok(value) => Outcome::Setting(format!("{key} = {value}")),
        Err(error) => Outcome::Skipped(error.to_string()),
    }
}

fn list(key: &str, values: impl IntoIterator<Item = String>) -> Outcome {
    setting(key, values.into_iter().collect::<Strings>())
}

/// Formats each option as `KEY=VALUE`, preceded by `prefix`.
fn pairs(prefix: &str, options: Map<String>) -> Strings {
    options.into_iter().map(|(key, value)| format!("{prefix}{key}={value}")).collect()
}

fn runtimes(runtimes: Map<Runtime>) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    let mut entries = Strings::new();

    for (name, Runtime { path, args }) in runtimes {
        let args = args.unwrap_or_default();
        let words = [vec![path.clone()], args.clone()].concat();
        if !is_external(&name) {
            outcomes.push(Outcome::Skipped(format!("{name}: {BUILT_IN_RUNTIME}")));
        } else if words.iter().any(|word| word.is_empty() || word.contains(char::is_whitespace)) {
            let reason = format!("{name}: a runtime needs a path and arguments without spaces");
            outcomes.push(Outcome::Skipped(reason));
        } else {
            entries.push(format!("{name}={}", words.join(" ")));

            let runtime = OciRuntime { name, path: path.into(), args };
            if runtime.has_own_network_stack() {
                outcomes.push(Outcome::Note(format!("{}: {GVISOR_NETWORK}", runtime.name)));
            }
        }
    }

    if !entries.is_empty() {
        outcomes.push(list("add-runtime", entries));
    }
    outcomes
}

fn default_runtime(name: &str) -> Outcome {
    if is_external(name) {
        setting("default-runtime", name)
    } else {
        Outcome::Skipped(BUILT_IN_RUNTIME.into())
    }
}

fn log_level(level: &str) -> String {
    match level.to_ascii_lowercase().as_str() {
        "fatal" | "panic" => "error".to_owned(),
        "warning" => "warn".to_owned(),
        level => level.to_owned(),
    }
}

/// Converts insecure registries. Docker ignores a scheme.
fn insecure_registries(registries: Strings) -> Outcome {
    let hosts = registries.iter().map(|registry| {
        let host = registry.split_once("://").map_or(registry.as_str(), |(_, host)| host);
        host.trim_end_matches('/').to_owned()
    });
    list("insecure-registry", hosts)
}

fn address_pools(pools: Vec<AddressPool>) -> Outcome {
    let pools =
        pools.into_iter().map(|AddressPool { base, size }| format!("base={base},size={size}"));
    list("default-address-pool", pools)
}

fn network_options(drivers: Map<Map<String>>) -> Outcome {
    let options =
        drivers.into_iter().flat_map(|(driver, options)| pairs(&format!("{driver}="), options));
    list("default-network-opt", options)
}

fn ulimits(limits: Map<Ulimit>) -> Outcome {
    let limits =
        limits.into_iter().map(|(name, Ulimit { soft, hard })| format!("{name}={soft}:{hard}"));
    list("default-ulimit", limits)
}

fn host_gateways(addresses: Strings) -> Vec<Outcome> {
    let mut addresses = addresses.into_iter();
    let Some(first) = addresses.next() else { return Vec::new() };

    let mut outcomes = vec![setting("host-gateway-ip", first)];
    for address in addresses {
        outcomes.push(Outcome::Skipped(format!("{address}: swarmd supports one address")));
    }
    outcomes
}

fn proxy((key, value): (String, String)) -> Vec<Outcome> {
    let has_credentials = value.contains('@');
    let outcome = match key.as_str() {
        _ if value.is_empty() => Outcome::Skipped(format!("{key}: the value selects the default")),
        "http-proxy" | "https-proxy" | "no-proxy" => setting(&key, value),
        _ => Outcome::Skipped(format!("{key}: {NO_EQUIVALENT}")),
    };

    let mut outcomes = vec![outcome];
    if has_credentials {
        let note = format!("{key} contains credentials; set the mode of the file to 0600");
        outcomes.push(Outcome::Note(note));
    }
    outcomes
}

fn exec_option(option: &str) -> Outcome {
    match option.strip_prefix("native.cgroupdriver=") {
        Some(driver) => setting("cgroup-driver", driver),
        None => Outcome::Skipped(format!("{option}: {NO_EQUIVALENT}")),
    }
}

/// Converts Unix sockets. TCP addresses are skipped, because the clients' certificates would not be
/// valid.
fn hosts(hosts: &[String]) -> Vec<Outcome> {
    let mut sockets = Strings::new();
    let mut outcomes = Vec::new();
    for host in hosts {
        let socket = match host.split_once("://") {
            Some(("fd", _) | ("unix", "" | "/var/run/docker.sock")) => DOCKER_SOCKET,
            Some(("unix", path)) => path,
            _ => {
                outcomes.push(Outcome::Skipped(format!(
                    "{host}: set docker-api-tcp, which requires TLS and a certificate from \
                     'swarmctl client create'"
                )));
                continue;
            }
        };

        if !sockets.iter().any(|other| other == socket) {
            sockets.push(socket.to_owned());
        }
    }

    if !sockets.is_empty() {
        outcomes.push(list("docker-api-socket", sockets));
    }
    outcomes
}

fn metrics_address(address: &str) -> Vec<Outcome> {
    let address = match address.rsplit_once(':') {
        Some(("", port)) => format!("0.0.0.0:{port}"),
        Some(("localhost", port)) => format!("127.0.0.1:{port}"),
        _ => address.to_owned(),
    };

    let note = if address.parse::<SocketAddr>().is_ok_and(|address| !address.ip().is_loopback()) {
        "the metrics have different names, and this address requires TLS and authentication"
    } else {
        "the metrics have different names"
    };
    vec![setting("metrics-addr", address), Outcome::Note(note.into())]
}
