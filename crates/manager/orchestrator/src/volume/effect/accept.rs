//! Decides whether the user has accepted an effect.
//!
//! A request accepts effects only for itself. A label stays in a spec or a Compose file, so it must
//! not cover a danger that its author has never seen: it counts only in the change that adds it. A
//! rollback adds nothing, because it restores the labels of an earlier change. The exception is a
//! [lasting](Danger::is_lasting) danger in the label of the affected service.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::Service;
use swarm_api::object::Stored;
use swarm_spec::volume::accept::{self, Danger, EffectName};
use swarm_spec::volume::{claim, policy, standby};

use super::{Change, Effect};

/// The effects that a request accepts, apart from those in labels.
#[derive(Debug, Clone, Default)]
pub struct Acceptance {
    pub names: BTreeSet<EffectName>,
    /// Whether the request restores earlier specs.
    pub is_rollback: bool,
    /// Whether the caller decides about the data with its own rules, and so accepts every effect.
    pub is_unconditional: bool,
}

/// An effect that prevents a change.
#[derive(Debug, Clone, PartialEq)]
pub struct Unaccepted {
    pub effect: Effect,
    pub name: EffectName,
    /// Whether the service's label has the name, but from an earlier change.
    pub has_outdated_label: bool,
}

impl Change<'_> {
    /// Returns the effects that neither the request nor a label accepts.
    pub fn unaccepted(&self, acceptance: &Acceptance) -> Vec<Unaccepted> {
        if acceptance.is_unconditional {
            return Vec::new();
        }

        let mut unaccepted = Vec::new();
        for effect in self.dangers() {
            let Some(name) = effect.name() else { continue };
            let service = self.all_services().find(|service| service.name() == effect.service);
            let is_in_label = names_in(service.and_then(Service::labels)).contains(&name);

            let is_stated = self.adds_to_label(&name)
                || service.is_some_and(|service| is_turned_off(service, &effect, name.danger()));
            let is_accepted = acceptance.names.contains(&name)
                || (is_in_label && name.danger().is_lasting())
                || (is_stated && !acceptance.is_rollback);
            if !is_accepted {
                unaccepted.push(Unaccepted { effect, name, has_outdated_label: is_in_label });
            }
        }
        unaccepted
    }

    fn adds_to_label(&self, name: &EffectName) -> bool {
        let services =
            self.services.iter().map(|(old, new)| (old.and_then(Service::labels), new.labels()));
        let nodes = self.nodes.iter().map(|(old, new)| (old.labels(), new.labels()));

        let mut labels = services.chain(nodes);
        labels.any(|(old, new)| names_in(new).contains(name) && !names_in(old).contains(name))
    }
}

/// An invalid label accepts nothing. The handlers reject one that is new.
fn names_in(labels: Option<&BTreeMap<String, String>>) -> BTreeSet<EffectName> {
    labels.and_then(|labels| accept::from_labels(labels).ok()).unwrap_or_default()
}

/// Returns whether the effect is the end of a policy that the service sets to `off`.
fn is_turned_off(service: &Service, effect: &Effect, danger: Danger) -> bool {
    let label = match danger {
        Danger::NoBackups => policy::BACKUP_SWITCH_LABEL,
        Danger::NoStandby => standby::SWITCH_LABEL,
        _ => return false,
    };
    let mount = claim::find_mount(service, effect.data.name());
    mount.is_some_and(|mount| mount.volume_labels.contains_key(label))
}
