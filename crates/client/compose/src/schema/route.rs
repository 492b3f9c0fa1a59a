//! The keys of `x-http`.

use super::{Key, supported_with_note};

/// The keys of HTTP routes.
pub(super) const KEYS: &[Key] = &[
    supported_with_note(
        "services.*.x-http",
        "[HTTP routes](how-to/http-routes.md): a string, a map, or a list",
    ),
    supported_with_note("services.*.deploy.x-http", "same as x-http of the service"),
    supported_with_note(
        "services.*.x-http.[].host",
        "DNS name, a wildcard such as `*.example.com`, or `*` for every host",
    ),
    supported_with_note("services.*.x-http.[].path", "`/` by default"),
    supported_with_note(
        "services.*.x-http.[].path_match",
        "prefix (whole segments, the default), exact or string-prefix",
    ),
    supported_with_note(
        "services.*.x-http.[].headers",
        "request headers that must have these values",
    ),
    supported_with_note("services.*.x-http.[].port", "container port; 80 by default"),
    supported_with_note(
        "services.*.x-http.[].protocol",
        "http (the default), https, h2c, grpc or tls-passthrough",
    ),
    supported_with_note(
        "services.*.x-http.[].scheme",
        "redirect (from HTTP to HTTPS, the default), both, http or https",
    ),
    supported_with_note(
        "services.*.x-http.[].priority",
        "a higher value has precedence among the routes of a host",
    ),
    supported_with_note(
        "services.*.x-http.[].certificate",
        "auto (the default), acme, cluster, or a map",
    ),
    supported_with_note(
        "services.*.x-http.[].certificate.secret",
        "secret with the PEM certificate chain",
    ),
    supported_with_note(
        "services.*.x-http.[].certificate.key_secret",
        "secret with the PEM key, unless the chain includes it",
    ),
    supported_with_note(
        "services.*.x-http.[].allow",
        "client addresses or networks that are allowed",
    ),
    supported_with_note(
        "services.*.x-http.[].rate_limit",
        "requests per client and node, such as 100/s, or a map",
    ),
    supported_with_note(
        "services.*.x-http.[].rate_limit.rate",
        "requests per period, such as 100/s or 20/5m",
    ),
    supported_with_note(
        "services.*.x-http.[].rate_limit.burst",
        "number of requests that may arrive at once",
    ),
    supported_with_note(
        "services.*.x-http.[].maintenance",
        "true responds with status 503, or a map",
    ),
    supported_with_note("services.*.x-http.[].maintenance.enabled", "true by default"),
    supported_with_note("services.*.x-http.[].maintenance.page", "HTML document"),
    supported_with_note(
        "services.*.x-http.[].redirects",
        "locations or maps; the first match applies",
    ),
    supported_with_note(
        "services.*.x-http.[].redirects.[].location",
        "URL or path, which may refer to groups of the pattern",
    ),
    supported_with_note(
        "services.*.x-http.[].redirects.[].pattern",
        "regular expression for the request URL",
    ),
    supported_with_note(
        "services.*.x-http.[].redirects.[].permanent",
        "whether the redirect is permanent",
    ),
    supported_with_note(
        "services.*.x-http.[].sign_in",
        "true [admits only the cluster's users](how-to/protect-a-site.md), or a map",
    ),
    supported_with_note(
        "services.*.x-http.[].sign_in.groups",
        "groups of the identity provider to admit",
    ),
    supported_with_note("services.*.x-http.[].sign_in.users", "names of the people to admit"),
    supported_with_note("services.*.x-http.[].basic_auth", "requires a user name and password"),
    supported_with_note("services.*.x-http.[].basic_auth.secret", "secret in htpasswd format"),
    supported_with_note("services.*.x-http.[].basic_auth.users", "lines in htpasswd format"),
    supported_with_note("services.*.x-http.[].basic_auth.realm", "name that browsers display"),
    supported_with_note(
        "services.*.x-http.[].basic_auth.remove_header",
        "removes the Authorization header",
    ),
    supported_with_note(
        "services.*.x-http.[].basic_auth.user_header",
        "request header that receives the user name",
    ),
    supported_with_note(
        "services.*.x-http.[].forward_auth",
        "URL of a service that authorizes each request, or a map",
    ),
    supported_with_note(
        "services.*.x-http.[].forward_auth.address",
        "URL whose host is a service or the host of a route",
    ),
    supported_with_note(
        "services.*.x-http.[].forward_auth.response_headers",
        "headers to copy to the request",
    ),
    supported_with_note("services.*.x-http.[].strip_prefix", "path prefixes to remove"),
    supported_with_note("services.*.x-http.[].add_prefix", "path prefix to add"),
    supported_with_note(
        "services.*.x-http.[].request_headers",
        "headers to set; an empty value removes the header",
    ),
    supported_with_note(
        "services.*.x-http.[].response_headers",
        "headers to set; an empty value removes the header",
    ),
    supported_with_note(
        "services.*.x-http.[].keep_slashes",
        "forwards repeated slashes in a path instead of merging them",
    ),
    supported_with_note("services.*.x-http.[].compress", "compresses responses"),
    supported_with_note(
        "services.*.x-http.[].max_body",
        "maximum size of a request body, such as 10m",
    ),
    supported_with_note(
        "services.*.x-http.[].response_timeout",
        "maximum time to wait for the response headers",
    ),
    supported_with_note(
        "services.*.x-http.[].idle_timeout",
        "maximum time without progress in a body",
    ),
    supported_with_note(
        "services.*.x-http.[].sticky_cookie",
        "name of the cookie that binds a client to a task",
    ),
];
