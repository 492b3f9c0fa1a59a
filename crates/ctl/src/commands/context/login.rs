//! `swarmctl context login`: exchanges a sign-in at the cluster's identity provider, or the ID token
//! of a CI job, for a short-lived certificate.

mod post;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use hyper::StatusCode;
use percent_encoding::percent_decode_str;
use swarm_api::id::random_id;
use swarm_ca::new_csr;
use swarm_client::config::context::{Context, TlsFiles};
use swarm_client::config::store::ContextStore;
use swarm_client::engine::api_path;
use swarm_web_ui::IssuedContext;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use self::post::post_form;
use crate::commands::ui::open_browser;
use crate::{input, output};

/// Time that a person has to sign in.
const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Time for reading a request. Browsers open connections that they never use.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_REQUEST_SIZE: u64 = 64 << 10;
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    You can close this tab and return to the terminal.\n";

#[derive(Args, Debug)]
pub struct LoginFlags {
    /// File with the ID token of a CI job, instead of signing in with a browser ('-' for STDIN)
    #[arg(long, value_name = "FILE")]
    token_file: Option<String>,
    /// File with the CA certificate of the web UI (default: the system's CAs)
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// Print the URL without opening a browser
    #[arg(long, conflicts_with = "token_file")]
    no_open: bool,
    /// Context to create or renew
    #[arg(value_name = "CONTEXT")]
    name: String,
    /// URL of the cluster's web UI
    #[arg(value_name = "URL")]
    url: String,
}

impl LoginFlags {
    /// Signs in, stores the context and prints its name.
    pub async fn run(self) -> Result<()> {
        swarm_api::name::validate_secret_or_config(&self.name)?;
        let url = self.url.trim_end_matches('/');
        if url.strip_prefix("https://").is_none_or(|host| host.contains('/')) {
            bail!("invalid URL {url:?}: expected one such as https://swarm.example.com:8443");
        }

        // Another context may have the only copy of its key.
        let store = ContextStore::open()?;
        let description = format!("Signed in at {url}");
        let existing = store.get(&self.name).ok();
        if existing.as_ref().is_some_and(|context| context.description != description) {
            bail!("context {} already exists: choose another name, or remove it", self.name);
        }

        let credential = match self.token_file.as_deref() {
            Some(file) => form(&[("id_token", input::read_secret(Some(file)).await?.as_str())]),
            None => self.sign_in_with_browser(url).await?,
        };
        let (key, csr_der) = new_csr()?;
        let body = format!("{credential}&csr={}", hex::encode(csr_der));
        let IssuedContext { identity, hosts, ca, certificate } =
            self.request_certificate(url, body).await?;

        // An `ssh://` or `unix://` endpoint would use the credentials of this machine.
        if let Some(host) = hosts.iter().find(|host| !host.starts_with("tcp://")) {
            bail!("{url} returned the invalid endpoint {host:?}");
        }
        if existing.is_some() {
            store.remove(&self.name)?;
        }
        let tls_files = Some(TlsFiles { ca, certificate, key: key.to_string() });
        store.add(&Context { name: self.name.clone(), description, hosts, tls_files })?;

        output::line(&self.name)?;
        output::diagnostic(format_args!(
            "Signed in as {identity}. To use the context, run 'swarmctl context use {}'.",
            self.name
        ));
        Ok(())
    }

    /// Returns the form fields with the provider's code and its PKCE verifier (RFC 7636). The web UI
    /// redirects the browser to a loopback port, as in RFC 8252.
    async fn sign_in_with_browser(&self, url: &str) -> Result<String> {
        let verifier = format!("{}{}", random_id(), random_id());
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()));
        let listener = TcpListener::bind("127.0.0.1:0").await.context("failed to listen")?;
        let port = listener.local_addr()?.port();

        let link = format!("{url}/login/sso?challenge={challenge}&port={port}");
        output::diagnostic(format_args!("Sign in with a browser on this machine: {link}"));
        let _redirect = if self.no_open { None } else { open_browser(&link).ok() };

        let state = form(&[("state", format!("{port}.{challenge}").as_str())]);
        let code = timeout(SIGN_IN_TIMEOUT, receive_code(&listener, &state)).await;
        let code = code.context("nobody has signed in within five minutes")??;
        Ok(format!("code={code}&verifier={verifier}"))
    }

    /// Exchanges the form for a certificate.
    async fn request_certificate(&self, url: &str, body: String) -> Result<IssuedContext> {
        let endpoint = format!("{url}/login/certificate");
        let headers = [("x-swarm-page", "1"), ("origin", url)];
        let (status, text) = post_form(&endpoint, &headers, body, self.ca_file.as_deref())
            .await
            .with_context(|| format!("failed to reach {url}"))?;

        if status != StatusCode::OK {
            bail!("failed to sign in: {}", text.trim());
        }
        serde_json::from_str(&text).context("invalid response")
    }
}

fn form(fields: &[(&str, &str)]) -> String {
    api_path(&[], fields).trim_start_matches('?').to_owned()
}

/// Waits for the redirect whose query starts with `state`. Returns its code, still percent-encoded.
/// Fails with the provider's reason if it has no code.
async fn receive_code(listener: &TcpListener, state: &str) -> Result<String> {
    let prefix = format!("GET /?{state}&");
    loop {
        let (mut stream, _) = listener.accept().await?;
        let Ok(Ok(line)) = timeout(REQUEST_TIMEOUT, read_request_line(&mut stream)).await else {
            continue;
        };

        let parameter = line.strip_prefix(&prefix).and_then(|rest| rest.split([' ', '&']).next());
        let Some((name, value)) = parameter.and_then(|text| text.split_once('=')) else { continue };

        // The code is valid even if the tab has been closed.
        stream.write_all(RESPONSE).await.ok();
        if name != "code" {
            bail!("{}", percent_decode_str(value).decode_utf8_lossy());
        }
        return Ok(value.to_owned());
    }
}

/// Also reads the headers, because closing a socket with unread data resets the connection.
async fn read_request_line(stream: &mut TcpStream) -> Result<String> {
    let mut lines = BufReader::new(stream.take(MAX_REQUEST_SIZE)).lines();
    let first = lines.next_line().await?.unwrap_or_default();
    while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}
    Ok(first)
}
