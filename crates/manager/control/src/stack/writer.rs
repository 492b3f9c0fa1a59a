//! State that the steps of one deployment or rollback share.

use std::collections::BTreeSet;

use swarm_api::{ReplacedData, Stack, VariableChanges};
use swarm_raft_store::Transaction;
use swarm_rpc::AppliedService;

use super::replaced;
use crate::context::ControlContext;

/// Index of the new revision's manifest among the IDs of a request. A retry finds its revision by
/// this ID.
pub const MANIFEST_ID_INDEX: usize = 0;

/// A transaction on one stack.
pub struct StackWriter<'a> {
    pub context: &'a ControlContext,
    pub tx: &'a mut Transaction,
    /// Stack name.
    pub stack: &'a str,
    /// IDs of the secrets and configs that the new revision declares.
    pub declared_files: BTreeSet<String>,
    /// New value of `Stack::managed_files`: the secrets and configs that may be garbage-collected.
    pub managed_files: BTreeSet<String>,
    /// New value of `StackManifest::replaced`.
    pub replaced: Vec<ReplacedData>,
    /// ID of the new revision's manifest.
    pub manifest_id: String,
    /// New value of `Stack::update_snapshots`. A rollback keeps the current one.
    pub update_snapshots: Option<u32>,
    /// The changes to the stored variables, which are applied after the revision is recorded.
    pub variables: VariableChanges,
    /// Whether the volumes get other data, so that the outcome of the latest revision no longer applies.
    pub replaces_data: bool,
    pub services: Vec<AppliedService>,
    pub warnings: Vec<String>,
    last_id_index: usize,
}

impl<'a> StackWriter<'a> {
    pub fn new(context: &'a ControlContext, tx: &'a mut Transaction, stack: &'a str) -> Self {
        let stored = tx.view().by_name::<Stack>(stack);
        let managed_files = stored.into_iter().flat_map(|s| &s.managed_files).cloned().collect();
        let replaced = replaced::latest(tx.view(), stack).to_vec();
        Self {
            context,
            tx,
            stack,
            declared_files: BTreeSet::new(),
            managed_files,
            replaced,
            manifest_id: context.nth_new_id(MANIFEST_ID_INDEX),
            update_snapshots: None,
            variables: VariableChanges::default(),
            replaces_data: false,
            services: Vec::new(),
            warnings: Vec::new(),
            last_id_index: MANIFEST_ID_INDEX,
        }
    }

    /// Returns the ID for a new object.
    pub fn new_id(&mut self) -> String {
        self.last_id_index += 1;
        self.context.nth_new_id(self.last_id_index)
    }
}
