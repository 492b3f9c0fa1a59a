//! `swarmctl trust policy test`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_rpc::TestTrustPolicyRequest;

use crate::client::{Client, call};
use crate::{batch, registry_auth};

#[derive(Args, Debug)]
pub struct TestFlags {
    /// Images to test
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
}

impl TestFlags {
    /// Prints the decision for each image. Fails if the policy rejects one.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = client.with_repository_timeout();
        batch::print_each(&self.images, async |image| test(&client, image).await).await
    }
}

async fn test(client: &Client, image: &str) -> Result<String> {
    let auth = registry_auth::try_auth_for(image).await;
    let request = TestTrustPolicyRequest { reference: image.to_owned(), auth };
    let response = call!(client, test_trust_policy, request)?;
    let Some(rule) = response.rule else { return Ok(format!("{image}: allowed, no rule matches")) };

    if response.violation.is_empty() {
        let pinned =
            response.evidence.and_then(|evidence| swarm_api::image::trust::pin(image, &evidence));
        let image = pinned.as_deref().unwrap_or(image);
        return Ok(format!("{image}: allowed by the rule for {}", rule.prefix));
    }

    if rule.is_enforced() {
        bail!(response.violation);
    }
    super::print_warnings(&[response.violation]);
    Ok(format!("{image}: allowed with a warning by the rule for {}", rule.prefix))
}
