//! What secrets and configs have in common: a name that becomes a file name, limited data that never changes, and services
//! that keep them from being removed.

use swarm_api::level::TEMPLATE_DRIVER;
use swarm_api::{Annotations, Config, Secret, ServiceSpec, Version, limits, name, template};
use swarm_raft_store::View;

use super::context::{ControlContext, Wanted};
use super::{operator, users};
use crate::error::ApiError;
use crate::level::refuse_lost;

/// A secret or a config.
pub trait SecretOrConfig: Wanted {
    /// Limit for the data in bytes.
    const LIMIT: usize;

    /// Annotations and data of its spec.
    fn parts(&self) -> Option<(&Annotations, &[u8])>;
    /// Template driver that fills in the data for each task; empty if it is no template.
    fn template_driver(&self) -> &str;
    /// This one with the labels of `wanted`. The error names what else is to change: nothing else may.
    fn relabelled(&self, wanted: &Self) -> Result<Self, Vec<&'static str>>;
    /// Names of the services that use it.
    fn users(view: &View, id: &str) -> Vec<String>;
}

macro_rules! secret_or_config {
    ($type:ident, $limit:expr, $users:ident, $refs:ident, $id:ident) => {
        impl SecretOrConfig for $type {
            const LIMIT: usize = $limit;

            fn parts(&self) -> Option<(&Annotations, &[u8])> {
                let spec = self.spec.as_ref()?;
                Some((spec.annotations.as_ref()?, &spec.data))
            }
            fn template_driver(&self) -> &str {
                self.spec.as_ref().map_or("", |spec| &spec.template_driver)
            }
            fn relabelled(&self, wanted: &Self) -> Result<Self, Vec<&'static str>> {
                let (mut new, mut wanted) = (self.clone(), wanted.spec.clone().unwrap_or_default());
                let spec = new.spec.get_or_insert_default();
                // Clients that only label it send no data, because answers to them may have none.
                if wanted.data.is_empty() {
                    wanted.data.clone_from(&spec.data);
                    if wanted.template_driver.is_empty() {
                        wanted.template_driver.clone_from(&spec.template_driver);
                    }
                }
                let (own, given) = (
                    spec.annotations.get_or_insert_default(),
                    wanted.annotations.get_or_insert_default(),
                );
                own.labels.clone_from(&given.labels);
                let differences = [
                    ("name", own.name != given.name),
                    ("data", spec.data != wanted.data),
                    ("template driver", spec.template_driver != wanted.template_driver),
                ];
                if *spec == wanted {
                    return Ok(new);
                }
                Err(differences.into_iter().filter_map(|(what, is)| is.then_some(what)).collect())
            }
            fn users(view: &View, id: &str) -> Vec<String> {
                let held = |spec: &ServiceSpec| {
                    spec.container().is_some_and(|c| c.$refs.iter().any(|r| r.$id == id))
                };
                users::services(view.$users(id), view, held)
            }
        }
    };
}

secret_or_config!(Secret, limits::SECRET_BYTES, services_using_secret, secrets, secret_id);
secret_or_config!(Config, limits::CONFIG_BYTES, services_using_config, configs, config_id);

/// Stores a new one, which `make` builds for its id.
pub async fn create<T: SecretOrConfig>(
    context: &ControlContext,
    make: impl FnOnce(String) -> T,
) -> Result<T, ApiError> {
    let id = context.new_id(0);
    let new = make(id.clone());
    validate(&new)?;
    context
        .write_once(|tx| {
            if !new.template_driver().is_empty() {
                refuse_lost(tx.view(), std::iter::once(&TEMPLATE_DRIVER))?;
            }
            Ok(tx.create(new.clone())?)
        })
        .await?;
    context.written(&id)
}

fn validate<T: SecretOrConfig>(new: &T) -> Result<(), ApiError> {
    let missing = || ApiError::Invalid(format!("a {} needs a name", T::NOUN));
    let (annotations, data) = new.parts().ok_or_else(missing)?;
    name::file(&annotations.name).map_err(|e| ApiError::Invalid(e.to_string()))?;
    if data.is_empty() || data.len() >= T::LIMIT {
        return Err(ApiError::Invalid(format!(
            "{noun} data must be larger than 0 and less than {limit} bytes: {noun} {name} has \
             {have}",
            noun = T::NOUN,
            limit = T::LIMIT,
            name = annotations.name,
            have = data.len()
        )));
    }
    let about = |text| ApiError::Invalid(format!("{} {}: {text}", T::NOUN, annotations.name));
    match new.template_driver() {
        "" => Ok(()),
        template::DRIVER => {
            template::check_data(data).map_err(|e| about(format!("the data is no template: {e}")))
        }
        other => Err(about(format!("unknown template driver {other}: want {}", template::DRIVER))),
    }
}

/// Replaces the labels; nothing else may change.
pub async fn update<T: SecretOrConfig>(
    context: &ControlContext,
    id: &str,
    version: Option<Version>,
    wanted: Option<T>,
) -> Result<T, ApiError> {
    let missing = || ApiError::Invalid(format!("the update of {} {id} carries no spec", T::NOUN));
    let wanted = wanted.ok_or_else(missing)?;
    context
        .change(id, |tx| {
            let stored = tx.view().resolve::<T>(id)?;
            // Whether the data is another one tells what it is.
            operator::check_known(context.client.as_ref(), stored)?;
            let mut new = stored.relabelled(&wanted).map_err(|differences| {
                ApiError::Invalid(format!(
                    "{} {}: only updates to labels are allowed, not to its {}",
                    T::NOUN,
                    stored.name(),
                    differences.join(" and ")
                ))
            })?;
            context.expect_version(tx.view(), &mut new, version);
            let id = new.id().to_owned();
            tx.update(new)?;
            Ok(id)
        })
        .await
}

/// Removes it unless a service uses it.
pub async fn remove<T: SecretOrConfig>(
    context: &ControlContext,
    reference: &str,
) -> Result<(), ApiError> {
    let removed = context.write_once(|tx| {
        let stored = tx.view().resolve::<T>(reference)?;
        let (id, name) = (stored.id().to_owned(), stored.name().to_owned());
        let users = T::users(tx.view(), &id);
        if !users.is_empty() {
            return Err(ApiError::Conflict(format!(
                "{} '{name}' is in use by the following service(s): {}",
                T::NOUN,
                users.join(", ")
            )));
        }
        Ok(tx.remove::<T>(&id)?)
    });
    removed.await.map(|_| ())
}
