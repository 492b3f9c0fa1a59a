//! Hosts of routes: DNS names, wildcards and IP addresses.

use std::net::IpAddr;

use super::RouteError;

const MAX_HOST_LEN: usize = 253;
const MAX_LABEL_LEN: usize = 63;

/// The reason that a host is invalid.
#[derive(Debug, thiserror::Error)]
enum HostError {
    #[error("a host has at most {MAX_HOST_LEN} characters")]
    TooLong,
    #[error("not a valid internationalized domain name")]
    Idna,
    #[error("a wildcard must be the whole first label, as in *.example.com")]
    Wildcard,
    #[error("expected a DNS name such as shop.example.com, or an IP address")]
    Character,
    #[error("each label must have 1 to 63 characters, and cannot start or end with '-'")]
    Label,
    #[error("not an IP address, and the last label of a DNS name cannot be a number")]
    NumericLastLabel,
}

/// Returns the form in which a host is stored and matched: lowercase, in Punycode, and without a
/// trailing dot or brackets. The result is empty for `*`, which matches every host.
pub fn canonical_host(text: &str) -> Result<String, RouteError> {
    let invalid = |reason: HostError| RouteError::invalid("host", text, reason);
    if matches!(text, "" | "*") {
        return Ok(String::new());
    }
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if let Ok(address) = bare.parse::<IpAddr>() {
        return Ok(address.to_string());
    }

    let (wildcard, name) = text.strip_prefix("*.").map_or(("", text), |name| ("*.", name));
    // The conversion takes quadratic time. A character has at most four bytes.
    if name.len() > 4 * MAX_HOST_LEN {
        return Err(invalid(HostError::TooLong));
    }
    let name = if name.is_ascii() {
        name.to_ascii_lowercase()
    } else {
        idna::domain_to_ascii(name).map_err(|_| invalid(HostError::Idna))?
    };

    let name = name.strip_suffix('.').unwrap_or(&name);
    check_name(name).map_err(invalid)?;
    let host = format!("{wildcard}{name}");
    if host.len() > MAX_HOST_LEN {
        return Err(invalid(HostError::TooLong));
    }
    Ok(host)
}

fn check_name(name: &str) -> Result<(), HostError> {
    if name.contains('*') {
        return Err(HostError::Wildcard);
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        return Err(HostError::Character);
    }
    if !name.split('.').all(is_label) {
        return Err(HostError::Label);
    }

    let last_label = name.rsplit('.').next().unwrap_or_default();
    if last_label.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(HostError::NumericLastLabel);
    }
    Ok(())
}

fn is_label(label: &str) -> bool {
    (1..=MAX_LABEL_LEN).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
}

/// Returns whether the canonical `pattern` matches `host`, or all of its names if `host` is a
/// wildcard itself.
pub fn host_matches(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(suffix) => host.len() > suffix.len() && host.ends_with(suffix),
        None => pattern.is_empty() || pattern == host,
    }
}

/// Returns the domains above `host`, longest first. A wildcard for any of them matches `host`.
pub(super) fn parent_domains(host: &str) -> impl Iterator<Item = &str> {
    host.match_indices('.').map(move |(index, _)| &host[index + 1..])
}
