//! Keeps clients from forging a service's identity headers through its other routes. The application
//! trusts such a header whichever route has delivered the request.

use std::collections::BTreeMap;

use swarm_api::ingress::site::IDENTITY_HEADERS;
use swarm_api::{BackendProtocol, HttpRoute};

/// Credentials that the application verifies itself. An open route for its API must pass them on.
const CREDENTIALS: [&str; 2] = ["authorization", "cookie"];

/// Makes each of a service's routes remove the identity headers that only other routes set.
pub(super) fn remove_forged(routes: &mut [HttpRoute]) {
    let mut trusted = BTreeMap::new();
    for name in routes.iter().flat_map(identity_headers) {
        trusted.insert(folded(name), name.to_owned());
    }
    trusted.retain(|key, _| !CREDENTIALS.contains(&key.as_str()));

    for route in routes.iter_mut() {
        if route.protocol() == BackendProtocol::TlsPassthrough {
            continue;
        }

        let explicit = route.middleware.iter().flat_map(|spec| spec.request_headers.keys());
        let own: Vec<String> =
            identity_headers(route).chain(explicit.map(String::as_str)).map(folded).collect();
        for (_, name) in trusted.iter().filter(|(key, _)| !own.contains(key)) {
            let changes = &mut route.middleware.get_or_insert_default().request_headers;
            changes.insert(name.clone(), String::new());
        }
    }
}

/// Returns the headers that the authentication of `route` sets.
fn identity_headers(route: &HttpRoute) -> impl Iterator<Item = &str> {
    let basic = route.middleware.iter().flat_map(|spec| &spec.basic_auth);
    let forward = route.forward_auth().into_iter().flat_map(|auth| &auth.response_headers);
    let configured = basic.map(|auth| &auth.user_header).chain(forward).map(String::as_str);
    let fixed: &[&str] = if route.sign_in().is_some() { &IDENTITY_HEADERS } else { &[] };
    configured.chain(fixed.iter().copied()).filter(|name| !name.is_empty())
}

/// Returns the form in which the proxy compares names: `Remote_User` is `Remote-User` to CGI.
fn folded(name: &str) -> String {
    name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_route_removes_the_identity_headers_of_the_others() {
        let forward = "a.test,forward-auth=http://auth:9091/verify,\
                       forward-auth-header=Remote-User,forward-auth-header=Authorization";
        let basic = "a.test/old,basic-auth-secret=users,basic-auth-user-header=X-User";
        let texts = [forward, basic, "a.test/api", "a.test/guest,request-header=x_user:guest"];
        let mut routes = texts.map(|text| swarm_spec::route::parse(text).unwrap());
        remove_forged(&mut routes);

        let removed = routes.map(|route| {
            let changes = route.middleware.unwrap().request_headers.into_iter();
            let names =
                changes.filter(|(_, value)| value.is_empty()).map(|(name, _)| folded(&name));
            names.collect::<Vec<_>>().join(" ")
        });
        assert_eq!(removed, ["x-user", "remote-user", "remote-user x-user", "remote-user"]);
    }

    #[test]
    fn open_route_removes_the_headers_of_sign_in() {
        let mut routes = ["a.test,sign-in=true", "a.test/api"]
            .map(|text| swarm_spec::route::parse(text).unwrap());
        remove_forged(&mut routes);

        let removed = routes.map(|route| route.middleware.unwrap().request_headers.len());
        assert_eq!(removed, [0, IDENTITY_HEADERS.len()]);
    }
}
