//! Backups of the database's volume, and a restore of the last one after the run.

use std::collections::BTreeSet;

use crate::database;
use crate::report::Invariant;
use crate::run::Run;
use crate::timeline::{Cause, Kind};

/// Creates a directory target. All hosts of a lab see the same directory, as with a network share.
pub fn deploy(run: &Run) {
    let dir = run.cluster.lab().dir().join("backups");
    std::fs::create_dir(&dir).expect("failed to create the backup directory");
    run.ctl("m1", &format!("backup-target create --local nas {}", dir.display())).unwrap();
}

/// Backs up the volume, which stops the database. Returns the rows that the backup must contain.
pub fn create(run: &Run) -> Option<BTreeSet<u64>> {
    let rows = database::read_rows(run)?;
    let node = database::current_node(run)?;
    run.log(&format!("backing up the volume on {node}"));

    let start =
        || run.operate(Kind::Backup, |manager| run.ctl(manager, "volume backup create pgdata"));
    run.outage(Cause::DatabaseDown, &node, start, || database::wait_available(run));
    run.log("the volume is backed up");
    Some(rows)
}

/// Replaces the volume with its last backup, and checks that the database has `rows`.
pub fn verify(run: &Run, rows: &BTreeSet<u64>) {
    if let Err(error) = run.ctl("m1", "volume restore --yes pgdata") {
        return run.violate(Invariant::Durability, format!("the restore failed: {error}"));
    }

    database::wait_available(run);
    database::verify(run, "Rows in the last backup", rows);
}
