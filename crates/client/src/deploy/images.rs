//! Builds the images of a stack on the connected node. Images are pushed to the cluster registry if
//! one exists; otherwise other nodes fetch them from this node.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swarm_api::object::Stored;
use swarm_api::stack::{BUILD_LABEL, IMAGE_LABEL};
use swarm_api::{ClusterRegistry, Service, ServiceSpec, StackSpec};
use swarm_docker_types::progress::ProgressMessage;
use swarm_reference::ImageRef;
use swarm_reference::stack_tag::{CLONE_TAG, OPERATOR_TAG, REPOSITORY_TAG};
use swarm_rpc::GetClusterRequest;

use super::error::DeployError;
use super::mounts::{built_names, normalize, service_image};
use crate::build::{
    BuildOptions, BuildRestriction, BuildSecrets, ContextSource, ImageBuild, build_image,
};
use crate::engine::Engine;
use crate::frontend::Frontend;
use crate::image::signing::AutoSigner;
use crate::image::{self, ImageError, PinnedImage, image_mut, registry, transfer};
use crate::stack::list_services;
use crate::{Client, call};

/// The `build` section of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceBuild {
    /// Index of the service in the stack spec.
    pub index: usize,
    /// Indexes of the services that name the image without building it.
    #[serde(default)]
    pub users: Vec<usize>,
    /// Key of the service in the Compose file.
    pub key: String,
    /// Position and path of the section, for messages.
    pub location: String,
    /// The options. The tags are those in addition to the image of the service.
    pub options: BuildOptions,
    pub secrets: BuildSecrets,
    /// Digest of the context and the options. If it is the same as in the last deployment, the
    /// build is skipped.
    pub input_digest: Option<String>,
}

/// Sets the `users` of `builds`. If several builds have one image name, the first has the users.
pub fn find_image_users(stack: &StackSpec, builds: &mut [ServiceBuild]) {
    let mut by_image: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    let builders: BTreeSet<usize> = builds.iter().map(|build| build.index).collect();
    for index in (0..stack.services.len()).filter(|index| !builders.contains(index)) {
        let image = normalize(service_image(stack, index).unwrap_or_default());
        by_image.entry(image).or_default().push(index);
    }

    for build in builds {
        let image = normalize(service_image(stack, build.index).unwrap_or_default());
        build.users = by_image.remove(&image).unwrap_or_default();
    }
}

/// Fails if one of the services `skipped`, whose build files do not exist, runs an image that a
/// deployment has built. It would otherwise get whatever a registry has under that name.
pub async fn check_skipped_builds(
    client: &Client,
    stack: &StackSpec,
    skipped: &[usize],
) -> Result<(), DeployError> {
    if skipped.is_empty() {
        return Ok(());
    }

    let existing = list_services(client, &stack.name).await?;
    for declared in skipped.iter().filter_map(|index| stack.services.get(*index)) {
        let Some(spec) = &declared.spec else { continue };
        let image = spec.container().map_or("", |container| &container.image);
        let stored = existing.iter().find(|service| service.spec_name() == spec.name());
        let label = stored.and_then(|stored| stored.labels()?.get(IMAGE_LABEL));

        // Only a build puts a digest in the label that the Compose file does not have.
        if label.is_some_and(|label| label.contains('@')) && !image.contains('@') {
            let location = declared.location.clone();
            return Err(DeployError::BuildFilesMissing { location, image: image.to_owned() });
        }
    }
    Ok(())
}

fn spec_mut(stack: &mut StackSpec, index: usize) -> Option<&mut ServiceSpec> {
    Some(stack.services.get_mut(index)?.spec.get_or_insert_default())
}

/// The party that controls the Dockerfiles of a stack.
pub enum BuildAuthor {
    Admin,
    /// An admin who builds for a clone or a rehearsal of `stack`. The names in the Compose file must
    /// keep referring to the images of production.
    AdminOfClone {
        stack: String,
    },
    /// The client itself, which is an operator of `stack`.
    Operator {
        stack: String,
    },
    /// A followed repository, for which an admin's client builds.
    Repository(BuildRestriction),
}

impl BuildAuthor {
    /// Returns the name that replaces that of the Compose file, unless an admin deploys. Only
    /// this stack owns it, because stack names cannot contain a slash.
    fn image_name(&self, build: &ServiceBuild) -> Option<String> {
        let (stack, tag) = match self {
            Self::Admin => return None,
            Self::AdminOfClone { stack } => (stack, CLONE_TAG),
            Self::Operator { stack } => (stack, OPERATOR_TAG),
            Self::Repository(restriction) => (&restriction.stack, REPOSITORY_TAG),
        };
        Some(format!("{stack}/{}:{tag}", build.key.to_lowercase()))
    }

    /// Returns whether the cluster's keys may sign the images, which needs an admin to have
    /// selected the source.
    fn is_trusted(&self) -> bool {
        match self {
            Self::Admin | Self::AdminOfClone { .. } => true,
            Self::Operator { .. } => false,
            Self::Repository(restriction) => restriction.is_trusted,
        }
    }
}

/// The images that a deployment builds.
pub struct StackBuilds<'a> {
    /// The client that builds and pushes.
    pub client: &'a Client,
    pub services: &'a [ServiceBuild],
    pub contexts: &'a dyn ContextSource,
    pub author: BuildAuthor,
}

impl StackBuilds<'_> {
    /// Rejects the options that the restriction excludes, and returns warnings for those that have
    /// no effect under it.
    pub(super) fn check(&self) -> Result<Vec<String>, DeployError> {
        if matches!(self.author, BuildAuthor::AdminOfClone { .. }) {
            return Ok(Vec::new());
        }

        let mut warnings = Vec::new();
        for build in self.services {
            let Some(name) = self.author.image_name(build) else { continue };
            let options = &build.options;
            check_restricted(&name, options).map_err(|error| build.error(error))?;

            for (key, values) in [("tags", &options.tags), ("cache_from", &options.cache_from)] {
                if !values.is_empty() {
                    warnings.push(format!(
                        "{}.{key}: ignored: the build can only use and create images of its stack",
                        build.location
                    ));
                }
            }
        }

        Ok(warnings)
    }

    /// Sets the image names of restricted builds.
    pub(super) fn rename(&self, stack: &mut StackSpec) {
        for build in self.services {
            let Some(name) = self.author.image_name(build) else { continue };
            for index in build.indexes() {
                if let Some(spec) = spec_mut(stack, index) {
                    image_mut(spec).clone_from(&name);
                }
            }
        }
    }

    /// Builds each image and pins it in `stack`. Returns the indexes of the services.
    pub(super) async fn run(
        &self,
        frontend: &dyn Frontend,
        stack: &mut StackSpec,
        existing: &[Service],
    ) -> Result<BTreeSet<usize>, DeployError> {
        self.rename(stack);

        let cluster = call!(self.client, get_cluster, GetClusterRequest {})?.cluster;
        let registry = cluster.and_then(|cluster| cluster.registry);
        let signer = match registry {
            Some(_) if self.author.is_trusted() => AutoSigner::new(self.client).await?,
            _ => AutoSigner::disabled(self.client),
        };

        for build in self.services {
            let Some(spec) = spec_mut(stack, build.index) else { continue };

            // An operator can forge the build label to make any image look reusable. If that image
            // lacks a signature, it is therefore built again instead of being signed as it is.
            let pinned = if let Some(current) =
                self.reusable_image(frontend, build, spec, existing).await
                && !signer.lacks_signature(frontend, &current.reference).await
            {
                current
            } else {
                self.build(frontend, build, image_mut(spec), registry.as_ref(), &signer).await?
            };
            pinned.apply_to_declared(spec);

            let labels = &mut spec.annotations.get_or_insert_default().labels;
            if let Some(label) = build.label(&pinned) {
                labels.insert(BUILD_LABEL.to_owned(), label);
            }
            // The next deployment compares this label with its own build result.
            labels.insert(IMAGE_LABEL.to_owned(), pinned.reference.clone());
            build.share(stack, &pinned);
        }

        Ok(self.services.iter().flat_map(ServiceBuild::indexes).collect())
    }

    /// Returns the service's current image if it was built from the same input and still exists. A
    /// second build would differ on a node without the build cache, such as a new leader, and
    /// restart the service.
    async fn reusable_image(
        &self,
        frontend: &dyn Frontend,
        build: &ServiceBuild,
        spec: &ServiceSpec,
        existing: &[Service],
    ) -> Option<PinnedImage> {
        let name = &spec.annotations.as_ref()?.name;
        let stored = existing.iter().find(|service| service.spec_name() == *name)?;
        let current = PinnedImage::from_spec(stored.spec.as_ref()?)?;

        let is_unchanged = *stored.labels()?.get(BUILD_LABEL)? == build.label(&current)?;
        let skips_cache = build.options.no_cache || !build.options.no_cache_filter.is_empty();
        if !is_unchanged || skips_cache || build.options.pull {
            return None;
        }

        match image::resolve(self.client, frontend, &current.reference).await {
            Ok(Some(_)) => Some(current),
            Ok(None) | Err(_) => None,
        }
    }

    /// Builds `image`, and pushes and signs it if it belongs in the cluster registry.
    async fn build(
        &self,
        frontend: &dyn Frontend,
        build: &ServiceBuild,
        image: &str,
        registry: Option<&ClusterRegistry>,
        signer: &AutoSigner<'_>,
    ) -> Result<PinnedImage, DeployError> {
        let push_ref = match registry {
            Some(registry) => {
                registry::push_reference(registry, image).map_err(|error| build.error(error))?
            }
            None => None,
        };
        let name = push_ref.as_deref().unwrap_or(image);

        let heading = ProgressMessage::stream(format!("Building image {name}\n"));
        frontend.progress(&heading).map_err(|error| build.error(ImageError::Output(error)))?;

        let mut options = build.options.clone();
        if !matches!(self.author, BuildAuthor::Admin) {
            options.tags.clear();
            options.cache_from.clear();
        }
        options.tags.insert(0, name.to_owned());

        let restriction = match &self.author {
            BuildAuthor::Repository(restriction) => Some(restriction),
            BuildAuthor::Admin
            | BuildAuthor::AdminOfClone { .. }
            | BuildAuthor::Operator { .. } => None,
        };
        let request = ImageBuild {
            client: self.client,
            frontend,
            contexts: self.contexts,
            options: &options,
            secrets: build.secrets.0.clone(),
            restriction,
        };
        build_image(&request, None).await.map_err(|error| build.error(error))?;

        if push_ref.is_some() {
            self.push_and_sign(frontend, name, signer)
                .await
                .map_err(|error| DeployError::Push { image: name.to_owned(), error })?;
        }

        image::resolve_local(self.client, name).await.ok_or_else(|| {
            build.error(ImageError::Interrupted(format!("image {name} not found after build")))
        })
    }

    async fn push_and_sign(
        &self,
        frontend: &dyn Frontend,
        name: &str,
        signer: &AutoSigner<'_>,
    ) -> Result<(), ImageError> {
        let digest = transfer::push(&Engine::new(self.client, None), name, frontend).await?;
        signer.sign(frontend, name, &digest).await
    }
}

impl ServiceBuild {
    /// Gives the service, and the services and mounts that name its image, the image that it has in
    /// `existing` instead of building one. Returns that image, or `None` if the service is new.
    pub fn keep_deployed_image(
        &self,
        stack: &mut StackSpec,
        existing: &[Service],
    ) -> Option<String> {
        let names = built_names(stack, std::slice::from_ref(self));
        let spec = spec_mut(stack, self.index)?;
        let stored = existing.iter().find(|service| service.spec_name() == spec.name())?;
        let image = PinnedImage::from_spec(stored.spec.as_ref()?)?;
        image.apply(spec);

        let labels = &mut spec.annotations.get_or_insert_default().labels;
        for key in [IMAGE_LABEL, BUILD_LABEL] {
            if let Some(value) = stored.labels().and_then(|labels| labels.get(key)) {
                labels.insert(key.to_owned(), value.clone());
            }
        }

        self.share(stack, &image);
        let specs = stack.services.iter_mut().filter_map(|service| service.spec.as_mut());
        for mount in specs.flat_map(image::mounts_mut) {
            if names.contains_key(&normalize(&mount.source)) {
                mount.source.clone_from(&image.reference);
            }
        }
        Some(image.reference)
    }

    /// Gives `image` to the services that name it. Its name in the Compose file can belong to a
    /// stranger on Docker Hub.
    fn share(&self, stack: &mut StackSpec, image: &PinnedImage) {
        for index in &self.users {
            if let Some(spec) = spec_mut(stack, *index) {
                image.apply_to_declared(spec);
            }
        }
    }

    /// Returns the indexes of all services that run the image.
    fn indexes(&self) -> impl Iterator<Item = usize> {
        std::iter::once(self.index).chain(self.users.iter().copied())
    }

    fn error(&self, error: ImageError) -> DeployError {
        DeployError::Build { location: self.location.clone(), error }
    }

    /// Returns the value of [`BUILD_LABEL`].
    fn label(&self, image: &PinnedImage) -> Option<String> {
        Some(format!("{} {}", self.input_digest.as_ref()?, image.reference))
    }
}

/// Checks the options before any image is built. The node enforces the same rules.
fn check_restricted(name: &str, options: &BuildOptions) -> Result<(), ImageError> {
    let message = match ImageRef::parse(name) {
        Err(error) => {
            format!("the names of the stack and service must form an image name: {error}")
        }
        Ok(image) if image.has_registry_host() => {
            format!(
                "invalid image name {name}: the stack name must be lowercase and not a host name"
            )
        }
        Ok(_) if !["", "default", "none"].contains(&options.network.as_str()) => {
            format!("network {} is not allowed: use default or none", options.network)
        }
        Ok(_) if !options.entitlements.is_empty() => "entitlements are not allowed".to_owned(),
        Ok(_) if !options.ulimits.is_empty() || options.shm_size != 0 => {
            "ulimits and shm_size are not allowed".to_owned()
        }
        Ok(_) if !options.additional_contexts.is_empty() => {
            "additional_contexts are not allowed".to_owned()
        }
        Ok(_) if options.remote_url().is_some() => "a remote context is not allowed".to_owned(),
        // Another platform may be built on a worker, which would receive the context.
        Ok(_) if options.platforms.len() > 1 => "only one platform is allowed".to_owned(),
        Ok(_) => return Ok(()),
    };
    Err(ImageError::Failed(message))
}

#[cfg(test)]
mod tests {
    use swarm_api::{Annotations, ServiceDeclaration};

    use super::*;

    fn spec(name: &str, image: &str) -> Option<ServiceSpec> {
        let annotations = Some(Annotations { name: name.into(), ..Annotations::default() });
        let mut spec = ServiceSpec { annotations, ..ServiceSpec::default() };
        image.clone_into(image_mut(&mut spec));
        Some(spec)
    }

    #[test]
    fn services_that_name_a_built_image_get_that_image() {
        let images = [
            ("migrate", "docker.io/notes/app:latest"),
            ("web", "notes/app"),
            ("old", "notes/app:1"),
        ];
        let services = images.map(|(name, image)| ServiceDeclaration {
            spec: spec(name, image),
            ..Default::default()
        });
        let mut stack = StackSpec { services: services.into(), ..StackSpec::default() };
        let mut builds = [ServiceBuild { index: 1, key: "web".into(), ..ServiceBuild::default() }];
        find_image_users(&stack, &mut builds);
        assert_eq!(builds[0].users, [0]);

        let built = "notes/web:swarm-build@sha256:1";
        let existing = [Service { spec: spec("web", built), ..Service::default() }];
        builds[0].keep_deployed_image(&mut stack, &existing).unwrap();
        let images = [0, 1, 2].map(|index| service_image(&stack, index).unwrap());
        assert_eq!(images, [built, built, "notes/app:1"]);
    }

    #[test]
    fn restriction_rejects_privileged_options_and_foreign_names() {
        let (name, plain) = ("shop/web:swarm-build", BuildOptions::default);
        check_restricted(name, &BuildOptions { network: "none".into(), ..plain() }).unwrap();
        for (name, options) in [
            (name, BuildOptions { network: "host".into(), ..plain() }),
            (name, BuildOptions { network: "bank_default".into(), ..plain() }),
            (name, BuildOptions { entitlements: vec!["network.host".into()], ..plain() }),
            (name, BuildOptions { context: "http://127.0.0.1/x.tar".into(), ..plain() }),
            (name, BuildOptions { platforms: vec!["a/b".into(), "a/c".into()], ..plain() }),
            ("localhost/web:swarm-build", plain()),
            ("Shop/web:swarm-build", plain()),
        ] {
            assert!(check_restricted(name, &options).is_err(), "{name} {options:?}");
        }
    }
}
