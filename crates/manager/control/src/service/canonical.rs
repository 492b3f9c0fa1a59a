//! Canonical form of service specs, for comparisons. Docker clients send empty sections that
//! `swarmctl` omits, and that difference must not replace tasks or appear as a change.

use swarm_api::ServiceSpec;

/// Returns `spec` without the empty sections that are equivalent to absent ones.
pub fn without_empty_sections(mut spec: ServiceSpec) -> ServiceSpec {
    let Some(task) = &mut spec.task else { return spec };
    if let Some(resources) = &mut task.resources {
        clear_if_empty(&mut resources.limits);
        clear_if_empty(&mut resources.reservations);
    }
    clear_if_empty(&mut task.resources);
    clear_if_empty(&mut task.placement);
    if let Some(container) = &mut task.container {
        clear_if_empty(&mut container.privileges);
    }
    spec
}

fn clear_if_empty<T: Default + PartialEq>(section: &mut Option<T>) {
    section.take_if(|value| *value == T::default());
}
