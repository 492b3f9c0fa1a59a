//! Named volumes in service specs. A claim is a mount of a volume with local data whose name does
//! not depend on the node or the task ID, so that the managers can compute it.

use swarm_api::container::mount::Sharing;
use swarm_api::service::one_off;
use swarm_api::service_spec::Mode;
use swarm_api::{Mount, Service, TaskSpec, Volume};
use swarm_template::{Context, Expander};

use super::policy::{self, NodeLoss};
use super::standby;
use crate::mount;

/// A named volume that a slot of a service mounts.
#[derive(Debug, Clone, PartialEq)]
pub struct Claim<'a> {
    /// Volume name, with templates expanded.
    pub name: String,
    pub mount: &'a Mount,
    /// Whether no other slot of the service writes to the volume at the same time: the service has
    /// one replica, the name is per slot, or the volume is marked `onewriter`.
    pub is_exclusive: bool,
}

impl Claim<'_> {
    /// Returns whether the claim makes its volume managed: the task is its service's only writer,
    /// or the volume is shared on purpose, or has backups or a standby copy. Once a volume is
    /// managed, all claims are bound to it.
    pub fn is_stateful(&self) -> bool {
        let has_backups = self.mount.volume_labels.contains_key(policy::TARGET_LABEL);
        let has_standby = standby::is_declared(&self.mount.volume_labels);
        (self.is_exclusive || self.is_shared() || has_backups || has_standby)
            && !self.mount.read_only
    }

    /// Returns whether the user has allowed any number of tasks to write at the same time.
    pub fn is_shared(&self) -> bool {
        Sharing::of(self.mount) == Some(Sharing::All)
    }

    /// Returns whether the old and the new task of a slot must not use the volume at the same time.
    /// The sharing label overrides this: `all` allows it, and the scheduler enforces `onewriter`.
    pub fn forbids_overlap(&self) -> bool {
        self.is_exclusive && !self.mount.read_only && Sharing::of(self.mount).is_none()
    }
}

/// Returns the mounts of named volumes, with any driver. Their names may be templates.
pub fn named_mounts(spec: &TaskSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.container.iter().flat_map(|container| &container.mounts);
    mounts.filter(|mount| mount.r#type() == mount::Type::Volume && !mount.source.is_empty())
}

/// Returns the claims of a task of `service` that has `spec` and runs in `slot`. Global services
/// have none.
pub fn claims<'a>(service: &Service, spec: &'a TaskSpec, slot: u64) -> Vec<Claim<'a>> {
    if service.is_global() {
        return Vec::new();
    }

    let mut claims = Vec::new();
    for mount in named_mounts(spec).filter(|mount| is_persistent_and_local(mount)) {
        let Some(name) = volume_name(service, mount, slot) else { continue };
        let is_per_slot = is_template(mount)
            && volume_name(service, mount, slot.wrapping_add(1)).is_some_and(|next| next != name);
        let is_exclusive =
            is_per_slot || runs_one_task(service) || mount::is_exclusive_writer(mount);
        claims.push(Claim { name, mount, is_exclusive });
    }
    claims
}

/// Returns a mount with which a single replica writes to a volume of a file server or a plugin,
/// unless a label states how tasks share that volume.
pub fn exclusive_share(service: &Service) -> Option<&Mount> {
    let spec = service.task_spec().filter(|_| max_tasks(service) == Some(1))?;
    named_mounts(spec).find(|mount| {
        let options = &mount.volume_driver_opts;
        let is_tmpfs = options.get("type").is_some_and(|kind| kind == "tmpfs");
        let is_external = !options.is_empty() || !mount::is_local_driver(&mount.volume_driver);

        is_external && !is_tmpfs && !mount.read_only && Sharing::of(mount).is_none()
    })
}

/// Returns the claims of the service's first slot, which are representative of all slots.
pub fn first_slot_claims(service: &Service) -> Vec<Claim<'_>> {
    service.task_spec().map(|spec| claims(service, spec, 1)).unwrap_or_default()
}

/// Returns the volume name for a slot, or `None` if it depends on the node or the task ID, or if
/// the template or its result is invalid.
pub fn volume_name(service: &Service, mount: &Mount, slot: u64) -> Option<String> {
    if !is_template(mount) {
        return Some(mount.source.clone());
    }

    // The name is independent of the unknown values if two different guesses give the same result.
    let first = expand(service, mount, slot, "a", "a")?;
    let second = expand(service, mount, slot, "b", "b")?;

    // Admission checks only a sample task, and another slot can produce another name.
    (first == second && swarm_api::name::validate_volume(&first).is_ok()).then_some(first)
}

/// Returns the source of a mount of any type for a slot, with `NODE` for the values of the node.
/// Returns `None` if each task has another source, or if the template is invalid.
pub fn source_pattern(service: &Service, mount: &Mount, slot: u64) -> Option<String> {
    if !is_template(mount) {
        return Some(mount.source.clone());
    }

    let first = expand(service, mount, slot, "a", "NODE")?;
    let second = expand(service, mount, slot, "b", "NODE")?;
    (first == second).then_some(first)
}

/// Returns a mount through which the service can use the volume `name`, in any slot and on any
/// node.
pub fn find_mount<'a>(service: &'a Service, name: &str) -> Option<&'a Mount> {
    named_mounts(service.task_spec()?).find(|mount| can_expand_to(service, mount, name))
}

/// Returns whether the tasks of `service` mount the volume, by its name or as an anonymous volume of
/// one of the service's replicas.
pub fn uses(service: &Service, volume: &Volume) -> bool {
    volume.anonymous.as_ref().is_some_and(|anonymous| anonymous.belongs_to(service))
        || find_mount(service, volume.copy_name()).is_some()
}

/// Like [`find_mount`], but returns only a mount with standby labels.
pub fn find_standby_mount<'a>(service: &'a Service, name: &str) -> Option<&'a Mount> {
    named_mounts(service.task_spec()?).find(|mount| {
        standby::is_declared(&mount.volume_labels) && can_expand_to(service, mount, name)
    })
}

/// Marks the values that vary between tasks in an expanded name. It is not valid in a volume name.
const WILDCARD: &str = "\0";

fn can_expand_to(service: &Service, mount: &Mount, name: &str) -> bool {
    if !is_template(mount) {
        return mount.source == name;
    }

    candidate_slots(name).any(|slot| {
        expand(service, mount, slot, WILDCARD, WILDCARD)
            .is_some_and(|pattern| matches(&pattern, name))
    })
}

/// Returns the slots that may have produced `name`: the numbers in it, and slot 1.
fn candidate_slots(name: &str) -> impl Iterator<Item = u64> {
    let numbers = name.split(|c: char| !c.is_ascii_digit()).filter(|digits| !digits.is_empty());
    // The slot may be adjacent to other digits, as in `pg16{{.Task.Slot}}`.
    let suffixes = numbers.flat_map(|digits| (0..digits.len()).map(move |start| &digits[start..]));
    suffixes.take(MAX_SLOT_CANDIDATES).filter_map(|digits| digits.parse().ok()).chain([1])
}

/// Maximum number of slot numbers tried per name.
const MAX_SLOT_CANDIDATES: usize = 16;

/// Returns whether `name` has the text that precedes the first wildcard and follows the last.
fn matches(pattern: &str, name: &str) -> bool {
    match (pattern.split_once(WILDCARD), pattern.rsplit_once(WILDCARD)) {
        (Some((prefix, _)), Some((_, suffix))) => {
            name.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix))
        }
        _ => pattern == name,
    }
}

/// Expands the mount's source, with `task` for the task's ID and `node` for the values of its node.
fn expand(service: &Service, mount: &Mount, slot: u64, task: &str, node: &str) -> Option<String> {
    let annotations = service.spec.as_ref()?.annotations.as_ref()?;
    let task_slot = if service.is_global() { node.to_owned() } else { slot.to_string() };
    let context = Context {
        service_id: service.id.clone(),
        service_name: annotations.name.clone(),
        service_labels: annotations.labels.clone(),
        task_id: task.to_owned(),
        task_name: format!("{}.{task_slot}.{task}", annotations.name),
        task_slot,
        node_id: node.to_owned(),
        node_hostname: node.to_owned(),
        os: node.to_owned(),
        architecture: node.to_owned(),
    };
    Expander::new(&context).expand_name(&mount.source).ok()
}

/// Returns the text before the first template action (`{{...}}`) in `name`, and whether `name`
/// contains an action.
pub fn literal_prefix(name: &str) -> (&str, bool) {
    // `{{-` also trims the white space before it.
    match name.split_once("{{") {
        Some((literal, _)) => (literal.trim_end(), true),
        None => (name, false),
    }
}

/// Returns whether the source of the mount is a template.
pub fn is_template(mount: &Mount) -> bool {
    mount.source.contains("{{")
}

/// Returns whether the data is in the node's state directory and must outlive the node.
fn is_persistent_and_local(mount: &Mount) -> bool {
    matches!(mount.volume_driver.as_str(), "" | "local")
        && mount.volume_driver_opts.is_empty()
        && policy::node_loss(&mount.volume_labels) != Ok(NodeLoss::Recreate)
        && Sharing::of(mount) != Some(Sharing::PerNode)
}

fn runs_one_task(service: &Service) -> bool {
    // A one-off task runs next to the tasks of its service. If it counted as the only writer, it
    // would make their volume managed, and they would all have to move to its node.
    let annotations = service.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    if annotations.is_some_and(|annotations| one_off::is_one_off(&annotations.labels)) {
        return false;
    }

    max_tasks(service).is_some_and(|count| count <= 1)
}

/// Returns the number of tasks that the service can run at the same time, also after autoscaling.
/// Returns `None` for a global service.
pub fn max_tasks(service: &Service) -> Option<u64> {
    match service.mode() {
        Mode::Replicated(mode) => Some(service.autoscale().map_or(mode.replicas, |rule| rule.max)),
        Mode::ReplicatedJob(mode) => Some(mode.max_concurrent.min(mode.total_completions)),
        Mode::Global(_) | Mode::GlobalJob(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_api::{Annotations, ContainerSpec, GlobalMode, ReplicatedMode, ServiceSpec};

    fn service(mode: Mode, mount: &str) -> Service {
        let mounts = vec![mount::parse_csv(&format!("target=/data,{mount}")).unwrap()];
        let container = Some(ContainerSpec { mounts, ..ContainerSpec::default() });
        let spec = ServiceSpec {
            annotations: Some(Annotations { name: "db".into(), ..Annotations::default() }),
            task: Some(TaskSpec { container, ..TaskSpec::default() }),
            mode: Some(mode),
            ..ServiceSpec::default()
        };
        Service { spec: Some(spec), ..Service::default() }
    }

    fn replicated(replicas: u64) -> Mode {
        Mode::Replicated(ReplicatedMode { replicas })
    }

    #[test]
    fn one_off_task_does_not_make_a_volume_managed() {
        let mut job = service(Mode::ReplicatedJob(Default::default()), "src=data");
        let is_stateful = |job: &Service| claims(job, job.task_spec().unwrap(), 1)[0].is_stateful();
        assert!(is_stateful(&job));

        let annotations = job.spec.as_mut().unwrap().annotations.as_mut().unwrap();
        annotations.labels.insert(one_off::LABEL.into(), "web".into());
        assert!(!is_stateful(&job));
    }

    #[test]
    fn classifies_stateful_mounts() {
        for (mode, mount, expected) in [
            (replicated(1), "src=data", Some("data")),
            (replicated(0), "src={{.Service.Name}}-data", Some("db-data")),
            (replicated(3), "src=data-{{.Task.Slot}}", Some("data-2")),
            (replicated(3), "src=data,volume-label=swarm.sharing=onewriter", Some("data")),
            (replicated(3), "src=data,volume-label=swarm.backup.target=s3", Some("data")),
            (replicated(3), "src=data{{.Task.SlotSuffix}}", Some("data-2")),
            (replicated(3), "src=data,volume-label=swarm.sharing=all", Some("data")),
            (replicated(3), "src=data", None),
            (replicated(1), "src=data,volume-label=swarm.sharing=per-node", None),
            (replicated(1), "src=data,ro", None),
            (replicated(3), "src=data/{{.Task.Slot}}", None),
            (replicated(1), "src=data-{{.Node.ID}}", None),
            (replicated(1), "src={{.Task.Name}}", None),
            (replicated(1), "src=data,volume-label=swarm.on-node-loss=recreate", None),
            (replicated(1), "src=data,volume-opt=type=nfs,volume-opt=device=:/x", None),
            (Mode::Global(GlobalMode {}), "src=data", None),
        ] {
            let service = service(mode, mount);
            let claims = claims(&service, service.task_spec().unwrap(), 2);
            let stateful = claims.iter().find(|claim| claim.is_stateful());
            assert_eq!(stateful.map(|claim| claim.name.as_str()), expected, "{mount}");
        }
    }

    #[test]
    fn finds_every_name_that_a_template_can_produce() {
        for (source, name, expected) in [
            ("data", "data", true),
            ("data", "data2", false),
            ("data-{{.Task.Slot}}", "data-12", true),
            ("data{{.Task.SlotSuffix}}", "data", true),
            ("data{{.Task.SlotSuffix}}", "data-3", true),
            ("data{{.Task.SlotSuffix}}", "data-1", false),
            ("pg16{{.Task.Slot}}", "pg163", true),
            ("data-{{.Task.Slot}}", "data-old", false),
            ("data-{{.Node.Hostname}}.x", "data-w1.x", true),
            ("data-{{.Node.Hostname}}.x", "logs-w1.x", false),
        ] {
            let service = service(replicated(0), &format!("src={source}"));
            assert_eq!(find_mount(&service, name).is_some(), expected, "{source} {name}");
        }
    }
}
