//! Builds `swarmctl` commands for a lab or one of its nodes.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::process;

/// A lab host.
#[derive(Debug, Clone, PartialEq)]
pub struct Host {
    pub name: String,
    pub address: String,
    /// PID of the host's `swarmd`, if it is running.
    pub pid: Option<u32>,
}

/// Handle to a lab: its name and the directory of its binaries.
#[derive(Debug, Clone)]
pub struct Lab {
    pub bin_dir: PathBuf,
    pub name: String,
}

impl Lab {
    /// Creates a handle. Does not create the lab.
    pub fn new(bin_dir: &Path, name: &str) -> Self {
        Self { bin_dir: bin_dir.to_owned(), name: name.to_owned() }
    }

    /// Returns a `swarmctl lab` command for this lab.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = self.swarmctl();
        command.arg("lab").args(args).env("SWARM_LAB", &self.name);
        command
    }

    /// Returns the `SWARM_HOST` value for a node's daemon.
    pub fn daemon_url(&self, node: &str) -> Result<String> {
        let export = process::capture(&mut self.command(&["env", node]))?;
        let host = export.lines().find_map(|line| line.strip_prefix("export SWARM_HOST="));
        host.map(|host| host.trim_matches('\'').to_owned())
            .with_context(|| format!("unexpected output from swarmctl lab env {node}: {export}"))
    }

    /// Returns the path of a node's daemon socket.
    pub fn socket(&self, node: &str) -> Result<PathBuf> {
        let host = self.daemon_url(node)?;
        let path = host.strip_prefix("unix://");
        path.map(PathBuf::from)
            .with_context(|| format!("{node} is not listening on a Unix socket: {host}"))
    }

    /// Returns a `swarmctl` command that targets a node of the lab.
    pub fn node_command(&self, node: &str, args: &[&str]) -> Result<Command> {
        let host = self.daemon_url(node)?;
        let mut command = self.swarmctl();
        command.args(args).env("SWARM_HOST", host);
        Ok(command)
    }

    /// Returns whether the lab exists. Fails if the labs cannot be listed.
    pub fn exists(&self) -> Result<bool> {
        let names = process::capture(&mut self.command(&["ls", "--format", "{{.Lab}}"]))?;
        Ok(names.lines().any(|name| name == self.name))
    }

    /// Lists the hosts of the lab.
    pub fn hosts(&self) -> Result<Vec<Host>> {
        let args = ["ls", "--name", &self.name, "--format", "json"];
        let text = process::capture(&mut self.command(&args))?;
        text.lines().map(parse_host).collect()
    }

    fn swarmctl(&self) -> Command {
        let mut command = Command::new(self.bin_dir.join("swarmctl"));
        // Ignore the daemon selected in the caller's shell.
        command.env_remove("SWARM_HOST").current_dir(crate::workspace::root());
        command
    }
}

fn parse_host(line: &str) -> Result<Host> {
    let value: Value =
        serde_json::from_str(line).context("failed to parse output of swarmctl lab ls")?;
    let state = value["State"].as_str().unwrap_or_default();
    let pid = state.strip_prefix("running (pid ").and_then(|rest| rest.strip_suffix(')'));
    Ok(Host {
        name: value["Node"].as_str().unwrap_or_default().to_owned(),
        address: value["Address"].as_str().unwrap_or_default().to_owned(),
        pid: pid.and_then(|pid| pid.parse().ok()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_listing_does_not_mean_that_the_lab_is_absent() {
        let lab = Lab::new(Path::new("/nonexistent"), "bench");
        assert!(lab.exists().is_err());
    }

    #[test]
    fn parses_host_from_lab_ls() {
        let line = r#"{"Address":"198.18.0.11","Node":"m1","State":"running (pid 77)"}"#;
        let expected =
            |pid: Option<u32>| Host { name: "m1".into(), address: "198.18.0.11".into(), pid };
        assert_eq!(parse_host(line).unwrap(), expected(Some(77)));
        assert_eq!(
            parse_host(&line.replace("running (pid 77)", "stopped")).unwrap(),
            expected(None)
        );
        assert!(parse_host("no such lab").is_err());
    }
}
