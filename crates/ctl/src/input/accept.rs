//! The option `--accept` of the commands that can affect data.

use clap::Args;
use swarm_spec::volume::accept::EffectName;

use crate::client::Client;

#[derive(Args, Debug, Default)]
pub struct AcceptFlag {
    /// Allow an effect on data that is otherwise rejected, by the name that the error shows
    #[arg(long, value_name = "EFFECT:VOLUME", value_delimiter = ',')]
    accept: Vec<EffectName>,
}

impl AcceptFlag {
    /// Returns a client whose requests accept the effects.
    pub fn apply_to(&self, client: &Client) -> Client {
        client.with_accepted_effects(self.accept.iter().cloned().collect())
    }
}
