//! Selects the daemon's environment variables that `git` needs. Others may contain credentials.

/// Hosts that never use a proxy. curl supports networks only since version 7.86.
const LOOPBACK: &str = "localhost,127.0.0.1,127.0.0.0/8,::1";

/// Returns the proxy and certificate variables. `lookup` reads a variable of the daemon.
pub fn network_variables(lookup: &dyn Fn(&str) -> Option<String>) -> Vec<(&'static str, String)> {
    let mut variables = Vec::new();
    if let Some(path) = lookup("SSL_CERT_FILE") {
        variables.push(("SSL_CERT_FILE", path));
    }

    // The daemon accepts either case, but curl ignores `HTTP_PROXY`.
    for name in ["all_proxy", "http_proxy", "https_proxy"] {
        if let Some(url) = lookup_either_case(lookup, name) {
            variables.push((name, url));
        }
    }

    let no_proxy = match lookup_either_case(lookup, "no_proxy") {
        // curl does not recognize the wildcard in a list.
        Some(hosts) if hosts.split(',').any(|host| host.trim() == "*") => "*".to_owned(),
        Some(hosts) => format!("{hosts},{LOOPBACK}"),
        None => LOOPBACK.to_owned(),
    };
    variables.push(("no_proxy", no_proxy));
    variables
}

/// Returns the first value that is not empty, preferring the name in upper case.
fn lookup_either_case(lookup: &dyn Fn(&str) -> Option<String>, name: &str) -> Option<String> {
    [lookup(&name.to_uppercase()), lookup(name)]
        .into_iter()
        .flatten()
        .find(|value| !value.is_empty())
}
