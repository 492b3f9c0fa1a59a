//! Posts a form to an HTTPS server, with the system's CAs and proxies.
//!
//! The HTTP client builds only for Linux, where small CI images lack `curl`. macOS and Windows
//! include `curl`.

use std::time::Duration;

use anyhow::Result;
use hyper::StatusCode;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the status and text of the response. The CAs in `ca_file` replace the system's.
#[cfg(target_os = "linux")]
pub async fn post_form(
    url: &str,
    headers: &[(&str, &str)],
    form: String,
    ca_file: Option<&str>,
) -> Result<(StatusCode, String)> {
    use anyhow::Context as _;
    use swarm_http_client::{Client, Options, Tls};

    const MAX_RESPONSE_BYTES: u64 = 1 << 20;

    let mut tls = Tls::default();
    if let Some(file) = ca_file {
        let pem = tokio::fs::read(file).await.with_context(|| format!("failed to read {file}"))?;
        tls = Tls { exclude_system_roots: true, ..Tls::trusting(pem) };
    }

    let client = Client::new(url, Options { tls, read_timeout: None, ..Options::default() })?;
    let mut request = client.post(url).header("content-type", "application/x-www-form-urlencoded");
    for &(name, value) in headers {
        request = request.header(name, value);
    }

    let response = request.body(form.into_bytes()).timeout(TIMEOUT).send().await?;
    let status = response.status();
    let body = response.bytes(MAX_RESPONSE_BYTES).await?;
    Ok((status, String::from_utf8_lossy(&body).into_owned()))
}

/// Returns the status and text of the response. The CAs in `ca_file` replace the system's.
#[cfg(not(target_os = "linux"))]
pub async fn post_form(
    url: &str,
    headers: &[(&str, &str)],
    form: String,
    ca_file: Option<&str>,
) -> Result<(StatusCode, String)> {
    use std::process::Stdio;

    use anyhow::{Context as _, bail};
    use tokio::io::AsyncWriteExt;

    let mut curl = tokio::process::Command::new("curl");
    curl.args(["--disable", "--silent", "--show-error", "--max-time"]);
    curl.arg(TIMEOUT.as_secs().to_string());
    for (name, value) in headers {
        curl.arg("--header").arg(format!("{name}: {value}"));
    }
    if let Some(file) = ca_file {
        curl.arg("--cacert").arg(file);
    }
    curl.args(["--data-binary", "@-", "--write-out", "\n%{http_code}", url]);
    curl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

    // Other users can read the arguments of a process, but not its input.
    let mut child = curl.spawn().context("failed to run curl")?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(form.as_bytes()).await.context("failed to write to curl")?;
    }
    let result = child.wait_with_output().await?;
    if !result.status.success() {
        bail!("{}", String::from_utf8_lossy(&result.stderr).trim());
    }

    let response = String::from_utf8_lossy(&result.stdout);
    let (text, status) = response.rsplit_once('\n').unwrap_or_default();
    Ok((status.parse()?, text.to_owned()))
}
