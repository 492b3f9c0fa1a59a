//! `swarmctl image sign`.

use std::path::Path;

use anyhow::{Result, ensure};
use clap::Args;
use swarm_api::name;
use swarm_rpc::SignImageRequest;

use crate::client::{Client, into_local_response};
use crate::input::key_file::PasswordFlag;
use crate::registry_auth::cluster::suggest_cluster_registry;
use crate::{batch, registry_auth};

#[derive(Args, Debug)]
pub struct SignFlags {
    /// Key of the cluster, or file with a private key (default: the keys that sign builds)
    #[arg(long, value_name = "NAME|FILE")]
    key: Option<String>,
    #[command(flatten)]
    password: PasswordFlag,
    /// Images in a registry; a digest ensures that no other image is signed
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
}

impl SignFlags {
    /// Signs the images and prints their references with the signed digests.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut template = SignImageRequest::default();
        match self.key {
            Some(key) if is_key_file(&key) => {
                template.key_file = Some(self.password.read_key(&key).await?);
            }
            key => {
                ensure!(!self.password.password_stdin, "--password-stdin requires --key FILE");
                template.key = key.unwrap_or_default();
            }
        }

        batch::print_each(&self.images, async |image| {
            let auth = registry_auth::try_auth_for(image).await;
            let request = SignImageRequest { reference: image.into(), auth, ..template.clone() };
            match into_local_response(client.signatures().sign_image(request).await) {
                Ok(response) => Ok(response.pinned),
                Err(error) => Err(suggest_cluster_registry(client, image, error).await),
            }
        })
        .await
    }
}

/// Returns whether the value of `--key` is a path. Only names with an extension are looked up in
/// the working directory, so that a file such as `release` cannot replace the cluster's key of that
/// name.
pub(super) fn is_key_file(key: &str) -> bool {
    name::validate_secret_or_config(key).is_err() || (key.contains('.') && Path::new(key).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_files_from_names() {
        for file in ["./release", "/keys/cosign.key", "-", "Cargo.toml"] {
            assert!(is_key_file(file), "{file}");
        }
        for name in ["release", "src", "example.com"] {
            assert!(!is_key_file(name), "{name}");
        }
    }
}
