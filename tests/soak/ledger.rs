//! Writes to the cluster state: configs are created and removed, and every acknowledged change must
//! stay visible.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::report::Invariant;
use crate::run::Run;
use crate::timeline::Kind;

const INTERVAL: Duration = Duration::from_secs(1);
/// Number of configs that are kept, so that each is checked across several faults.
const WINDOW: usize = 120;

/// The acknowledged changes. A config whose request failed is in neither set, because its state is
/// unknown.
#[derive(Default)]
struct Ledger {
    present: BTreeSet<u32>,
    removed: BTreeSet<u32>,
}

impl Ledger {
    /// Returns the changes that `listed` contradicts, and forgets them so that each is reported
    /// once.
    fn take_lost(&mut self, listed: &BTreeSet<u32>) -> Vec<String> {
        let missing = self.present.difference(listed).map(|id| format!("config {id} is missing"));
        let back = self.removed.intersection(listed).map(|id| format!("config {id} reappeared"));
        let lost = missing.chain(back).collect();

        self.present.retain(|id| listed.contains(id));
        self.removed.retain(|id| !listed.contains(id));
        lost
    }
}

/// Changes and checks the configs until the run ends.
pub fn write(run: &Run) {
    let call = |args: &str| {
        let manager = run.manager();
        run.request(Kind::Api, manager, || run.ctl(manager, args))
    };

    let mut ledger = Ledger::default();
    let mut id = 0;
    let mut is_running = true;
    while is_running {
        // One more round follows the end of the run, so that the final state is checked.
        is_running = run.pause(INTERVAL);
        id += 1;
        if call(&format!("config create ledger-{id} /proc/version")).is_ok() {
            ledger.present.insert(id);
        }

        if ledger.present.len() > WINDOW
            && let Some(oldest) = ledger.present.pop_first()
            && call(&format!("config rm ledger-{oldest}")).is_ok()
        {
            ledger.removed.insert(oldest);
        }

        let Ok(names) = call("config ls --format '{{.Name}}'") else { continue };
        let ids = names.lines().filter_map(|name| name.strip_prefix("ledger-")?.parse().ok());
        for detail in ledger.take_lost(&ids.collect()) {
            run.violate(Invariant::Durability, detail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_each_lost_change_once() {
        let mut ledger = Ledger { present: [3, 4].into(), removed: [1, 2].into() };
        let listed = BTreeSet::from([2, 4, 5]);
        assert_eq!(ledger.take_lost(&listed), ["config 3 is missing", "config 2 reappeared"]);
        assert!(ledger.take_lost(&listed).is_empty());
    }
}
