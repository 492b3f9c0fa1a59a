//! Repository URLs and refs. Only forms that cannot select another transport or pass an option to
//! `git` or `ssh` are accepted.

use std::net::Ipv6Addr;

/// Maximum length of a URL, in bytes.
const MAX_URL_LEN: usize = 2048;
/// Maximum length of a ref, in bytes.
const MAX_REF_LEN: usize = 255;

/// Error for an invalid URL. It does not repeat the URL, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid repository URL: {0}; expected https://HOST/PATH, http://HOST/PATH, \
     ssh://USER@HOST/PATH or USER@HOST:PATH"
)]
pub struct InvalidUrl(Defect);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Defect {
    #[error("it is too long")]
    TooLong,
    #[error("it contains a space, a quote, a query, a fragment or a non-ASCII character")]
    Character,
    #[error("its protocol is not supported")]
    Scheme,
    #[error("it has no host")]
    NoHost,
    #[error("it contains a password, which belongs in the secret of --credentials")]
    Password,
    #[error("its user, host or port is invalid")]
    Authority,
    #[error("its path is invalid")]
    Path,
}

/// An allowed transport.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    Https,
    Http,
    Ssh,
}

/// A validated URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitUrl {
    pub scheme: Scheme,
    pub user: Option<String>,
    /// The argument for `git`. For HTTP, it omits the user.
    pub address: String,
}

impl GitUrl {
    /// Parses a URL.
    pub fn parse(text: &str) -> Result<Self, InvalidUrl> {
        parse(text).map_err(InvalidUrl)
    }

    /// Returns whether the transport is SSH.
    pub fn is_ssh(&self) -> bool {
        self.scheme == Scheme::Ssh
    }
}

/// Applies the rules of `git check-ref-format`, and rejects the prefixes of options and forced
/// refspecs.
pub fn is_valid_ref(name: &str) -> bool {
    if name.is_empty() {
        return true;
    }

    name.len() <= MAX_REF_LEN
        && !name.starts_with(['-', '+'])
        && !name.ends_with('.')
        && !name.contains(|c: char| c.is_control() || " ~^:?*[\\".contains(c))
        && !name.contains("..")
        && !name.contains("@{")
        && name.split('/').all(is_ref_component)
}

fn is_ref_component(part: &str) -> bool {
    !part.is_empty() && !part.starts_with('.') && !part.ends_with(".lock")
}

fn parse(text: &str) -> Result<GitUrl, Defect> {
    if text.len() > MAX_URL_LEN {
        return Err(Defect::TooLong);
    }
    if !text.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#\\'\"".contains(&byte)) {
        return Err(Defect::Character);
    }

    let (scheme, authority, path) = split(text)?;
    let (user, host) = match authority.rsplit_once('@') {
        Some((user, host)) => (Some(user), host),
        None => (None, authority),
    };
    if user.is_some_and(|user| user.contains(':')) {
        return Err(Defect::Password);
    }
    if user.is_some_and(|user| !is_name(user)) || !is_host_and_port(host) {
        return Err(Defect::Authority);
    }
    if path.starts_with(['-', ':']) || (path.is_empty() && scheme == Scheme::Ssh) {
        return Err(Defect::Path);
    }

    let address = match scheme {
        Scheme::Https => format!("https://{host}/{path}"),
        Scheme::Http => format!("http://{host}/{path}"),
        Scheme::Ssh => text.to_owned(),
    };
    Ok(GitUrl { scheme, user: user.map(str::to_owned), address })
}

/// Returns the scheme, the authority and the path.
fn split(text: &str) -> Result<(Scheme, &str, &str), Defect> {
    let Some((scheme, rest)) = text.split_once("://") else {
        // In `USER@HOST:PATH`, the colons of a bracketed IPv6 address do not start the path.
        let after_host = text.find(']').unwrap_or(0);
        let colon = after_host + text[after_host..].find(':').ok_or(Defect::NoHost)?;
        return Ok((Scheme::Ssh, &text[..colon], &text[colon + 1..]));
    };

    let scheme = match scheme {
        "https" => Scheme::Https,
        "http" => Scheme::Http,
        "ssh" => Scheme::Ssh,
        _ => return Err(Defect::Scheme),
    };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    Ok((scheme, authority, path))
}

fn is_host_and_port(text: &str) -> bool {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };

    let is_valid_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => is_name(host),
    };
    is_valid_host && port.is_none_or(|port| !port.starts_with('+') && port.parse::<u16>().is_ok())
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    !text.is_empty() && !text.starts_with('-') && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refs_cannot_be_options_patterns_or_refspecs() {
        for name in ["", "main", "release/1.2", "v1.0+build", "refs/pull/7/head", "größe"] {
            assert!(is_valid_ref(name), "{name}");
        }
        for name in ["--upload-pack=x", "+main", "a:b", "v*", "a..b", "a\nb", "a/", "x@{1}", "a^{}"]
        {
            assert!(!is_valid_ref(name), "{name}");
        }
    }

    #[test]
    fn accepts_http_ssh_and_scp_syntax() {
        for (text, scheme, address) in [
            ("https://me@example.com/a/b.git", Scheme::Https, "https://example.com/a/b.git"),
            ("http://[::1]:8080/a", Scheme::Http, "http://[::1]:8080/a"),
            ("ssh://git@example.com:22/~me/a", Scheme::Ssh, "ssh://git@example.com:22/~me/a"),
            ("git@example.com:team/a.git", Scheme::Ssh, "git@example.com:team/a.git"),
            ("git@[::1]:/srv/a", Scheme::Ssh, "git@[::1]:/srv/a"),
        ] {
            let url = GitUrl::parse(text).unwrap();
            assert_eq!((url.scheme, url.address.as_str()), (scheme, address));
        }
    }

    #[test]
    fn rejects_other_transports_options_and_passwords() {
        let urls = "/srv/a ./a:b file:///srv/a git://h/a ext::sh ext::ssh://h/a fd::3 \
                    -oProxyCommand=x:a \
                    ssh://-oProxyCommand=x/a ssh://-u@h/a h:-a ssh://%2dx/a https://u:hunter2@h/a \
                    https://h:x/a https://h/a?token=hunter2 https:///a ssh://h `x`@h:a";
        for text in urls.split(' ').chain(["", "https://h/a\nb", "https://h/a b"]) {
            let error = GitUrl::parse(text).expect_err(text);
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }
}
