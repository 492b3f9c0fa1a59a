//! Parses registry credentials from request headers.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::{Value, json};
use swarm_api::RegistryAuth;
use swarm_reference::ImageRef;

use crate::error::{Error, Result};
use crate::fields::Fields;

const AUTH_HEADER: &str = "x-registry-auth";
const CONFIG_HEADER: &str = "x-registry-config";

/// URL-safe base64 with optional padding, because clients send both forms.
const BASE64: GeneralPurpose = {
    let config = GeneralPurposeConfig::new();
    GeneralPurpose::new(&URL_SAFE, config.with_decode_padding_mode(DecodePaddingMode::Indifferent))
};

/// Returns the credentials in the `X-Registry-Auth` header, if any, scoped to the registry of `image`.
pub fn for_image(headers: &HeaderMap, image: &str) -> Result<Option<RegistryAuth>> {
    let Some(header) = headers.get(AUTH_HEADER) else { return Ok(None) };
    let json = BASE64.decode(header).map_err(|_| invalid_header("expected URL-safe base64"))?;
    if json.is_empty() {
        return Ok(None);
    }
    let fields = Fields::parse(&json).map_err(|error| invalid_header(&error.message))?;
    let Some([username, password, identity_token]) = parse_credentials(fields)? else {
        return Ok(None);
    };
    // Ignore the client's server address: credentials are sent only to the image's registry.
    let registry =
        ImageRef::parse(image).map_err(|error| Error::invalid(error.to_string()))?.registry;
    Ok(Some(RegistryAuth { registry, username, password, identity_token }))
}

/// Returns the credentials in the `X-Registry-Config` header, keyed by registry. Used for builds.
pub fn for_all_registries(
    headers: &HeaderMap,
) -> Result<BTreeMap<String, swarm_image::RegistryAuth>> {
    let Some(header) = headers.get(CONFIG_HEADER) else { return Ok(BTreeMap::new()) };
    let json = BASE64.decode(header).map_err(|_| invalid_header("expected URL-safe base64"))?;
    if json.is_empty() {
        return Ok(BTreeMap::new());
    }
    let body = json!({ "all": serde_json::from_slice::<Value>(&json).unwrap_or_default() });
    let mut auths = BTreeMap::new();
    for (address, fields) in Fields::parse(body.to_string().as_bytes())?.named_objects("all")? {
        let Some(fields) = fields.into_iter().next() else { continue };
        let Some([user, password, token]) = parse_credentials(fields)? else { continue };
        if let Some(auth) = swarm_image::RegistryAuth::new(&user, &password, &token) {
            auths.insert(registry_name(&address).to_owned(), auth);
        }
    }
    Ok(auths)
}

/// Normalizes a server address to a registry name. An empty address means Docker Hub.
pub fn registry_name(address: &str) -> &str {
    let name = address.split_once("://").map_or(address, |(_, rest)| rest);
    match name.split('/').next().unwrap_or_default() {
        "" | "index.docker.io" | "registry-1.docker.io" => "docker.io",
        name => name,
    }
}

fn invalid_header(reason: &str) -> Error {
    Error::invalid(format!("invalid X-Registry-Auth header: {reason}"))
}

/// Parses the username, password and identity token. Returns `None` if all are empty.
fn parse_credentials(mut fields: Fields) -> Result<Option<[String; 3]>> {
    fields.reject_if_set("registrytoken")?;
    let (mut username, mut password) = (fields.string("username")?, fields.string("password")?);
    let encoded = fields.string("auth")?;
    if username.is_empty() && !encoded.is_empty() {
        let pair = base64::engine::general_purpose::STANDARD.decode(encoded).ok();
        let pair = pair.and_then(|pair| String::from_utf8(pair).ok());
        let pair = pair.as_deref().and_then(|pair| pair.split_once(':'));
        let (user, secret) =
            pair.ok_or_else(|| invalid_header("auth must be base64-encoded USER:PASSWORD"))?;
        (username, password) = (user.to_owned(), secret.to_owned());
    }
    let identity_token = fields.string("identitytoken")?;
    if username.is_empty() && password.is_empty() && identity_token.is_empty() {
        return Ok(None);
    }
    Ok(Some([username, password, identity_token]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_json(json: &str) -> Result<Option<RegistryAuth>> {
        let header = base64::engine::general_purpose::URL_SAFE.encode(json).parse().unwrap();
        for_image(
            &HeaderMap::from_iter([(AUTH_HEADER.parse().unwrap(), header)]),
            "r.example:5000/web:1",
        )
    }

    #[test]
    fn credentials_are_scoped_to_image_registry() {
        let auth =
            parse_json(r#"{"username":"u","password":"p","serveraddress":"x"}"#).unwrap().unwrap();
        assert_eq!((auth.registry.as_str(), auth.username.as_str()), ("r.example:5000", "u"));
        // The `auth` value is the base64 encoding of `u:p?`.
        let auth = parse_json(r#"{"auth":"dTpwPw=="}"#).unwrap().unwrap();
        assert_eq!((auth.username.as_str(), auth.password.as_str()), ("u", "p?"));
    }

    #[test]
    fn build_receives_credentials_for_all_registries() {
        let json = r#"{"https://index.docker.io/v1/":{"username":"u","password":"p"},"r:5000":{}}"#;
        let header = base64::engine::general_purpose::URL_SAFE.encode(json).parse().unwrap();
        let headers = HeaderMap::from_iter([(CONFIG_HEADER.parse().unwrap(), header)]);
        let auths = for_all_registries(&headers).unwrap();
        assert_eq!(auths.into_keys().collect::<Vec<_>>(), ["docker.io"]);
    }

    #[test]
    fn ignores_empty_and_rejects_malformed_credentials() {
        assert_eq!(for_image(&HeaderMap::new(), "web").unwrap(), None);
        for empty in ["{}", "null", "", r#"{"username":""}"#] {
            assert_eq!(parse_json(empty).unwrap(), None, "{empty}");
        }
        assert!(parse_json("{").unwrap_err().message.contains("X-Registry-Auth"));
        assert!(parse_json(r#"{"registrytoken":"t"}"#).is_err());
    }
}
