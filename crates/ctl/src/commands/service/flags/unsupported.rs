//! Docker options that are not supported. They are parsed so that the error can name them.

use anyhow::Result;
use clap::Args;

use crate::error::reject_unsupported;

// Unsupported options of `service create` and `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct UnsupportedFlags {
    #[arg(long, hide = true)]
    isolation: Option<String>,
    #[arg(long, hide = true)]
    credential_spec: Option<String>,
}

impl UnsupportedFlags {
    /// Fails if any unsupported option is specified.
    pub fn check(&self) -> Result<()> {
        reject_unsupported("--isolation", self.isolation.is_some())?;
        reject_unsupported("--credential-spec", self.credential_spec.is_some())
    }
}
