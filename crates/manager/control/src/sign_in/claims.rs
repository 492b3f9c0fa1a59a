//! The claims about a person or a job, and the rules that turn them into a role.

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::{Map, Value};
use swarm_api::text::sanitize::escape_single_line;
use swarm_api::{ClientRole, SignInRule};

const EMAIL: &str = "email";
const EMAIL_VERIFIED: &str = "email_verified";
/// Claims by which people recognize a person, best first. The person can often choose them freely.
const NAME_CLAIMS: [&str; 4] = ["preferred_username", EMAIL, "nickname", "name"];
/// Claims that describe the token, and only distract from those about the person.
const PROTOCOL_CLAIMS: [&str; 7] = ["at_hash", "aud", "c_hash", "iat", "jti", "nbf", "nonce"];

/// The claims of a verified ID token, and possibly those of the UserInfo endpoint.
#[derive(Deserialize)]
pub(super) struct Claims {
    pub sub: String,
    /// Expiry of the token in seconds since the Unix epoch.
    pub exp: u64,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// UserInfo describes another subject than the ID token.
#[derive(Debug, thiserror::Error)]
#[error("its sub differs from that of the ID token")]
pub(super) struct OtherSubject;

impl Claims {
    /// Adds the claims that the ID token lacks (OpenID Connect Core 1.0, section 5.3.2).
    pub fn merge(&mut self, mut user_info: Map<String, Value>) -> Result<(), OtherSubject> {
        if user_info.remove("sub").is_none_or(|sub| sub.as_str() != Some(self.sub.as_str())) {
            return Err(OtherSubject);
        }

        // The verification of one address must not vouch for another.
        let is_verified = user_info.remove(EMAIL_VERIFIED).unwrap_or_default();
        if let Some(email) = user_info.remove(EMAIL)
            && self.verified_email().is_none()
        {
            self.others.insert(EMAIL.to_owned(), email);
            self.others.insert(EMAIL_VERIFIED.to_owned(), is_verified);
        }

        for (name, value) in user_info {
            self.others.entry(name).or_insert(value);
        }
        Ok(())
    }

    /// Returns a name that nobody else at the provider can get. Only a verified address is unique, so
    /// any other name ends with a digest of the subject.
    pub fn name(&self) -> String {
        if let Some(email) = self.verified_email() {
            return format!("{:.200}", escape_single_line(email));
        }

        let mut names = NAME_CLAIMS.into_iter().filter_map(|claim| self.text(claim));
        let Some(name) = names.find(|name| !name.is_empty()) else {
            return format!("{:.200}", escape_single_line(&self.sub));
        };
        let digest = digest(&SHA256, self.sub.as_bytes());
        let start = digest.as_ref().first_chunk().copied().unwrap_or_default();
        format!("{:.100}+{:08x}", escape_single_line(name), u32::from_be_bytes(start))
    }

    /// Returns whether the claims satisfy all conditions of `rule`.
    pub fn matches(&self, rule: &SignInRule) -> bool {
        rule.claims.iter().all(|(name, expected)| self.values(name).contains(expected))
    }

    /// Returns the highest role of the matching rules. An operator gets the stacks of all of them.
    pub fn access(&self, rules: &[SignInRule]) -> Option<(ClientRole, Vec<String>)> {
        let mut roles = Vec::new();
        let mut stacks = BTreeSet::new();
        for rule in rules.iter().filter(|rule| self.matches(rule)) {
            roles.extend(ClientRole::from_name(&rule.role));
            stacks.extend(rule.stacks.iter().cloned());
        }

        let by_rank = [ClientRole::Admin, ClientRole::Operator, ClientRole::Viewer];
        let role = by_rank.into_iter().find(|role| roles.contains(role))?;
        if role != ClientRole::Operator {
            stacks.clear();
        }
        Some((role, stacks.into_iter().collect()))
    }

    /// Returns the values of a claim: itself, the items of a list, or the keys of an object. Dots in
    /// `path` lead into objects, as in `realm_access.roles`.
    pub fn values(&self, path: &str) -> BTreeSet<String> {
        let mut values = BTreeSet::new();
        match path {
            "sub" => values.extend([self.sub.clone()]),
            EMAIL => values.extend(self.verified_email().map(str::to_owned)),
            _ => add_field(&self.others, path, &mut values),
        }
        values
    }

    /// Returns the address if the provider has verified it. At many providers, people can enter any
    /// address in their profile. Amazon Cognito sends the flag as a string.
    pub fn verified_email(&self) -> Option<&str> {
        self.text(EMAIL).filter(|_| self.values(EMAIL_VERIFIED).contains("true"))
    }

    /// Returns why claims that seem to satisfy one of `rules` do not.
    pub fn pitfalls(&self, rules: &[SignInRule]) -> Vec<String> {
        let mut pitfalls = Vec::new();
        let is_expected = |email: &str| {
            rules.iter().any(|rule| rule.claims.get(EMAIL).is_some_and(|value| value == email))
        };
        if self.text(EMAIL).is_some_and(is_expected) && self.verified_email().is_none() {
            pitfalls.push("the provider has not verified the email address".to_owned());
        }

        // https://learn.microsoft.com/entra/identity-platform/id-token-claims-reference#groups-overage-claim
        if self.values("_claim_names").contains("groups") {
            pitfalls
                .push("the provider has left out the groups, because there are too many".into());
        }
        pitfalls
    }

    /// Returns the claims about the person as JSON, each shortened to 2000 characters.
    pub fn describe(&self) -> BTreeMap<String, String> {
        let mut claims = BTreeMap::from([("sub".to_owned(), Value::from(&*self.sub).to_string())]);
        for (name, value) in self.others.iter().take(100) {
            if !PROTOCOL_CLAIMS.contains(&name.as_str()) {
                let json = value.to_string();
                claims.insert(format!("{name:.200}"), format!("{json:.2000}"));
            }
        }
        claims
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.others.get(name)?.as_str()
    }
}

/// Adds the values at `path`. A key can contain dots too, as in `https://example.com/roles`.
fn add_field(object: &Map<String, Value>, path: &str, values: &mut BTreeSet<String>) {
    for (key, value) in object {
        if key == path {
            add_values(value, None, values);
        } else if let Some(rest) = path.strip_prefix(key.as_str()).and_then(|r| r.strip_prefix('.'))
        {
            add_values(value, Some(rest), values);
        }
    }
}

fn add_values(value: &Value, rest: Option<&str>, values: &mut BTreeSet<String>) {
    match (value, rest) {
        (Value::Array(items), _) => items.iter().for_each(|item| add_values(item, rest, values)),
        (Value::Object(object), Some(path)) => add_field(object, path, values),
        // Zitadel's roles are keys. A key with the value false denies what it names.
        (Value::Object(object), None) => {
            let granted =
                object.iter().filter(|(_, v)| !matches!(v, Value::Null | Value::Bool(false)));
            values.extend(granted.map(|(key, _)| key.clone()));
        }
        (Value::String(text), None) => values.extend([text.clone()]),
        (Value::Number(_) | Value::Bool(_), None) => values.extend([value.to_string()]),
        (Value::Null, _) | (_, Some(_)) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(value: &Value) -> Map<String, Value> {
        value.as_object().unwrap().clone()
    }

    fn claims(value: &Value) -> Claims {
        let mut all = object(&json!({"sub": "42", "exp": 1}));
        all.extend(object(value));
        serde_json::from_value(all.into()).unwrap()
    }

    #[test]
    fn finds_values_in_the_shapes_of_common_providers() {
        let claims = claims(&json!({
            "realm_access": {"roles": ["ops", "dev"]},
            "urn:zitadel:iam:org:project:roles": {"ops": {"1": "example.com"}, "admin": false},
            "https://example.com/teams": [{"name": "a"}, {"name": "b"}],
            "repository_id": 7,
        }));
        for (path, expected) in [
            ("realm_access.roles", "dev ops"),
            ("urn:zitadel:iam:org:project:roles", "ops"),
            ("https://example.com/teams.name", "a b"),
            ("repository_id", "7"),
            ("repository_id.x", ""),
            ("roles", ""),
        ] {
            assert_eq!(Vec::from_iter(claims.values(path)).join(" "), expected, "{path}");
        }
    }

    #[test]
    fn chosen_name_never_equals_that_of_another_person() {
        let name = |value: Value| claims(&value).name();
        assert_eq!(name(json!({"email": "a@b.test", "email_verified": true})), "a@b.test");
        assert_eq!(name(json!({"preferred_username": "a@b.test"})), "a@b.test+73475cb4");
        assert_ne!(
            name(json!({"preferred_username": "a@b.test", "sub": "43"})),
            "a@b.test+73475cb4"
        );
        assert_eq!(name(json!({})), "42");
    }

    #[test]
    fn user_info_adds_claims_but_verifies_only_its_own_address() {
        let merged = |token: Value, user_info: Value| {
            let mut claims = claims(&token);
            claims.merge(object(&user_info)).map(|()| claims).ok()
        };

        assert!(merged(json!({}), json!({"sub": "43", "groups": ["ops"]})).is_none());
        assert!(merged(json!({}), json!({"groups": ["ops"]})).is_none());
        let both = merged(json!({"hd": "a"}), json!({"sub": "42", "hd": "b", "groups": "ops"}));
        let both = both.unwrap();
        assert_eq!((both.text("hd"), both.text("groups")), (Some("a"), Some("ops")));

        let flag = json!({"sub": "42", "email_verified": true});
        assert_eq!(merged(json!({"email": "a"}), flag).unwrap().verified_email(), None);
        let address = json!({"sub": "42", "email": "a"});
        assert_eq!(
            merged(json!({"email_verified": true}), address).unwrap().verified_email(),
            None
        );
        let pair = json!({"sub": "42", "email": "b", "email_verified": "true"});
        assert_eq!(merged(json!({"email": "a"}), pair).unwrap().verified_email(), Some("b"));
    }
}
