//! Builds the images of a stack on the connected node. Images are pushed to the cluster registry if one exists;
//! otherwise other nodes fetch them from this node.

use anyhow::{Context, Result};
use swarm_api::ServiceDeclaration;
use swarm_client::engine::Engine;
use swarm_compose::{IMAGE_LABEL, Stack, StackBuild};

use crate::client::Client;
use crate::commands::image::{BuildFlags, push};
use crate::commands::service::image::{image_mut, resolve_local};
use crate::output;
use crate::output::json_progress::ProgressOutput;
use crate::registry_auth::RegistryRef;

/// Builds each service that has a `build` section and pins the result in `declarations`, which must be in the order of
/// `stack.services`.
pub async fn build_images(
    client: &Client,
    stack: &Stack,
    declarations: &mut [ServiceDeclaration],
    quiet: bool,
) -> Result<()> {
    let output_mode = if quiet { ProgressOutput::Quiet } else { ProgressOutput::Stdout };
    for (service, declaration) in stack.services.iter().zip(declarations) {
        let Some(build) = &service.build else { continue };
        let spec = declaration.spec.get_or_insert_default();
        let image = image_mut(spec).clone();
        let push_ref =
            RegistryRef::in_cluster_registry(client, &image).await?.map(|push_ref| push_ref.0);
        let name = push_ref.clone().unwrap_or(image);
        output::line(format_args!("Building image {name}"))?;
        let error_context = || {
            let path = format!("services.{}.build", service.key);
            stack.diagnostic(path, "failed to build image".to_owned()).to_string()
        };
        build_flags(build, &name).build(client, output_mode).await.with_context(error_context)?;
        if let Some(push_ref) = &push_ref {
            push(&Engine::new(client, None), push_ref, output_mode).await?;
        }
        let pinned_image = resolve_local(client, &name).await;
        pinned_image.with_context(|| format!("image {name} not found after build"))?.apply(spec);
        // The next deployment compares this label with its own build result.
        let pinned = image_mut(spec).clone();
        let annotations = spec.annotations.get_or_insert_default();
        annotations.labels.insert(IMAGE_LABEL.to_owned(), pinned);
    }
    Ok(())
}

fn build_flags(build: &StackBuild, name: &str) -> BuildFlags {
    let format_pair = |(name, value): (&String, &String)| format!("{name}={value}");
    let tags = std::iter::once(name.to_owned()).chain(build.tags.iter().cloned());
    BuildFlags {
        tag: tags.collect(),
        file: Some(build.dockerfile.clone()).filter(|_| build.dockerfile_inline.is_none()),
        stdin_dockerfile: build.dockerfile_inline.clone(),
        target: build.target.clone(),
        build_arg: build.args.iter().map(format_pair).collect(),
        label: build.labels.iter().map(format_pair).collect(),
        no_cache: build.no_cache,
        pull: build.pull,
        cache_from: build.cache_from.clone(),
        platform: build.platforms.join(","),
        network: build.network.clone(),
        allow: build.entitlements.clone(),
        add_host: build.extra_hosts.iter().map(|line| line.replacen('=', ":", 1)).collect(),
        context_dir: build.context.clone(),
        ..BuildFlags::default()
    }
}
