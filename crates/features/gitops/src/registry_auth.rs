//! The registry credentials of a followed stack. They serve the same purposes as those of a user
//! who runs `stack deploy --with-registry-auth`: pinning, pulls of base images, and pulls by nodes.

use futures::future::BoxFuture;
use serde_json::{Map, Value};
use swarm_api::object::Stored;
use swarm_api::{RegistryAuth, Secret, StackSpec};
use swarm_client::frontend::Frontend;
use swarm_client::image::docker_config::{find_auth, registry_host};
use swarm_reference::ImageRef;

/// Error for a secret that has no usable credentials. It never quotes the secret.
#[derive(Debug, thiserror::Error)]
#[error(
    "secret {0} has no valid registry credentials: expected Docker's config.json, such as \
     {{\"auths\": {{\"HOST\": {{\"username\": \"USER\", \"password\": \"TOKEN\"}}}}}}"
)]
pub struct InvalidRegistryAuth(String);

/// The credentials of each registry in a secret.
#[derive(Default)]
pub struct RegistryLogins(Vec<RegistryAuth>);

impl RegistryLogins {
    /// Parses a secret. Fails unless it has credentials, which a `config.json` lacks if a credential
    /// helper stores them.
    pub fn from_secret(secret: &Secret) -> Result<Self, InvalidRegistryAuth> {
        let invalid = || InvalidRegistryAuth(secret.name().to_owned());
        let data = secret.spec.as_ref().map_or(&[][..], |spec| &spec.data);
        let text = swarm_text::decode(data).map_err(|_| invalid())?;
        let config: Map<String, Value> = serde_json::from_str(&text).map_err(|_| invalid())?;
        let auths = config.get("auths").and_then(Value::as_object).ok_or_else(invalid)?;

        let mut logins = Vec::new();
        for host in auths.keys().filter_map(|key| registry_host(key)) {
            logins.extend(find_auth(&config, &host).map_err(|_| invalid())?);
        }
        if logins.is_empty() { Err(invalid()) } else { Ok(Self(logins)) }
    }

    /// Gives each service the credentials for the first of its images that has any.
    pub fn add_to(&self, stack: &mut StackSpec) {
        for service in &mut stack.services {
            let Some(container) = service.spec.as_ref().and_then(|spec| spec.container()) else {
                continue;
            };
            let auth = container.images().find_map(|image| self.for_image(image));
            if auth.is_some() {
                service.registry_auth = auth;
            }
        }
    }

    fn for_image(&self, image: &str) -> Option<RegistryAuth> {
        let registry = ImageRef::parse(image).ok()?.registry;
        self.0.iter().find(|auth| auth.registry == registry).cloned()
    }
}

impl Frontend for RegistryLogins {
    fn registry_auth<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        Box::pin(async move { self.for_image(image) })
    }

    fn build_auths(&self) -> Vec<RegistryAuth> {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::SecretSpec;

    use super::*;

    fn parse(data: &str) -> Result<RegistryLogins, InvalidRegistryAuth> {
        let spec = Some(SecretSpec { data: data.into(), ..SecretSpec::default() });
        RegistryLogins::from_secret(&Secret { spec, ..Secret::default() })
    }

    #[test]
    fn credentials_apply_only_to_their_registry() {
        let logins = parse(r#"{"auths": {"https://r.example": {"auth": "YTpi"}}}"#).unwrap();
        assert_eq!(logins.for_image("r.example/web:1").unwrap().password, "b");
        assert!(logins.for_image("r.example.net/web").is_none());
        assert!(logins.for_image("web").is_none());
        assert_eq!(logins.build_auths()[0].registry, "r.example");
    }

    #[test]
    fn rejects_a_secret_without_credentials_and_does_not_quote_it() {
        for data in ["user:hunter2", r#"{"auths": {"r.example": {}}, "credsStore": "hunter2"}"#] {
            assert!(!parse(data).err().unwrap().to_string().contains("hunter2"));
        }
    }
}
