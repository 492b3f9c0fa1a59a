use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::error::ConfigError;
use super::running::Changes;
use super::{CommandLine, Config, docker, key};

fn merge(flags: &str, text: &str) -> Result<Config, ConfigError> {
    let argv = ["--config", "c.toml"].into_iter().chain(flags.split_whitespace());
    CommandLine::parse(argv.map(OsString::from).collect()).unwrap().merge(text)
}

#[test]
fn flags_override_file_and_file_overrides_defaults() {
    let text = "state-dir = '/data'\nhostname = 'file'\nlabel = ['a=1', 'b=2']\nmtu = 1_400\n\
                debug = true\nexperimental = true\nregistry-certs = []\nlog-opt = ['max-size=1m']";
    let Config { args, overridden, .. } = merge("--hostname flag --label c=3", text).unwrap();
    assert_eq!((args.state_dir.as_path(), args.node_name().as_str()), (Path::new("/data"), "flag"));
    assert_eq!(args.labels, [("c".to_owned(), "3".to_owned())]);
    assert_eq!(args.network.defaults().bridge_mtu, Some(1400));
    assert!(args.debug && args.experimental && args.registry_certs.is_empty());
    assert_eq!(args.run_dir, Path::new("/run/swarmd"));
    assert_eq!(overridden, ["hostname", "label"]);
}

#[test]
fn subcommands_and_dependent_flags_see_the_file() {
    let config = merge("recover --from /snapshot", "state-dir = '/data'").unwrap();
    assert!(config.args.command.is_some() && config.args.state_dir == Path::new("/data"));
    merge("--metrics-token-file /token", "metrics-addr = '0.0.0.0:9323'").unwrap();
    merge("--metrics-token-file /token", "").unwrap_err();
}

#[test]
fn default_socket_has_lowest_precedence() {
    let sockets = |flags: &str, text: &str| -> Vec<PathBuf> {
        let config = merge(&format!("--default-docker-api-socket /unit {flags}"), text).unwrap();
        config.args.docker_api_socket.into_iter().map(|socket| socket.path).collect()
    };
    assert_eq!(sockets("", ""), [Path::new("/unit")]);
    assert_eq!(sockets("", "docker-api-socket = ['/file']"), [Path::new("/file")]);
    assert_eq!(sockets("--docker-api-socket /flag", ""), [Path::new("/flag")]);
    assert!(sockets("", "docker-api-socket = []").is_empty());
}

#[test]
fn every_default_value_is_valid_in_the_file() {
    let (defaults, mut text) = (merge("", "").unwrap().values, String::new());
    for key in key::all() {
        let Some(values) = defaults.get(&key.name) else { continue };
        let value = match key.kind() {
            _ if key.is_list() => format!("{values:?}"),
            key::Kind::String => format!("{:?}", values[0]),
            key::Kind::Boolean | key::Kind::Integer => values[0].clone(),
        };
        text.push_str(&format!("{} = {value}\n", key.name));
    }
    assert_eq!(merge("", &text).unwrap().values, defaults);
}

#[test]
fn errors_name_the_file_and_line() {
    let cases = [
        ("labels = []", "c.toml:2: unknown key \"labels\": did you mean \"label\"?"),
        ("log_level = 'info'", "c.toml:2: unknown key \"log_level\": did you mean \"log-level\"?"),
        ("[zzz]\nkey = 1", "c.toml:2: unknown key \"zzz\": expected the name of a flag"),
        ("force-new-cluster = true", "c.toml:2: unknown key \"force-new-cluster\": --force-new"),
        ("debug = false", "c.toml:2: invalid TOML: duplicate key"),
        ("hostname = ", "c.toml:2: invalid TOML"),
        ("mtu = '1400'", "c.toml:2: invalid mtu: expected an integer, got string"),
        ("mtu = 1", "c.toml:2: invalid mtu: expected "),
        ("label = 'a=b'", "c.toml:2: invalid label: expected an array"),
        ("label = [\n'a=b',\n'c',\n]", "c.toml:4: invalid label: "),
        ("log-format = 'xml'", "c.toml:2: invalid log-format: expected one of text, json"),
        ("log-level = 'verbose'", "c.toml:2: invalid log-level: expected error"),
        ("log-opt = ['nonsense=1']", "c.toml:2: invalid log-opt: "),
        ("state-dir = 'data'", "c.toml:2: invalid state-dir: expected an absolute path"),
        ("host = 'tcp://a'", "c.toml:2: invalid host: "),
        ("listen-addr = '0.0.0.0:99999'", "c.toml:2: invalid listen-addr: invalid port"),
        ("metrics-token-file = '/t'", "c.toml:2: invalid metrics-token-file: "),
        ("default-ulimit = ['nofile=2:1']", "c.toml:2: invalid default-ulimit: "),
        ("registry-mirror = ['https://u:secret@a']", "c.toml:2: invalid registry-mirror: "),
        ("default-runtime = 'runsc'", "c.toml:2: invalid default-runtime: "),
        ("add-runtime = ['runc=/usr/sbin/runc']", "c.toml:2: invalid add-runtime: "),
        ("cgroup-parent = '/a'\ncgroup-driver = 'systemd'", "c.toml:2: invalid cgroup-parent: "),
        ("dns-search = ['a b']", "c.toml:2: invalid dns-search: "),
        ("https-proxy = 'ftp://u:secret@a'", "c.toml:2: invalid https-proxy: expected http"),
    ];
    for (line, expected) in cases {
        let error = merge("", &format!("debug = true\n{line}\n")).unwrap_err().to_string();
        assert!(error.starts_with(expected) && !error.contains("secret"), "{line}: {error}");
    }
    merge("", &format!("label = ['a={}']", "x".repeat(40_000))).unwrap_err();
}

#[test]
fn changes_are_grouped_by_how_they_apply() {
    let old = merge("", "label = ['a=1']\nmtu = 1400").unwrap().values;
    let new = merge("", "debug = true\nrun-dir = '/run/swarmd'").unwrap().values;
    let changes = Changes::between(&old, &new);
    assert_eq!(changes.reloadable, ["debug", "label"]);
    assert_eq!(changes.require_restart, ["mtu"]);
}

#[test]
fn import_converts_or_names_every_key() {
    let json = r#"{
        "data-root": "/srv/docker", "live-restore": true, "odd\nkey": 1, "bip": "",
        "hosts": ["fd://", "unix:///var/run/docker.sock", "tcp://0.0.0.0:2375"],
        "labels": ["a=\"b\""], "insecure-registries": ["http://r:5000"], "log-driver": "awslogs",
        "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1024, "Hard": 2048}},
        "default-address-pools": [{"base": "10.9.0.0/16", "size": 24}],
        "proxies": {"https-proxy": "http://proxy:3128"}, "dns": ["192.0.2.53"], "mtu": 1400
    }"#;
    let conversion = docker::convert(json).unwrap();
    let expected = r#"default-address-pool = ["base=10.9.0.0/16,size=24"]
default-ulimit = ["nofile=1024:2048"]
dns = ["192.0.2.53"]
docker-api-socket = ["/run/docker.sock"]
insecure-registry = ["r:5000"]
label = ["a=\"b\""]
mtu = 1400
https-proxy = "http://proxy:3128"
"#;
    assert_eq!(conversion.settings, expected);
    let names = conversion.warnings.iter().filter_map(|line| line.split(" was not").next());
    let expected = ["bip", "data-root", "hosts", "live-restore", "log-driver", "odd key"];
    assert_eq!(names.collect::<Vec<_>>(), expected);
    for invalid in ["[]", "{", r#"{"labels": "a=b"}"#] {
        docker::convert(invalid).unwrap_err();
    }
}

#[test]
fn import_converts_runtimes() {
    let json = r#"{"default-runtime": "runsc", "runtimes": {
        "runsc": {"path": "/usr/bin/runsc", "runtimeArgs": ["--network=host"]},
        "nvidia": {"path": "nvidia-container-runtime"},
        "kata": {"runtimeType": "io.containerd.kata.v2"}
    }}"#;
    let conversion = docker::convert(json).unwrap();

    let expected = r#"add-runtime = ["runsc=/usr/bin/runsc --network=host"]
default-runtime = "runsc"
"#;
    assert_eq!(conversion.settings, expected);
    assert_eq!(conversion.warnings.len(), 2, "{:?}", conversion.warnings);
}

#[test]
fn import_warns_about_the_network_stack_of_gvisor() {
    let json = r#"{"runtimes": {"runsc": {"path": "/usr/bin/runsc"}}}"#;
    let warnings = docker::convert(json).unwrap().warnings.concat();
    assert!(warnings.contains("runsc: add --network=host"), "{warnings}");
}

#[test]
fn import_warns_about_proxy_credentials() {
    let json = r#"{"proxies": {"https-proxy": "http://u:secret@proxy:3128"}}"#;
    let warnings = docker::convert(json).unwrap().warnings.concat();
    assert!(warnings.contains("0600") && !warnings.contains("secret"), "{warnings}");
}
