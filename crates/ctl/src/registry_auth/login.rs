//! `swarmctl login`.

use std::io::{self, IsTerminal};

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::{CheckRegistryAuthRequest, RegistryAuth};

use super::credentials::{Credentials, StorageLocation};
use super::{blocking, parse_host};
use crate::client::{Client, local_response};
use crate::{input, output, terminal};

/// Flags of `login`.
#[derive(Args)]
pub struct LoginFlags {
    /// User name
    #[arg(short, long)]
    username: Option<String>,
    /// Password; others on this machine may see it there: better use --password-stdin
    #[arg(short, long, conflicts_with = "password_stdin")]
    password: Option<String>,
    /// Take the password from stdin
    #[arg(long, requires = "username")]
    password_stdin: bool,
    /// Registry; Docker Hub if none is given
    #[arg(value_name = "SERVER", default_value = "")]
    server: String,
}

/// Leaves the password out.
impl std::fmt::Debug for LoginFlags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoginFlags").field("server", &self.server).finish_non_exhaustive()
    }
}

impl LoginFlags {
    /// Lets the connected node check the login at the registry, then stores it.
    pub async fn run(self, client: &Client) -> Result<()> {
        let registry = parse_host(&self.server)?;
        let (username, password) = self.credentials().await?;
        if username.is_empty() || password.is_empty() {
            bail!("a user name and a password are needed");
        }
        let auth = RegistryAuth { registry, username, password, ..RegistryAuth::default() };
        let request = CheckRegistryAuthRequest { auth: Some(auth.clone()) };
        local_response(client.images().check_registry_auth(request).await)?;
        if let StorageLocation::File(path) =
            blocking(move || Credentials::open()?.store(&auth)).await?
        {
            output::diagnostic(format_args!(
                "warning: the password is kept unencrypted in {}; a credential helper avoids that",
                path.display()
            ));
        }
        Ok(output::line("Login Succeeded")?)
    }

    /// Asks for missing parts if there is a terminal.
    async fn credentials(self) -> Result<(String, String)> {
        if self.password_stdin {
            let password = String::from_utf8(input::read("-").await?)?;
            let password = password.trim_end_matches(['\r', '\n']).to_owned();
            return Ok((self.username.unwrap_or_default(), password));
        }
        if (self.username.is_none() || self.password.is_none()) && !io::stdin().is_terminal() {
            bail!("there is no terminal to ask at: give --username and --password-stdin");
        }
        blocking(move || {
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
        .await
    }
}
