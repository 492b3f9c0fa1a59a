//! Logic shared by secrets and configs: names must be valid file names, data is size-limited and immutable, and objects
//! in use by a service cannot be removed.

use swarm_access::error::ApiError;
use swarm_api::route::effective_routes;
use swarm_api::{Annotations, Config, Secret, Service, ServiceSpec, Version, limits, name};
use swarm_raft_store::{Transaction, View};
use swarm_template as template;

use crate::context::ControlContext;
use crate::write::Updatable;
use crate::{in_use, operator};

/// A secret or a config.
pub trait SecretOrConfig: Updatable {
    /// Data size limit in bytes.
    const MAX_DATA_BYTES: usize;

    /// Returns the spec's annotations and data.
    fn annotations_and_data(&self) -> Option<(&Annotations, &[u8])>;
    /// Returns the driver that expands the data for each task, or an empty string if the data is not a template.
    fn template_driver(&self) -> &str;
    /// Returns the name of which the object is a version, or an empty string.
    fn version_of(&self) -> &str;
    /// Returns a copy with the labels of `desired`. If other fields differ, returns their names as the error.
    fn with_labels_from(&self, desired: &Self) -> Result<Self, Vec<&'static str>>;
    /// Returns the names of the services that use the object.
    fn services_using(view: &View, id: &str) -> Vec<String>;
}

macro_rules! secret_or_config {
    ($type:ident, $limit:expr, $users:ident, $refs:ident, $id:ident) => {
        impl SecretOrConfig for $type {
            const MAX_DATA_BYTES: usize = $limit;

            fn annotations_and_data(&self) -> Option<(&Annotations, &[u8])> {
                let spec = self.spec.as_ref()?;
                Some((spec.annotations.as_ref()?, &spec.data))
            }
            fn template_driver(&self) -> &str {
                self.spec.as_ref().map_or("", |spec| &spec.template_driver)
            }
            fn version_of(&self) -> &str {
                &self.version_of
            }
            fn with_labels_from(&self, desired: &Self) -> Result<Self, Vec<&'static str>> {
                let (mut new, mut desired) =
                    (self.clone(), desired.spec.clone().unwrap_or_default());
                let spec = new.spec.get_or_insert_default();
                // Label-only updates may omit the data, because responses can have it redacted.
                if desired.data.is_empty() {
                    desired.data.clone_from(&spec.data);
                    if desired.template_driver.is_empty() {
                        desired.template_driver.clone_from(&spec.template_driver);
                    }
                }
                let (current, requested) = (
                    spec.annotations.get_or_insert_default(),
                    desired.annotations.get_or_insert_default(),
                );
                current.labels.clone_from(&requested.labels);
                let differences = [
                    ("name", current.name != requested.name),
                    ("data", spec.data != desired.data),
                    ("template driver", spec.template_driver != desired.template_driver),
                ];
                if *spec == desired {
                    return Ok(new);
                }
                Err(differences
                    .into_iter()
                    .filter_map(|(field, differs)| differs.then_some(field))
                    .collect())
            }
            fn services_using(view: &View, id: &str) -> Vec<String> {
                let uses_object = |spec: &ServiceSpec| {
                    spec.container().is_some_and(|c| c.$refs.iter().any(|r| r.$id == id))
                        || in_use::route_secrets(view, &spec.routes).any(|other| other == id)
                };
                let routed = view.all::<Service>().filter(|service| {
                    in_use::route_secrets(view, effective_routes(service)).any(|other| other == id)
                        && !view.$users(id).any(|user| user.id == service.id)
                });
                in_use::service_names(view.$users(id).chain(routed), view, uses_object)
            }
        }
    };
}

secret_or_config!(Secret, limits::SECRET_SIZE_LIMIT, services_using_secret, secrets, secret_id);
secret_or_config!(Config, limits::CONFIG_SIZE_LIMIT, services_using_config, configs, config_id);

/// Validates and stores the object that `build` creates for a new ID.
pub async fn create<T: SecretOrConfig>(
    context: &ControlContext,
    build: impl FnOnce(String) -> T,
) -> Result<T, ApiError> {
    let id = context.nth_new_id(0);
    let new = build(id.clone());
    validate(&new)?;
    context.write_idempotent(|tx| create_one(tx, new.clone())).await?;
    context.read_back(&id)
}

/// Stores an object that has passed [`validate`].
pub fn create_one<T: SecretOrConfig>(tx: &mut Transaction, new: T) -> Result<(), ApiError> {
    Ok(tx.create(new)?)
}

/// Validates the name and data of a new object.
pub fn validate<T: SecretOrConfig>(new: &T) -> Result<(), ApiError> {
    let missing = || ApiError::Invalid(format!("{} name must be provided", T::NOUN));
    let (annotations, data) = new.annotations_and_data().ok_or_else(missing)?;
    name::validate_secret_or_config(&annotations.name)
        .map_err(|e| ApiError::Invalid(e.to_string()))?;
    if data.is_empty() || data.len() >= T::MAX_DATA_BYTES {
        return Err(ApiError::Invalid(format!(
            "{noun} data must be larger than 0 and less than {limit} bytes: {noun} {name} has \
             {have}",
            noun = T::NOUN,
            limit = T::MAX_DATA_BYTES,
            name = annotations.name,
            have = data.len()
        )));
    }
    let invalid =
        |message| ApiError::Invalid(format!("{} {}: {message}", T::NOUN, annotations.name));
    match new.template_driver() {
        "" => Ok(()),
        template::DRIVER => {
            template::check_data(data).map_err(|e| invalid(format!("invalid template: {e}")))
        }
        other => {
            Err(invalid(format!("unknown template driver {other}: expected {}", template::DRIVER)))
        }
    }
}

/// Replaces the labels. All other fields are immutable.
pub async fn update<T: SecretOrConfig>(
    context: &ControlContext,
    id: &str,
    version: Option<Version>,
    desired: Option<T>,
) -> Result<T, ApiError> {
    let missing = || ApiError::Invalid(format!("{} {id}: spec must be provided", T::NOUN));
    let desired = desired.ok_or_else(missing)?;
    context
        .update_object(id, |tx| {
            let stored = tx.view().resolve::<T>(id)?;
            // Comparing the data would let an unauthorized caller guess its content.
            operator::check_readable(context.client.as_ref(), stored)?;
            // Docker's clients compare the whole message.
            let mut new = stored
                .with_labels_from(&desired)
                .map_err(|_| ApiError::Invalid("only updates to Labels are allowed".to_owned()))?;
            context.set_expected_version(tx.view(), &mut new, version);
            let id = new.id().to_owned();
            tx.update(new)?;
            Ok(id)
        })
        .await
}

/// Returns `stored` with the labels of `desired`. Fails if any other field differs.
pub fn relabel<T: SecretOrConfig>(stored: &T, desired: &T) -> Result<T, ApiError> {
    stored.with_labels_from(desired).map_err(|differences| {
        ApiError::Invalid(format!(
            "{} {}: only updates to Labels are allowed; cannot change {}",
            T::NOUN,
            stored.name(),
            differences.join(" and ")
        ))
    })
}

/// Removes the object unless a service uses it.
pub fn remove_one<T: SecretOrConfig>(
    tx: &mut Transaction,
    reference: &str,
) -> Result<(), ApiError> {
    let stored = tx.view().resolve::<T>(reference)?;
    let (id, name) = (stored.id().to_owned(), stored.name().to_owned());
    let service_names = T::services_using(tx.view(), &id);
    if !service_names.is_empty() {
        return Err(ApiError::Conflict(format!(
            "{} '{name}' is in use by the following service(s): {}",
            T::NOUN,
            service_names.join(", ")
        )));
    }
    let follower = in_use::follow_secrets(tx.view()).find(|(secret, _)| *secret == name);
    if let Some((_, stack)) = follower.filter(|_| T::KIND == swarm_api::Kind::Secret) {
        return Err(ApiError::Conflict(format!(
            "secret '{name}' is in use by stack {stack} to follow its repository"
        )));
    }
    Ok(tx.remove::<T>(&id)?)
}
