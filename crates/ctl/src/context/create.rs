//! `swarmctl context create`.

use anyhow::{Context as _, Result, bail};
use clap::Args;

use super::format::{Context, TlsFiles};
use super::store::ContextStore;
use crate::endpoint::Endpoint;
use crate::{input, output};

/// Flags of `context create`.
#[derive(Args, Debug)]
pub struct CreateFlags {
    /// What it is, for people
    #[arg(long, value_name = "TEXT", default_value = "")]
    description: String,
    /// How to reach the cluster, as host=tcp://HOST[:PORT],ca=FILE,cert=FILE,key=FILE or host=ssh://[USER@]HOST; several
    /// hosts are tried until one answers
    #[arg(long, value_name = "KEY=VALUE,…")]
    docker: String,
    /// Name
    #[arg(value_name = "CONTEXT")]
    name: String,
}

impl CreateFlags {
    /// Makes the context and shows its name.
    pub fn run(self) -> Result<()> {
        let (hosts, files) = parse_endpoint(&self.docker)?;
        let Self { name, description, .. } = self;
        ContextStore::open()?.add(&Context { name: name.clone(), description, hosts, files })?;
        output::line(&name)?;
        output::diagnostic(format_args!("Successfully created context \"{name}\""));
        Ok(())
    }
}

fn parse_endpoint(text: &str) -> Result<(Vec<String>, Option<TlsFiles>)> {
    let (mut hosts, mut files) = (Vec::new(), [const { None }; 3]);
    let file = |path: &str| {
        input::read_text(path).map(Some).with_context(|| format!("cannot read {path}"))
    };
    for pair in text.split(',') {
        match pair.split_once('=') {
            Some(("host", host)) => hosts.push(host.parse::<Endpoint>()?.to_string()),
            Some(("ca", path)) => files[0] = file(path)?,
            Some(("cert", path)) => files[1] = file(path)?,
            Some(("key", path)) => files[2] = file(path)?,
            _ => bail!("invalid endpoint \"{pair}\": want host=…, ca=…, cert=… or key=…"),
        }
    }
    if hosts.is_empty() {
        bail!("the endpoint has no host: name one as host=tcp://HOST or host=ssh://HOST");
    }
    let files = match files {
        [Some(ca), Some(certificate), Some(key)] => Some(TlsFiles { ca, certificate, key }),
        [None, None, None] => None,
        _ => bail!("ca, cert and key belong together: give all of them, or none"),
    };
    if files.is_none() && hosts.iter().any(|host| host.starts_with("tcp:")) {
        bail!("tcp:// needs the files of a client: ca, cert and key");
    }
    Ok((hosts, files))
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
        let complete = "host=tcp://m1,ca=/dev/null,cert=/dev/null,key=/dev/null";
        assert!(parse_endpoint(complete).unwrap().1.is_some());
    }
}
