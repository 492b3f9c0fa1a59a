//! `swarmctl context inspect`.

use anyhow::Result;
use clap::Args;
use swarm_client::config::context::{CA_FILE, CERT_FILE, KEY_FILE};
use swarm_client::config::store::ContextStore;

use crate::output::record::Record;
use crate::view::inspect::{self, FormatFlags};

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    format: FormatFlags,
    /// Contexts to inspect (default: the current context)
    #[arg(value_name = "CONTEXT")]
    names: Vec<String>,
}

impl InspectFlags {
    /// Prints the contexts.
    pub fn run(self) -> Result<()> {
        let store = ContextStore::open()?;
        let names = if self.names.is_empty() { vec![store.effective_name()?] } else { self.names };

        let mut objects = Vec::new();
        let mut errors = Vec::new();
        for name in names {
            match store.get(&name) {
                Ok(context) => {
                    let mut material = Record::new();
                    if context.tls_files.is_some() {
                        material = material.set("docker", [CA_FILE, CERT_FILE, KEY_FILE]);
                    }
                    let meta = Record::new().merge(serde_json::to_value(context.to_meta())?);
                    objects.push(meta.set("TLSMaterial", material).into());
                }
                Err(error) => errors.push(error.into()),
            }
        }

        inspect::print(&objects, errors, &self.format)
    }
}
