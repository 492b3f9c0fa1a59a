//! Formats the middleware of a route with the option names of `--route`.

use swarm_api::text::{duration, size};
use swarm_api::{HttpBasicAuth, HttpMiddleware, time};

/// Options as `KEY=VALUE`. An option with an empty value is omitted.
#[derive(Default)]
struct Options(Vec<String>);

impl Options {
    fn add(&mut self, key: &str, value: &str) {
        if !value.is_empty() {
            self.0.push(format!("{key}={}", value.replace(char::is_control, " ")));
        }
    }

    fn add_all(&mut self, key: &str, values: &[String]) {
        for value in values {
            self.add(key, value);
        }
    }

    fn add_flag(&mut self, key: &str, is_set: bool) {
        self.add(key, if is_set { "true" } else { "" });
    }

    fn add_header(&mut self, key: &str, name: &str, value: &str, is_sensitive: bool) {
        let value = match value {
            "" => " (removed)".to_owned(),
            _ if is_sensitive => " (value hidden)".to_owned(),
            _ => format!(":{value}"),
        };
        self.add(key, &format!("{name}{value}"));
    }

    fn add_basic_auth(&mut self, auth: &HttpBasicAuth) {
        self.add("basic-auth-secret", &auth.secret);
        for (name, _) in auth.users.iter().filter_map(|line| line.split_once(':')) {
            self.add("basic-auth-user", name);
        }
        self.add("basic-auth-realm", &auth.realm);
        self.add_flag("basic-auth-remove-header", auth.remove_header);
        self.add("basic-auth-user-header", &auth.user_header);
    }

    /// Adds the steps that can respond to a request instead of a task.
    fn add_access(&mut self, middleware: &HttpMiddleware) {
        self.add_all("allow", &middleware.allow);
        if let Some(limit) = &middleware.rate_limit {
            let period = limit.period.as_ref().map(time::to_std).unwrap_or_default();
            self.add("rate-limit", &format!("{}/{}", limit.requests, duration::format(period)));
            if limit.burst > 0 {
                self.add("rate-limit-burst", &limit.burst.to_string());
            }
        }

        self.add_flag("maintenance", middleware.maintenance.is_some());
        for redirect in &middleware.redirects {
            self.add("redirect", &redirect.location);
            self.add("redirect-pattern", &redirect.pattern);
            self.add_flag("redirect-permanent", redirect.permanent);
        }

        if let Some(rule) = &middleware.sign_in {
            self.add_flag("sign-in", true);
            self.add_all("sign-in-group", &rule.groups);
            self.add_all("sign-in-user", &rule.users);
        }
        if let Some(auth) = &middleware.basic_auth {
            self.add_basic_auth(auth);
        }
        if let Some(auth) = &middleware.forward_auth {
            self.add("forward-auth", auth.address.split('?').next().unwrap_or_default());
            self.add_all("forward-auth-header", &auth.response_headers);
        }
    }

    /// Adds the steps that apply to a forwarded request.
    fn add_forwarding(&mut self, middleware: &HttpMiddleware) {
        self.add_all("strip-prefix", &middleware.strip_prefixes);
        self.add("add-prefix", &middleware.add_prefix);
        for (name, value) in &middleware.request_headers {
            self.add_header("request-header", name, value, true);
        }
        for (name, value) in &middleware.response_headers {
            let is_cookie = name.eq_ignore_ascii_case("set-cookie");
            self.add_header("response-header", name, value, is_cookie);
        }

        self.add_flag("keep-slashes", middleware.keep_slashes);
        self.add_flag("compress", middleware.compress);
        if middleware.max_body_bytes > 0 {
            self.add("max-body", &size::format_binary(middleware.max_body_bytes));
        }
        if let Some(timeout) = &middleware.response_timeout {
            self.add("response-timeout", &duration::format(time::to_std(timeout)));
        }
        if let Some(timeout) = &middleware.idle_timeout {
            self.add("idle-timeout", &duration::format(time::to_std(timeout)));
        }
        self.add("sticky-cookie", &middleware.sticky_cookie);
    }
}

/// Returns one `KEY=VALUE` per option. Omits what may be a credential: password hashes, the values
/// of request headers and cookies, and the query of the forward authentication address.
pub fn describe(middleware: &HttpMiddleware) -> Vec<String> {
    let mut options = Options::default();
    options.add_access(middleware);
    options.add_forwarding(middleware);
    options.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_values_without_credentials() {
        let text = "a.test,allow=10.0.0.0/8,rate-limit=5/s,strip-prefix=/v2,\
            basic-auth-user=ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=,\
            forward-auth=http://auth/verify?key=hunter2,request-header=x-key:hunter2,\
            response-header=set-cookie:hunter2,response-header=x-frame-options:DENY";
        let middleware = swarm_spec::route::parse(text).unwrap().middleware.unwrap();
        let expected = [
            "allow=10.0.0.0/8",
            "rate-limit=5/1s",
            "basic-auth-user=ann",
            "forward-auth=http://auth/verify",
            "strip-prefix=/v2",
            "request-header=x-key (value hidden)",
            "response-header=set-cookie (value hidden)",
            "response-header=x-frame-options:DENY",
        ];
        assert_eq!(describe(&middleware), expected);
    }
}
