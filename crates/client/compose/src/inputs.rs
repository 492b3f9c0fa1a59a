//! Records what a load reads apart from its Compose files and the data of secrets and configs, so that
//! another load can repeat the conversion without access to this machine.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;

use swarm_api::StackInputs;

use crate::access::FileAccess;
use crate::files::{self, Variables};

/// The record of one load.
#[derive(Default)]
pub struct Recorder {
    /// See [`crate::LoadOptions::fallback`].
    fallback: StackInputs,
    /// Whether the files are those of a Git commit.
    is_commit: bool,
    /// Names of the variables that `.env` defines.
    dotenv_names: BTreeSet<String>,
    references: RefCell<BTreeSet<String>>,
    inputs: RefCell<StackInputs>,
}

impl Recorder {
    pub fn new(
        access: &dyn FileAccess,
        fallback: StackInputs,
        dotenv_names: BTreeSet<String>,
    ) -> Self {
        let is_commit = !access.is_host() && !access.is_partial();
        Self { fallback, is_commit, dotenv_names, ..Self::default() }
    }

    /// Records that the result depends on the variable `name`.
    pub fn add_reference(&self, name: &str) {
        self.references.borrow_mut().insert(name.to_owned());
    }

    /// Records the `result` of reading the file `name`. Returns the fallback for a missing file.
    pub fn add_file(&self, name: String, result: io::Result<String>) -> io::Result<String> {
        let mut inputs = self.inputs.borrow_mut();
        let text = match (result, self.fallback.files.get(&name)) {
            (Ok(text), _) => {
                inputs.committed_files.extend(self.is_commit.then(|| name.clone()));
                text
            }
            (Err(error), Some(text)) if files::is_absent(&error) => text.clone(),
            (Err(error), _) => {
                inputs.missing_files.push(name);
                return Err(error);
            }
        };

        inputs.files.insert(name, text.clone());
        Ok(text)
    }

    /// Records the absolute path of the relative bind source `given`. Returns the fallback if it has
    /// none.
    pub fn add_bind_source(&self, given: &str, absolute: Option<String>) -> Option<String> {
        let absolute = absolute.or_else(|| self.fallback.bind_sources.get(given).cloned())?;
        self.inputs.borrow_mut().bind_sources.insert(given.to_owned(), absolute.clone());
        Some(absolute)
    }

    /// Records that the files state no number of replicas for `service`.
    pub fn add_default_replicas(&self, service: &str) {
        self.inputs.borrow_mut().default_replicas.push(service.to_owned());
    }

    /// Returns the record, with the values in `env` of the recorded and the other `references`.
    pub fn finish(self, env: &Variables, mut references: BTreeSet<String>) -> StackInputs {
        let mut inputs = self.inputs.into_inner();
        references.extend(self.references.into_inner());

        for name in references {
            let Some(value) = env.get(&name) else {
                inputs.unset_variables.push(name);
                continue;
            };
            if self.is_commit && self.dotenv_names.contains(&name) {
                inputs.committed_variables.push(name.clone());
            }
            inputs.variables.insert(name, value.clone());
        }

        // Several services can name one file.
        for names in [&mut inputs.committed_files, &mut inputs.missing_files] {
            names.sort_unstable();
            names.dedup();
        }
        inputs
    }
}
