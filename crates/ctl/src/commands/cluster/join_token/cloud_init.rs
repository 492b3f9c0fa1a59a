//! Generates cloud-init user data that installs swarmd and joins the cluster.

use anyhow::{Result, bail, ensure};
use clap::Args;
use swarm_provision::Format;
use swarm_provision::script::{self, command_line};

/// Path of the script on the new machine. It contains the token, so it is not on a disk.
const SCRIPT_PATH: &str = "/run/swarmd-join.sh";

#[derive(Args, Debug)]
pub struct CloudInitFlags {
    /// Print cloud-init user data that joins a new machine with a temporary token
    #[arg(long, conflicts_with_all = ["quiet", "rotate"])]
    pub cloud_init: bool,
    /// URL of the package (deb, rpm or tar) that the machine installs (default: swarmd is part of
    /// the machine image)
    #[arg(long, value_name = "URL", requires_all = ["cloud_init", "package_sha256"])]
    package_url: Option<String>,
    /// SHA-256 checksum of the package at --package-url
    #[arg(long, value_name = "CHECKSUM", requires = "package_url", value_parser = parse_checksum)]
    package_sha256: Option<String>,
}

impl CloudInitFlags {
    /// Returns the shell commands that install the package.
    pub fn install_commands(&self) -> Result<Vec<String>> {
        let (Some(url), Some(checksum)) = (&self.package_url, &self.package_sha256) else {
            return Ok(vec!["has swarmd || fail 'swarmd is not installed' || exit".into()]);
        };

        let path = url.split(['?', '#']).next().unwrap_or_default();
        let is_http = path.starts_with("https://") || path.starts_with("http://");
        let format = match Format::from_name(path) {
            Some(format) if is_http => format,
            _ => bail!(
                "invalid --package-url {url}: expected an HTTP(S) URL of a deb, rpm or tar.gz"
            ),
        };

        let url = command_line(&[url])?;
        Ok(vec![
            "create_staging || exit".into(),
            format!("if has curl; then curl -fsSL --retry 5 -o \"$staging/package\" {url}"),
            format!("else wget -q -O \"$staging/package\" {url}; fi || exit"),
            format!("verify_package {checksum} && {} || exit", format.install_function()),
        ])
    }
}

/// Returns user data that runs `install_commands` and joins through `managers`.
pub fn user_data(install_commands: &[String], token: &str, managers: &[String]) -> Result<String> {
    let mut join = vec!["join_cluster", token];
    join.extend(managers.iter().map(String::as_str));
    let join = command_line(&join)?;
    let cleanup = format!("trap 'rm -rf {SCRIPT_PATH} \"$staging\"' EXIT");

    // Omit comments and blank lines, because providers limit the size of user data, some to 16 KiB.
    let mut lines: Vec<&str> = script::INSTALL
        .lines()
        .filter(|line| !line.is_empty() && !line.trim_start().starts_with('#'))
        .collect();
    lines.push(&cleanup);
    lines.extend(install_commands.iter().map(String::as_str));
    lines.extend(["start_daemon || exit", &join]);

    let content = lines.join("\n      ");
    Ok(format!(
        "#cloud-config\nwrite_files:\n  - path: {SCRIPT_PATH}\n    permissions: '0600'\n    \
         content: |\n      {content}\nruncmd:\n  - [sh, {SCRIPT_PATH}]"
    ))
}

fn parse_checksum(text: &str) -> Result<String> {
    let is_valid = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    ensure!(is_valid, "expected 64 hexadecimal digits");
    Ok(text.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(url: &str) -> Result<Vec<String>> {
        let (package_url, package_sha256) = (Some(url.into()), Some("0".repeat(64)));
        CloudInitFlags { cloud_init: true, package_url, package_sha256 }.install_commands()
    }

    #[test]
    fn verifies_package_and_quotes_its_url() {
        let install = commands("https://example.com/a.deb?x=1&y=$(z)").unwrap();
        let text = user_data(&install, "TOKEN", &["192.0.2.1:2377".into()]).unwrap();
        assert!(text.starts_with("#cloud-config\n") && text.len() < 8 << 10, "{text}");
        assert!(text.contains("'https://example.com/a.deb?x=1&y=$(z)'"), "{text}");
        assert!(text.contains("0 && install_deb || exit"), "{text}");
        for url in ["https://example.com/a.zip", "-o/a.deb", "https://example.com/\n.deb"] {
            assert!(commands(url).is_err(), "{url}");
        }
    }
}
