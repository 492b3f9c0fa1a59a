//! Makes a clone from the backup of a stack, whose original need not be in this cluster.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use super::mounts::remove_protection;
use super::rename::Renaming;
use super::volumes::anonymous_name;
use super::{declaration, plan};
use crate::stack::file::StackFile;

/// Moves `archive` to the new clone `name`, and returns the state of that clone. `spec.source` is the
/// stack that was backed up.
pub fn isolate(
    view: &View,
    name: &str,
    spec: CloneSpec,
    archive: &mut StackArchive,
    now: UnixTime,
) -> Result<StackClone, ApiError> {
    if spec.scrub.is_some() || spec.is_rehearsal {
        return Err(ApiError::Invalid("a restore cannot scrub or rehearse".to_owned()));
    }
    let no_parent = "";
    plan::check_unused(view, name, &spec.source, no_parent)?;
    let captured_at = archive.snapshot.as_ref().and_then(|snapshot| snapshot.captured_at);
    let state = plan::with_spec(StackClone { captured_at, ..StackClone::default() }, spec, now)?;

    let renaming = Renaming { from: state.source(), to: name };
    let manifest = archive.manifest.get_or_insert_default();
    let mut stack = declare(manifest, state.source());
    declaration::derive(view, name, &state, &mut stack)?;
    adopt(manifest, stack, renaming);

    archive.update_snapshots = 0;
    for volume in &mut archive.volumes {
        rename_volume(volume, renaming);
    }
    Ok(state)
}

fn declare(manifest: &StackManifest, source: &str) -> StackSpec {
    let mut stack = StackSpec { name: source.to_owned(), ..StackSpec::default() };
    for network in &manifest.networks {
        stack
            .networks
            .push(NetworkDeclaration { spec: Some(network.clone()), ..Default::default() });
    }
    for secret in &manifest.secrets {
        stack.secrets.push(SecretDeclaration { spec: secret.spec.clone(), ..Default::default() });
    }
    for config in &manifest.configs {
        stack.configs.push(ConfigDeclaration { spec: config.spec.clone(), ..Default::default() });
    }

    let own_networks = manifest.networks.iter().filter_map(|network| network.annotations.as_ref());
    let own_networks: Vec<&String> = own_networks.map(|annotations| &annotations.name).collect();
    for mut spec in manifest.services.iter().filter_map(|service| service.spec.clone()) {
        // A setting such as `DB_HOST=shop_db` must find the clone's database.
        let name = spec.name().to_owned();
        for attachment in spec.task.iter_mut().flat_map(|task| &mut task.networks) {
            if own_networks.contains(&&attachment.target) && !attachment.aliases.contains(&name) {
                attachment.aliases.push(name.clone());
            }
        }
        stack.services.push(ServiceDeclaration { spec: Some(spec), ..Default::default() });
    }
    stack
}

/// Replaces the objects of `manifest` with their declarations in the clone.
fn adopt(manifest: &mut StackManifest, stack: StackSpec, renaming: Renaming<'_>) {
    manifest.networks = stack.networks.into_iter().filter_map(|network| network.spec).collect();
    for (secret, declared) in manifest.secrets.iter_mut().zip(stack.secrets) {
        secret.spec = declared.spec;
        rename_base(secret, renaming);
    }
    for (config, declared) in manifest.configs.iter_mut().zip(stack.configs) {
        config.spec = declared.spec;
        rename_base(config, renaming);
    }
    manifest.replaced.clear();

    let originals = std::mem::take(&mut manifest.services);
    for spec in stack.services.into_iter().filter_map(|service| service.spec) {
        let original = originals.iter().find(|old| renaming.name(old.name()) == spec.name());
        manifest
            .services
            .push(Service { spec: Some(spec), ..original.cloned().unwrap_or_default() });
    }
}

fn rename_base<T: StackFile>(file: &mut T, renaming: Renaming<'_>) {
    if !file.version_of().is_empty() {
        let base = renaming.name(file.version_of());
        file.set_version_of(&base);
    }
}

fn rename_volume(volume: &mut ArchivedVolume, renaming: Renaming<'_>) {
    let annotations = volume.annotations.get_or_insert_default();
    annotations.name = renaming.name(&annotations.name);
    renaming.labels(&mut annotations.labels);
    remove_protection(&mut annotations.labels);

    if let Some(replica) = &mut volume.anonymous {
        annotations.name = anonymous_name(&id::random_id());
        replica.service_name = renaming.name(&replica.service_name);
        renaming.to.clone_into(&mut replica.stack);
    }
}
