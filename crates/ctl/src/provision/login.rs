//! Logs in to hosts with a sudo password from a file or the terminal.

use std::cell::RefCell;
use std::io::{IsTerminal, stderr, stdin};

use anyhow::{Context, Result};
use clap::Args;
use futures::{StreamExt, stream};
use swarm_client::ssh::Destination;
use swarm_provision::Host;

use crate::input::terminal::prompt_password;
use crate::{input, output};

/// Maximum number of concurrent logins. By default, a jump host starts to drop connections at 10.
const MAX_CONCURRENT_LOGINS: usize = 8;
const NO_ROOT: &str = "failed to obtain root privileges";

// Options for logging in to hosts.
#[derive(Args, Debug, Default)]
pub struct LoginFlags {
    /// Read the sudo password from a file ('-' for STDIN) instead of prompting for it
    #[arg(long, value_name = "PATH|-")]
    pub sudo_password_file: Option<String>,
}

/// Source of sudo passwords.
pub struct Login {
    /// The password from the file, or the last one entered.
    password: RefCell<Option<String>>,
    can_prompt: bool,
}

impl Login {
    /// Reads the password file, if there is one.
    pub async fn new(flags: &LoginFlags) -> Result<Self> {
        let mut password = None;
        if let Some(file) = &flags.sudo_password_file {
            let text = input::read_credential(file).await?;
            password = Some(text.lines().next().unwrap_or_default().to_owned());
        }

        let can_prompt = password.is_none() && stdin().is_terminal();
        Ok(Self { password: RefCell::new(password), can_prompt })
    }

    /// Logs in to all hosts. On a terminal, one login runs at a time, because `ssh` and sudo may
    /// prompt.
    pub async fn connect_all(&self, destinations: &[Destination]) -> Vec<Result<Host>> {
        let is_interactive = stdin().is_terminal() || stderr().is_terminal();
        let concurrency = if is_interactive { 1 } else { MAX_CONCURRENT_LOGINS };
        let logins = stream::iter(destinations).map(|destination| self.connect(destination));
        logins.buffered(concurrency).collect().await
    }

    /// Logs in and starts the script as root.
    pub async fn connect(&self, destination: &Destination) -> Result<Host> {
        if stderr().is_terminal() {
            output::diagnostic(format_args!("Connecting to {destination}"));
        }
        Host::connect(destination, || self.password(destination)).await
    }

    fn password(&self, destination: &Destination) -> Result<String> {
        let mut password = self.password.borrow_mut();
        if self.can_prompt {
            let hint = if password.is_some() { " (empty for the previous password)" } else { "" };
            let entered = prompt_password(&format!("sudo password for {destination}{hint}:"))?;
            if !entered.is_empty() || password.is_none() {
                *password = Some(entered);
            }
        }

        password.clone().with_context(|| {
            format!(
                "{NO_ROOT}: sudo requires a password, or the user may not use sudo; log in as \
                 root, run this command on a terminal, or use --sudo-password-file"
            )
        })
    }
}
