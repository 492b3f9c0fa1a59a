//! `swarmctl image verify`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::KeylessIdentity;
use swarm_rpc::{VerifyImageRequest, VerifyImageResponse};

use super::sign::is_key_file;
use crate::client::{Client, into_local_response};
use crate::error::join_errors;
use crate::input::key_file::read_pem;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use crate::registry_auth::cluster::suggest_cluster_registry;
use crate::{batch, input, registry_auth};

const COLUMNS: &[Column] = &[("IMAGE", "Image"), ("SIGNED BY", "SignedBy")];

#[derive(Args, Debug)]
pub struct VerifyFlags {
    /// Accept a key of the cluster, or a file with a public key (repeatable; default: all keys of
    /// the cluster)
    #[arg(long, value_name = "NAME|FILE")]
    key: Vec<String>,
    /// Accept a keyless signature by this email address or URI ('*' matches any characters)
    #[arg(long, value_name = "SUBJECT", requires = "issuer", alias = "certificate-identity")]
    identity: Option<String>,
    /// OpenID Connect issuer of the identity
    #[arg(long, value_name = "URL", requires = "identity", alias = "certificate-oidc-issuer")]
    issuer: Option<String>,
    /// File with the trusted root of a Sigstore instance (default: the root of the trust policy)
    #[arg(long, value_name = "FILE")]
    trusted_root: Option<String>,
    #[command(flatten)]
    list: ListFlags,
    /// Images in a registry
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
}

impl VerifyFlags {
    /// Lists the verified images. Fails if an image has no accepted signature.
    pub async fn run(self, client: &Client) -> Result<()> {
        let template = self.to_request().await?;
        let (rows, errors) = batch::find_all(&self.images, async |image| {
            let auth = registry_auth::try_auth_for(image).await;
            let request = VerifyImageRequest { reference: image.into(), auth, ..template.clone() };
            match into_local_response(client.signatures().verify_image(request).await) {
                Ok(response) => to_row(&response),
                Err(error) => Err(suggest_cluster_registry(client, image, error).await),
            }
        })
        .await;

        if !rows.is_empty() {
            Listing { columns: COLUMNS, rows, quiet_field: "Image" }.print(&self.list)?;
        }
        join_errors(errors)
    }

    async fn to_request(&self) -> Result<VerifyImageRequest> {
        let mut request = VerifyImageRequest::default();
        for key in &self.key {
            if is_key_file(key) {
                let pem = read_pem(key).await?;
                if pem.contains("PRIVATE KEY-----") {
                    bail!("{key} is a private key: specify its public key, such as cosign.pub");
                }
                request.public_keys.insert(key.clone(), pem);
            } else {
                request.keys.push(key.clone());
            }
        }

        if let Some(subject) = &self.identity
            && let Some(issuer) = &self.issuer
        {
            request
                .identities
                .push(KeylessIdentity { issuer: issuer.clone(), subject: subject.clone() });
        }
        if let Some(file) = &self.trusted_root {
            request.trusted_root = input::read_text(file).await?.into_bytes();
        }
        Ok(request)
    }
}

fn to_row(response: &VerifyImageResponse) -> Result<Record> {
    let VerifyImageResponse { pinned, keys, identities, problems } = response;
    if keys.is_empty() && identities.is_empty() {
        let reasons =
            if problems.is_empty() { "it is not signed".into() } else { problems.join("; ") };
        bail!("image {pinned} has no valid signature: {reasons}");
    }

    let names: Vec<&str> = keys.iter().map(|key| key.name.as_str()).collect();
    let identities: Vec<String> = identities
        .iter()
        .map(|identity| format!("{} ({})", identity.subject, identity.issuer))
        .collect();
    let signers = names.iter().copied().chain(identities.iter().map(String::as_str));

    Ok(Record::new()
        .set("Image", pinned)
        .set("Digest", pinned.split_once('@').map_or("", |(_, digest)| digest))
        .set("SignedBy", signers.collect::<Vec<_>>().join(", "))
        .set("Keys", &names)
        .set("Identities", &identities))
}
