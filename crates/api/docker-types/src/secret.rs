//! Secret JSON. Responses never include the secret data.

use swarm_api as api;

use crate::config::Templating;
use crate::header::Header;
use crate::wire::decode::Result;
use crate::wire::value::{Base64, Unsupported};
use crate::wire::{Mirror, StringMap, objects};

objects! {
    /// A secret, as returned by `secret inspect` and the secret list.
    pub struct Secret {
        #[serde(flatten)]
        header: Header,
        spec: SecretSpec,
    }

    /// The name and content of a secret.
    pub struct SecretSpec {
        name: String,
        labels: StringMap,
        data: Base64 [omitempty],
        driver: Unsupported [omitempty],
        templating: Templating [omitempty],
    }
}

impl Mirror for SecretSpec {
    type Api = api::SecretSpec;

    fn from_api(spec: &api::SecretSpec) -> Self {
        let api::Annotations { name, labels } = spec.annotations.clone().unwrap_or_default();
        let templating = Templating { name: spec.template_driver.clone(), options: Unsupported };
        Self { name, labels, templating, ..Self::default() }
    }

    fn into_api(self) -> Result<api::SecretSpec> {
        Ok(api::SecretSpec {
            annotations: Some(api::Annotations { name: self.name, labels: self.labels }),
            data: self.data.0,
            template_driver: self.templating.name,
            sops: None,
        })
    }
}

/// Converts a secret.
pub fn secret(secret: &api::Secret) -> Secret {
    let spec = secret.spec.as_ref().map(SecretSpec::from_api).unwrap_or_default();
    Secret { header: Header::new(&secret.id, secret.meta.as_ref()), spec }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::ConfigSpec;
    use crate::wire::decode::decode;

    fn parse(json: serde_json::Value) -> Result<api::SecretSpec> {
        decode::<SecretSpec>(json)?.into_api()
    }

    #[test]
    fn data_is_decoded_but_never_returned() {
        let spec = parse(json!({"name": "key", "data": "aGk="})).unwrap();
        assert_eq!(spec.data, b"hi");
        assert_eq!(json!(SecretSpec::from_api(&spec)), json!({"Name": "key", "Labels": {}}));
    }

    fn read_back<T>(request: &serde_json::Value) -> serde_json::Value
    where
        T: Mirror + serde::Serialize + serde::de::DeserializeOwned,
    {
        json!(T::from_api(&decode::<T>(request.clone()).unwrap().into_api().unwrap()))
    }

    #[test]
    fn secrets_and_configs_read_back_as_absent_zero_and_another_value() {
        // Each field with its zero value, the response to absence or zero, and another value.
        for (key, zero, unset, other) in [
            ("Name", json!(""), json!(""), json!("key")),
            ("Labels", json!({}), json!({}), json!({"a": ""})),
            ("Templating", json!({}), json!(null), json!({"Name": "golang"})),
        ] {
            for (request, expected) in
                [(json!({}), &unset), (json!({key: zero}), &unset), (json!({key: other}), &other)]
            {
                assert_eq!(read_back::<SecretSpec>(&request)[key], *expected, "{request}");
                assert_eq!(read_back::<ConfigSpec>(&request)[key], *expected, "{request}");
            }
        }
        assert_eq!(read_back::<ConfigSpec>(&json!({"Data": "aGk="}))["Data"], "aGk=");
    }

    #[test]
    fn errors_name_the_field_without_its_data() {
        let error = |json| parse(json).unwrap_err().to_string();
        let expected =
            "invalid JSON: Data must be valid base64, not illegal base64 data at input byte 2";
        assert_eq!(error(json!({"Data": "hi!"})), expected);
        let templating = json!({"Templating": {"Name": "golang", "Options": {"a": "b"}}});
        assert_eq!(error(templating), "Templating.Options is not supported");
        assert_eq!(error(json!({"Driver": {"Name": "vault"}})), "Driver is not supported");
    }
}
