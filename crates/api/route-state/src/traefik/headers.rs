//! The response headers that the security options of Traefik's Headers middleware stand for.

use std::collections::BTreeMap;

use super::labels::{LabelError, Options};

/// Boolean options, with their header and its value.
const FLAGS: [(&str, &str, &str); 3] = [
    ("browserxssfilter", "x-xss-protection", "1; mode=block"),
    ("contenttypenosniff", "x-content-type-options", "nosniff"),
    ("framedeny", "x-frame-options", "DENY"),
];
/// Options that contain the value of a header. They override [`FLAGS`].
const VALUES: [(&str, &str); 8] = [
    ("contentsecuritypolicy", "content-security-policy"),
    ("contentsecuritypolicyreportonly", "content-security-policy-report-only"),
    ("custombrowserxssvalue", "x-xss-protection"),
    ("customframeoptionsvalue", "x-frame-options"),
    ("featurepolicy", "feature-policy"),
    ("permissionspolicy", "permissions-policy"),
    ("publickey", "public-key-pins"),
    ("referrerpolicy", "referrer-policy"),
];

/// Reads the security options and returns their headers.
pub fn security_headers(options: &mut Options<'_>) -> Result<BTreeMap<String, String>, LabelError> {
    let mut headers = BTreeMap::new();
    for (option, name, value) in FLAGS {
        if options.flag(option)? {
            headers.insert(name.to_owned(), value.to_owned());
        }
    }
    for (option, name) in VALUES {
        if let Some(value) = options.text(option).filter(|value| !value.is_empty()) {
            headers.insert(name.to_owned(), single_line(value));
        }
    }

    let subdomains = if options.flag("stsincludesubdomains")? { "; includeSubDomains" } else { "" };
    let preload = if options.flag("stspreload")? { "; preload" } else { "" };
    // The header is always sent. Browsers ignore it without TLS.
    options.flag("forcestsheader")?;

    if let Some(seconds) = options.number::<u64>("stsseconds")?.filter(|seconds| *seconds > 0) {
        let value = format!("max-age={seconds}{subdomains}{preload}");
        headers.insert("strict-transport-security".to_owned(), value);
    }
    Ok(headers)
}

/// Replaces line breaks in a header value with spaces, as Go does.
pub fn single_line(value: &str) -> String {
    value.replace(['\r', '\n'], " ")
}
