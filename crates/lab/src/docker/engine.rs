//! A Docker engine, which is reached through the `docker` CLI.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::process::{Command, Output, Stdio};

use ipnet::Ipv4Net;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::LabError;

/// The variables with which the CLI selects an engine.
const VARIABLES: [&str; 6] = [
    "DOCKER_CERT_PATH",
    "DOCKER_CONFIG",
    CONTEXT_VARIABLE,
    "DOCKER_HOST",
    "DOCKER_TLS",
    "DOCKER_TLS_VERIFY",
];
const CONTEXT_VARIABLE: &str = "DOCKER_CONTEXT";

/// The label and value by which the daemon's image is recognized; see `deploy/image/build.sh`.
const TITLE_LABEL: &str = "org.opencontainers.image.title";
const TITLE: &str = "swarmd";

/// The selection of an engine. A lab stores it, so that `lab down` does not look for the containers
/// on another engine after `docker context use`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Engine {
    /// Those of [`VARIABLES`] that are set.
    variables: BTreeMap<String, String>,
}

/// A part of the output of `docker network inspect`.
#[derive(Debug, Deserialize)]
pub(super) struct Network {
    #[serde(rename = "Name")]
    pub name: String,
    #[serde(rename = "IPAM")]
    ipam: Ipam,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Ipam {
    config: Option<Vec<Pool>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Pool {
    subnet: Option<String>,
}

impl Network {
    /// Returns the IPv4 subnets.
    pub(super) fn subnets(&self) -> Vec<Ipv4Net> {
        let pools = self.ipam.config.iter().flatten();
        pools.filter_map(|pool| pool.subnet.as_ref()?.parse().ok()).collect()
    }
}

/// A part of the output of `docker info`.
#[derive(Debug, Deserialize)]
struct Info {
    #[serde(rename = "OSType")]
    os_type: String,
    #[serde(rename = "SecurityOptions")]
    security_options: Option<Vec<String>>,
}

impl Info {
    /// Returns the mode of the engine in which the daemon cannot run, if it has one.
    fn unsupported_mode(&self) -> Option<&'static str> {
        let has = |name: &str| self.security_options.iter().flatten().any(|option| option == name);
        if self.os_type != "linux" {
            Some("Windows containers")
        } else if has("name=rootless") {
            Some("rootless mode")
        } else if has("name=userns") {
            Some("userns-remap")
        } else {
            None
        }
    }
}

impl Engine {
    /// Returns the engine that the environment and the current context select. Fails if it does not
    /// respond.
    pub(super) fn current() -> Result<Self, LabError> {
        let mut engine = Self::default();
        for name in VARIABLES {
            if let Ok(value) = std::env::var(name) {
                engine.variables.insert(name.to_owned(), value);
            }
        }

        match engine.run(&["version", "--format", "{{.Server.Version}}"]) {
            Err(LabError::Tool { message, .. }) => {
                return Err(LabError::DockerUnreachable(message));
            }
            result => result?,
        };

        let context = engine.run(&["context", "show"])?;
        engine.variables.insert(CONTEXT_VARIABLE.to_owned(), context);
        Ok(engine)
    }

    /// Returns a `docker` command for this engine, whatever the environment selects now.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new("docker");
        for name in VARIABLES {
            command.env_remove(name);
        }
        command.envs(&self.variables);
        command
    }

    /// Runs `docker ARGS` and returns its output, even if it fails.
    pub(super) fn output(&self, args: &[&str]) -> Result<Output, LabError> {
        match self.command().args(args).stdin(Stdio::null()).output() {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(LabError::DockerMissing),
            result => result.map_err(LabError::system("run docker")),
        }
    }

    /// Runs `docker ARGS` and returns its trimmed stdout. An error has its stderr, on one line.
    pub(super) fn run(&self, args: &[&str]) -> Result<String, LabError> {
        let output = self.output(args)?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }

        let stderr = String::from_utf8_lossy(&output.stderr);
        let lines: Vec<&str> = stderr.lines().filter(|line| !line.is_empty()).collect();
        let message = if lines.is_empty() { output.status.to_string() } else { lines.join("; ") };
        Err(LabError::Tool { command: describe(args), message })
    }

    /// Runs a command that prints one name or ID per line.
    pub(super) fn list(&self, args: &[&str]) -> Result<Vec<String>, LabError> {
        Ok(self.run(args)?.lines().map(str::to_owned).collect())
    }

    fn json<T: DeserializeOwned>(&self, args: &[&str]) -> Result<T, LabError> {
        serde_json::from_str(&self.run(args)?).map_err(|error| LabError::Tool {
            command: describe(args),
            message: format!("invalid output: {error}"),
        })
    }

    /// Fails unless the engine's privileged containers have the privileges of root.
    pub(super) fn check_support(&self) -> Result<(), LabError> {
        let info: Info = self.json(&["system", "info", "--format", "{{json .}}"])?;
        match info.unsupported_mode() {
            Some(mode) => Err(LabError::Invalid(format!(
                "a lab cannot run on a Docker engine that uses {mode}: select another one with \
                 'docker context use'"
            ))),
            None => Ok(()),
        }
    }

    /// Fails unless the engine has `image`, and that is an image of the daemon. It is never pulled,
    /// because the default name would refer to Docker Hub, and the image runs with full privileges.
    pub(super) fn check_image(&self, image: &str) -> Result<(), LabError> {
        let format = "{{json .Config.Labels}}";
        let labels: Option<BTreeMap<String, String>> =
            match self.json(&["image", "inspect", "--format", format, "--", image]) {
                Err(LabError::Tool { message, .. }) => {
                    return Err(LabError::ImageUnavailable { image: image.to_owned(), message });
                }
                result => result?,
            };

        if labels.unwrap_or_default().get(TITLE_LABEL).is_some_and(|title| title == TITLE) {
            return Ok(());
        }
        Err(LabError::Invalid(format!("invalid image {image}: expected an image of swarmd")))
    }

    pub(super) fn networks(&self) -> Result<Vec<Network>, LabError> {
        let ids = self.list(&["network", "ls", "--quiet"])?;
        let mut args = vec!["network", "inspect"];
        args.extend(ids.iter().map(String::as_str));
        self.json(&args)
    }

    pub(super) fn container_names(&self) -> Result<Vec<String>, LabError> {
        self.list(&["container", "ls", "--all", "--format", "{{.Names}}"])
    }

    /// Removes the containers, volumes and networks that have `label` (`KEY=VALUE`), and returns
    /// their number.
    pub(super) fn remove_labeled(&self, label: &str) -> Result<usize, LabError> {
        let filter = format!("--filter=label={label}");
        let kinds: [(&[&str], &[&str]); 3] = [
            (&["container", "ls", "--all"], &["container", "rm", "--force", "--volumes"]),
            (&["volume", "ls"], &["volume", "rm"]),
            (&["network", "ls"], &["network", "rm"]),
        ];

        let mut count = 0;
        for (list, remove) in kinds {
            let ids = self.list(&[list, &["--quiet", &filter]].concat())?;
            let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
            if !ids.is_empty() {
                self.run(&[remove, &ids].concat())?;
            }
            count += ids.len();
        }
        Ok(count)
    }
}

/// Names a command without its options, which can fill several lines.
fn describe(args: &[&str]) -> String {
    let words = args.iter().take(2).take_while(|word| !word.starts_with('-'));
    let words: Vec<&str> = words.copied().collect();
    format!("docker {}", words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_ignores_a_later_selection() {
        let engine = Engine { variables: [(CONTEXT_VARIABLE.into(), "desktop".into())].into() };
        let command = engine.command();
        let variables: BTreeMap<_, _> = command.get_envs().collect();

        assert_eq!(variables[std::ffi::OsStr::new("DOCKER_HOST")], None);
        assert_eq!(variables[std::ffi::OsStr::new(CONTEXT_VARIABLE)].unwrap(), "desktop");
    }

    #[test]
    fn detects_engines_without_the_privileges_of_root() {
        for (os_type, options, expected) in [
            ("linux", r#"["name=seccomp,profile=builtin", "name=cgroupns"]"#, None),
            ("linux", "null", None),
            ("linux", r#"["name=rootless"]"#, Some("rootless mode")),
            ("linux", r#"["name=userns"]"#, Some("userns-remap")),
            ("windows", "[]", Some("Windows containers")),
        ] {
            let json = format!(r#"{{"OSType": "{os_type}", "SecurityOptions": {options}}}"#);
            assert_eq!(serde_json::from_str::<Info>(&json).unwrap().unsupported_mode(), expected);
        }
    }

    #[test]
    fn reads_only_ipv4_subnets() {
        let json = r#"[
            {"Name": "host", "IPAM": {"Config": null}},
            {"Name": "dual", "IPAM": {"Config": [{"Subnet": "fd00::/64"}, {"Subnet": "10.1.0.0/16"}]}}
        ]"#;
        let networks: Vec<Network> = serde_json::from_str(json).unwrap();
        let subnets: Vec<_> = networks.iter().flat_map(Network::subnets).collect();
        assert_eq!(subnets, ["10.1.0.0/16".parse().unwrap()]);
    }
}
