//! Volume ownership. Volumes are not cluster objects, so only the name identifies the stack, and a
//! name may be a template that is expanded on the node.

use swarm_api::object::Stored;
use swarm_api::*;

use super::ownership::{literal_prefix, may_have_prefix, named_volumes, stack_of};
use super::{Operator, admin_only, out_of_scope};
use crate::error::ApiError;

impl Operator<'_> {
    /// Denies `service` a volume unless every possible expansion of its name belongs to the
    /// service's stack. `is_new` is false for a mount that the service already had.
    pub(super) fn check_volume(
        &self,
        service: &Service,
        mount: &Mount,
        is_new: bool,
    ) -> Result<(), ApiError> {
        let (stack, source) = (stack_of(service), mount.source.as_str());
        if stack.is_empty() {
            let reason = format!("volume {source} belongs to no stack");
            return Err(admin_only(self.client, &reason));
        }
        let foreign = || {
            out_of_scope(self.client, &format!("volume {source} does not belong to stack {stack}"))
        };
        if !source.starts_with(&format!("{stack}_"))
            || self.stacks().nested_in(stack).any(|other| may_have_prefix(source, other))
        {
            return Err(foreign());
        }
        let mounts_it = |other: &&Service| named_volumes(other).any(|m| overlap(source, &m.source));
        for other in self.view.all::<Service>().filter(mounts_it) {
            let other_stack = stack_of(other);
            let is_shared = other_stack == stack
                || (!other_stack.is_empty() && self.client.may_change(other_stack));
            if !is_shared || stack::is_system(other.labels()) {
                return Err(foreign());
            }
            // The volume could be a host directory, or hold files that the other service executes.
            if let Some(access) = other.task_spec().filter(|_| is_new).and_then(grant::host_access)
            {
                let other = other.name();
                let reason = format!("volume {source} is used by service {other} with {access}");
                return Err(admin_only(self.client, &reason));
            }
        }
        Ok(())
    }
}

/// Whether `own` and `other` can expand to the same name. An `other` that starts with an action
/// could be any name, and is ignored so that it does not block every volume.
fn overlap(own: &str, other: &str) -> bool {
    let ((own, own_is_open), (other, other_is_open)) = (literal_prefix(own), literal_prefix(other));
    let extends =
        (own_is_open && other.starts_with(own)) || (other_is_open && own.starts_with(other));
    !other.is_empty() && (own == other || extends)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_overlaps_every_name_that_it_can_expand_to() {
        for (one, other, expected) in [
            ("shop_data", "shop_data", true),
            ("shop_data", "shop_data2", false),
            ("shop_{{.Task.Slot}}", "shop_db_data", true),
            ("shop_ {{- .Task.Slot}}", "shop_db_data", true),
            ("shop_data-{{.Task.Slot}}", "shop_db_data", false),
            ("shop_d{{.Task.Slot}}", "shop_db_{{.Node.ID}}", true),
        ] {
            assert_eq!(overlap(one, other), expected, "{one} {other}");
            assert_eq!(overlap(other, one), expected, "{other} {one}");
        }
    }
}
