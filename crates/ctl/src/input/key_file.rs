//! Key files for image signatures, and their passwords.

use std::io::{self, IsTerminal};

use anyhow::{Result, bail, ensure};
use clap::Args;
use swarm_api::image::signing::MAX_KEY_FILE_SIZE;
use swarm_rpc::KeyFile;

use super::terminal;

/// The variable from which cosign reads the password.
const PASSWORD_VARIABLE: &str = "COSIGN_PASSWORD";

// `--password-stdin` option of the commands that read a private key.
#[derive(Args, Debug)]
pub struct PasswordFlag {
    /// Read the password of an encrypted key from STDIN (default: $COSIGN_PASSWORD, or a prompt)
    #[arg(long)]
    pub password_stdin: bool,
}

impl PasswordFlag {
    /// Reads the key in `path`, and its password if it is encrypted.
    pub async fn read_key(&self, path: &str) -> Result<KeyFile> {
        ensure!(
            !(self.password_stdin && path == "-"),
            "the key and its password cannot both be read from stdin: set {PASSWORD_VARIABLE}"
        );

        let pem = read_pem(path).await?;
        let password = if self.password_stdin {
            super::read_credential("-").await?
        } else if !pem.contains("-----BEGIN ENCRYPTED ") {
            String::new()
        } else if let Ok(password) = std::env::var(PASSWORD_VARIABLE) {
            password
        } else if io::stdin().is_terminal() {
            terminal::prompt_password(&format!("Password of {path}: "))?
        } else {
            // cosign encrypts a key even if the password is empty.
            String::new()
        };

        Ok(KeyFile { pem, password })
    }
}

/// Reads a PEM file with a key.
pub async fn read_pem(path: &str) -> Result<String> {
    match swarm_text::decode(&super::read(path).await?) {
        Ok(text) if text.len() <= MAX_KEY_FILE_SIZE && text.contains("-----BEGIN ") => Ok(text),
        _ => bail!("{path} is not a key: expected a PEM file of at most {MAX_KEY_FILE_SIZE} bytes"),
    }
}
