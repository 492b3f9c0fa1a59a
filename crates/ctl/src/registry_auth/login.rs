//! `swarmctl login`.

use std::io::{self, IsTerminal};

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::RegistryAuth;
use swarm_rpc::CheckRegistryAuthRequest;
use tokio::task::spawn_blocking;

use super::credentials::{CredentialStore, StorageLocation};
use super::parse_host;
use crate::client::{Client, into_local_response};
use crate::input::terminal;
use crate::{input, output};

#[derive(Args)]
pub struct LoginFlags {
    /// Username
    #[arg(short, long)]
    username: Option<String>,
    /// Password (visible to other local users; prefer --password-stdin)
    #[arg(short, long, conflicts_with = "password_stdin")]
    password: Option<String>,
    /// Read the password from STDIN
    #[arg(long, requires = "username")]
    password_stdin: bool,
    /// Registry server (default: Docker Hub)
    #[arg(value_name = "SERVER", default_value = "", hide_default_value = true)]
    server: String,
}

/// Omits the password.
impl std::fmt::Debug for LoginFlags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoginFlags").field("server", &self.server).finish_non_exhaustive()
    }
}

impl LoginFlags {
    /// Verifies the credentials through the connected node, then stores them.
    pub async fn run(self, client: &Client) -> Result<()> {
        let registry = parse_host(&self.server)?;
        let (username, password) = self.read_credentials().await?;
        if username.is_empty() || password.is_empty() {
            bail!("username and password are required");
        }

        let auth = RegistryAuth { registry, username, password, ..RegistryAuth::default() };
        let request = CheckRegistryAuthRequest { auth: Some(auth.clone()) };
        into_local_response(client.images().check_registry_auth(request).await)?;

        let location = spawn_blocking(move || CredentialStore::open()?.store(&auth)).await??;
        if let StorageLocation::File(path) = location {
            output::warning(format_args!(
                "your password is stored unencrypted in {}; configure a credential \
                 helper to remove this warning",
                path.display()
            ));
        }

        Ok(output::line("Login Succeeded")?)
    }

    /// Returns the username and password, prompting for missing values if stdin is a terminal.
    async fn read_credentials(self) -> Result<(String, String)> {
        if self.password_stdin {
            let password = input::read_credential("-").await?;
            return Ok((self.username.unwrap_or_default(), password));
        }

        if (self.username.is_none() || self.password.is_none()) && !io::stdin().is_terminal() {
            bail!(
                "cannot perform an interactive login without a terminal: use --username and \
                 --password-stdin"
            );
        }

        spawn_blocking(move || {
            let username = match self.username {
                Some(username) => username,
                None => terminal::prompt_line("Username: ")?,
            };
            let password = match self.password {
                Some(password) => password,
                None => terminal::prompt_password("Password: ")?,
            };
            Ok((username, password))
        })
        .await?
    }
}
