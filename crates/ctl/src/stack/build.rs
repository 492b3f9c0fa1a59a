//! Builds the images of a stack on the connected node. If the cluster has a registry, they go there, and all nodes pull them;
//! else the other nodes fetch them from this one.

use anyhow::{Context, Result};
use swarm_api::ServiceSpec;
use swarm_compose::{IMAGE_LABEL, Stack, StackBuild};

use crate::client::Client;
use crate::engine::Engine;
use crate::engine::steps::Show;
use crate::image::{BuildFlags, push};
use crate::output;
use crate::registry::Place;
use crate::service::image::{image_of, look_up_local};

/// Builds what the file says how to build, and writes the results into `specs`, which are in the order of the stack.
pub async fn images(
    client: &Client,
    stack: &Stack,
    specs: &mut [ServiceSpec],
    is_quiet: bool,
) -> Result<()> {
    let show = if is_quiet { Show::Nowhere } else { Show::Output };
    for (service, spec) in stack.services.iter().zip(specs) {
        let Some(build) = &service.build else { continue };
        let image = image_of(spec).clone();
        let place = Place::if_any(client, &image).await?.map(|place| place.0);
        let name = place.clone().unwrap_or(image);
        output::line(format_args!("Building image {name}"))?;
        let failed = || {
            let path = format!("services.{}.build", service.key);
            stack.problem(path, "the image could not be built".to_owned()).to_string()
        };
        flags(build, &name).build(client, show).await.with_context(failed)?;
        if let Some(place) = &place {
            push(&Engine::of(client, None), place, show).await?;
        }
        let built = look_up_local(client, &name).await;
        built.with_context(|| format!("{name} was built, and is not there"))?.write(spec);
        // The next deployment compares it with what it has built itself.
        let pinned = image_of(spec).clone();
        let annotations = spec.annotations.get_or_insert_default();
        annotations.labels.insert(IMAGE_LABEL.to_owned(), pinned);
    }
    Ok(())
}

fn flags(build: &StackBuild, name: &str) -> BuildFlags {
    let pairs = |(name, value): (&String, &String)| format!("{name}={value}");
    let tags = std::iter::once(name.to_owned()).chain(build.tags.iter().cloned());
    BuildFlags {
        tag: tags.collect(),
        file: Some(build.dockerfile.clone()).filter(|_| build.dockerfile_inline.is_none()),
        typed: build.dockerfile_inline.clone(),
        target: build.target.clone(),
        build_arg: build.args.iter().map(pairs).collect(),
        label: build.labels.iter().map(pairs).collect(),
        no_cache: build.no_cache,
        pull: build.pull,
        cache_from: build.cache_from.clone(),
        platform: build.platforms.join(","),
        network: build.network.clone(),
        allow: build.entitlements.clone(),
        add_host: build.extra_hosts.iter().map(|line| line.replacen('=', ":", 1)).collect(),
        folder: build.context.clone(),
        ..BuildFlags::default()
    }
}
