//! `swarmctl context create`.

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use swarm_ca::ClientCredentials;
use swarm_client::config::context::{Context, TlsFiles};
use swarm_client::config::store::ContextStore;
use swarm_client::endpoint::Endpoint;

use crate::{input, output};

#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Description of the context
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    /// Cluster endpoint (format: host=tcp://HOST[:PORT],ca=FILE,cert=FILE,key=FILE or
    /// host=ssh://[USER@]HOST; repeat host= for failover)
    #[arg(long, value_name = "KEY=VALUE,...")]
    docker: String,
    /// Context name
    #[arg(value_name = "CONTEXT")]
    name: String,
}

impl CreateFlags {
    /// Creates the context and prints its name.
    pub fn run(self) -> Result<()> {
        let (hosts, tls_files) = parse_endpoint(&self.docker)?;
        let Self { name, description, .. } = self;
        ContextStore::open()?.add(&Context {
            name: name.clone(),
            description,
            hosts,
            tls_files,
        })?;

        output::line(&name)?;
        output::diagnostic(format_args!("Successfully created context \"{name}\""));
        Ok(())
    }
}

/// Parses the `--docker` value into the daemon endpoints and the TLS credentials.
fn parse_endpoint(text: &str) -> Result<(Vec<String>, Option<TlsFiles>)> {
    let mut hosts = Vec::new();
    let mut ca = None;
    let mut certificate = None;
    let mut key = None;

    for pair in text.split(',') {
        match pair.split_once('=') {
            Some(("host", host)) => hosts.push(host.parse::<Endpoint>()?.to_string()),
            Some(("ca", path)) => ca = Some(read_file(path)?),
            Some(("cert", path)) => certificate = Some(read_file(path)?),
            Some(("key", path)) => key = Some(read_file(path)?),
            _ => bail!("invalid endpoint option \"{pair}\": expected host, ca, cert or key"),
        }
    }

    if hosts.is_empty() {
        bail!("endpoint requires a host: specify host=tcp://HOST or host=ssh://HOST");
    }

    let files = match (ca, certificate, key) {
        (Some(ca), Some(certificate), Some(key)) => {
            ClientCredentials::from_pem(&ca, &certificate, &key)
                .context("invalid ca, cert or key: expected the PEM files of 'client create'")?;
            Some(TlsFiles { ca, certificate, key })
        }
        (None, None, None) => None,
        _ => bail!("ca, cert and key must be specified together"),
    };
    if files.is_none() && hosts.iter().any(|host| host.starts_with("tcp:")) {
        bail!("tcp:// requires client certificates: specify ca, cert and key");
    }
    Ok((hosts, files))
}

fn read_file(path: &str) -> Result<String> {
    let text = input::read_text_file(path).with_context(|| format!("failed to read {path}"))?;
    ensure!(!text.trim().is_empty(), "failed to read {path}: the file is empty");
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_requires_host_and_complete_tls_files() {
        let hosts = parse_endpoint("host=ssh://root@m1,host=ssh://m2").unwrap().0;
        assert_eq!(hosts, ["ssh://root@m1", "ssh://m2"]);
        for invalid in
            ["", "ca=/dev/null", "host=tcp://m1", "host=x", "host=ssh://m1,key=/dev/null"]
        {
            assert!(parse_endpoint(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn rejects_files_without_credentials() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display();
        let endpoint = format!("host=tcp://m1,ca={path},cert={path},key={path}");
        for (text, expected) in [("\n", "the file is empty"), ("text", "invalid ca, cert or key")] {
            std::fs::write(file.path(), text).unwrap();
            let error = parse_endpoint(&endpoint).err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
