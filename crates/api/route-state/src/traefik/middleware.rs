//! Translation of a list of Traefik middleware to the fixed sequence of steps of a route.

use std::time::Duration;

use swarm_api::text::duration;
use swarm_api::{
    HttpBasicAuth, HttpForwardAuth, HttpMiddleware, HttpRateLimit, HttpRedirect, Service, time,
};
use swarm_spec::route::middleware::{InvalidValue, check_header_name, parse_network};

use super::definitions::{Definitions, LookupError};
use super::headers::{security_headers, single_line};
use super::labels::{LabelError, Name, Options, Protocol, unsupported};

/// Maximum number of middleware of a router, including the members of chains. It also ends cycles.
const MAX_STEPS: usize = 32;
/// Maximum number of labels of these middleware. With the limit for routers, it bounds the time of
/// a translation.
const MAX_LABELS: usize = 256;
/// Unsupported kinds without which a route exposes nothing more. Every other unsupported kind
/// disables the route.
const OPTIONAL_KINDS: [&str; 7] =
    ["circuitbreaker", "contenttype", "errors", "grpcweb", "inflightconn", "inflightreq", "retry"];
/// Unsupported options of ForwardAuth that do not affect its decision.
const OPTIONAL_AUTH_OPTIONS: [&str; 5] = [
    "addauthcookiestoresponse",
    "authsigninurl",
    "maxresponsebodysize",
    "preservelocationheader",
    "tls.insecureskipverify",
];

/// The reason that the proxy cannot reproduce a list of middleware.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MiddlewareError {
    #[error(transparent)]
    Label(#[from] LabelError),
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error(transparent)]
    Value(#[from] InvalidValue),
    #[error("a chain is cyclic or has more than {MAX_STEPS} middleware")]
    TooManySteps,
    #[error("its middleware has more than {MAX_LABELS} labels")]
    TooManyLabels,
    #[error("middleware {reference} has more than one type")]
    SeveralTypes { reference: String },
    #[error("a router can have only one {kind} middleware")]
    Repeated { kind: &'static str },
    #[error("{kind} cannot follow a middleware that changes the path")]
    FollowsPathChange { kind: &'static str },
    #[error("ForwardAuth cannot follow a middleware that changes {header}")]
    AuthFollowsHeaderChange { header: String },
    #[error("the IP allow lists allow no address")]
    NoAllowedAddress,
    #[error("RedirectScheme requires a scheme")]
    MissingScheme,
}

type Result<T> = std::result::Result<T, MiddlewareError>;

/// The middleware of one router.
pub struct Steps<'d, 'a> {
    definitions: &'d Definitions<'a>,
    protocol: Protocol,
    count: usize,
    label_count: usize,
    pub spec: HttpMiddleware,
    pub warnings: Vec<String>,
    /// Whether every HTTP request is redirected to HTTPS.
    pub redirects_to_https: bool,
    /// Why the router must be disabled.
    pub failure: Option<MiddlewareError>,
}

impl<'d, 'a> Steps<'d, 'a> {
    pub fn new(definitions: &'d Definitions<'a>, protocol: Protocol) -> Self {
        Self {
            definitions,
            protocol,
            count: 0,
            label_count: 0,
            spec: HttpMiddleware::default(),
            warnings: Vec::new(),
            redirects_to_https: false,
            failure: None,
        }
    }

    /// Appends the middleware to which a label of `user` refers.
    pub fn add(&mut self, user: &Service, reference: &str) {
        if self.failure.is_none() {
            self.failure = self.try_add(user, reference).err();
        }
    }

    fn try_add(&mut self, user: &Service, reference: &str) -> Result<()> {
        self.count += 1;
        if self.count > MAX_STEPS {
            return Err(MiddlewareError::TooManySteps);
        }

        let name = Name::from_reference(self.protocol, reference);
        let definitions = self.definitions;
        let definition = definitions.find(user, &name)?;
        self.label_count += definition.options.len();
        if self.label_count > MAX_LABELS {
            return Err(MiddlewareError::TooManyLabels);
        }

        let mut rest = definition.options.clone();
        let (kind, key) = rest.kind().unwrap_or_default();
        let mut options = rest.take_group(&kind);
        if rest.kind().is_some() {
            return Err(MiddlewareError::SeveralTypes { reference: reference.to_owned() });
        }

        match (self.protocol, kind.as_str()) {
            (_, "ipallowlist" | "ipwhitelist") => self.allow_list(&mut options)?,
            (_, kind) if OPTIONAL_KINDS.contains(&kind) => {}
            (Protocol::Tcp, _) => return Err(unsupported(key).into()),
            (_, "chain") => {
                let members = options.list("middlewares");
                options.expect_empty()?;
                for member in &members {
                    self.try_add(definition.service, member)?;
                }
            }
            (_, "addprefix") => self.add_prefix(&mut options)?,
            (_, "basicauth") => self.basic_auth(&mut options)?,
            (_, "buffering") => self.body_limit(&mut options)?,
            (_, "compress") => self.spec.compress |= options.is_enabled()?,
            (_, "forwardauth") => self.forward_auth(&mut options)?,
            (_, "headers") => self.headers(&mut options)?,
            (_, "ratelimit") => self.rate_limit(&mut options)?,
            (_, "redirectregex") => self.redirect_regex(&mut options)?,
            (_, "redirectscheme") => self.redirect_scheme(&mut options)?,
            (_, "stripprefix") => self.strip_prefix(&mut options)?,
            _ => return Err(unsupported(key).into()),
        }

        self.warnings.extend(options.warnings());
        Ok(())
    }

    /// Fails if the path has been changed, because the proxy runs `kind` on the original path.
    fn expect_original_path(&self, kind: &'static str) -> Result<()> {
        if self.spec.strip_prefixes.is_empty() && self.spec.add_prefix.is_empty() {
            return Ok(());
        }
        Err(MiddlewareError::FollowsPathChange { kind })
    }

    fn allow_list(&mut self, options: &mut Options<'_>) -> Result<()> {
        let ranges = options.list("sourcerange");
        let mut networks: Vec<_> =
            ranges.iter().map(|text| Ok(parse_network(text)?)).collect::<Result<_>>()?;
        self.warnings.extend(options.take_group("rejectstatuscode").warnings());
        options.expect_empty()?;

        // A request must pass every list. Two networks are either disjoint or nested, so the
        // intersection consists of the networks that lie within one of the other list.
        if !self.spec.allow.is_empty() {
            let earlier: Vec<_> = self
                .spec
                .allow
                .iter()
                .map(|text| Ok(parse_network(text)?))
                .collect::<Result<_>>()?;
            let mut both = Vec::new();
            for new in &networks {
                for old in &earlier {
                    if old.contains(new) {
                        both.push(*new);
                    } else if new.contains(old) {
                        both.push(*old);
                    }
                }
            }
            both.sort();
            both.dedup();
            networks = both;
        }

        if networks.is_empty() {
            return Err(MiddlewareError::NoAllowedAddress);
        }
        self.spec.allow = networks.iter().map(ToString::to_string).collect();
        Ok(())
    }

    fn basic_auth(&mut self, options: &mut Options<'_>) -> Result<()> {
        let auth = HttpBasicAuth {
            secret: String::new(),
            users: options.list("users"),
            realm: options.text("realm").unwrap_or("traefik").to_owned(),
            remove_header: options.flag("removeheader")?,
            user_header: options.text("headerfield").unwrap_or_default().to_owned(),
        };
        options.expect_empty()?;

        // In Traefik, this header overwrites the value from an earlier Headers middleware. The
        // proxy changes request headers after authentication, so that value would win if it were
        // kept.
        self.spec.request_headers.remove(&auth.user_header.to_ascii_lowercase());
        set_once(&mut self.spec.basic_auth, auth, "BasicAuth")
    }

    fn forward_auth(&mut self, options: &mut Options<'_>) -> Result<()> {
        self.expect_original_path("ForwardAuth")?;
        let auth = HttpForwardAuth {
            address: options.text("address").unwrap_or_default().to_owned(),
            response_headers: options.list("authresponseheaders"),
            ..Default::default()
        };

        // The cluster's trusted proxies decide which forwarding headers are kept.
        options.flag("trustforwardheader")?;
        for option in OPTIONAL_AUTH_OPTIONS {
            self.warnings.extend(options.take_group(option).warnings());
        }
        options.expect_empty()?;

        // The proxy changes request headers after authentication. So a value from an earlier
        // Headers middleware would overwrite the response of the authentication service, which also
        // would not see the other changed headers.
        let headers = &mut self.spec.request_headers;
        headers.retain(|name, _| {
            !auth.response_headers.iter().any(|copied| copied.eq_ignore_ascii_case(name))
        });
        if let Some(name) = headers.keys().find(|name| !name.starts_with("x-forwarded-")) {
            return Err(MiddlewareError::AuthFollowsHeaderChange { header: name.clone() });
        }
        set_once(&mut self.spec.forward_auth, auth, "ForwardAuth")
    }

    fn rate_limit(&mut self, options: &mut Options<'_>) -> Result<()> {
        let period =
            options.parse("period", "a duration such as 1m", |text| match text.parse() {
                Ok(seconds) => Some(Duration::from_secs(seconds)),
                Err(_) => duration::parse(text).ok(),
            })?;
        let limit = HttpRateLimit {
            requests: options.number("average")?.unwrap_or(0),
            period: period.filter(|period| !period.is_zero()).map(time::to_proto),
            burst: options.number::<u32>("burst")?.unwrap_or(1).max(1),
        };

        if limit.requests > 0
            && let Err(error) = set_once(&mut self.spec.rate_limit, limit, "RateLimit")
        {
            self.warnings.push(format!("{error}: the first applies"));
        }
        Ok(())
    }

    fn body_limit(&mut self, options: &mut Options<'_>) -> Result<()> {
        // The lowest limit applies, and zero means unlimited.
        let limits =
            [self.spec.max_body_bytes, options.number("maxrequestbodybytes")?.unwrap_or(0)];
        self.spec.max_body_bytes = limits.into_iter().filter(|limit| *limit > 0).min().unwrap_or(0);
        Ok(())
    }

    fn strip_prefix(&mut self, options: &mut Options<'_>) -> Result<()> {
        self.expect_original_path("StripPrefix")?;
        self.spec.strip_prefixes = options.list("prefixes");
        // An empty path is sent as a slash in either case.
        options.flag("forceslash")?;
        Ok(())
    }

    fn add_prefix(&mut self, options: &mut Options<'_>) -> Result<()> {
        let prefix = options.text("prefix").unwrap_or_default().trim_end_matches('/');
        self.spec.add_prefix.insert_str(0, prefix);
        Ok(options.expect_empty()?)
    }

    fn headers(&mut self, options: &mut Options<'_>) -> Result<()> {
        options.take_group("allowedhosts").expect_empty()?;
        let request = self.custom_headers(&options.take_group("customrequestheaders"));
        self.spec.request_headers.extend(request);

        let mut response = security_headers(options)?;
        response.extend(self.custom_headers(&options.take_group("customresponseheaders")));
        // A response passes through the middleware in reverse order.
        response.append(&mut self.spec.response_headers);
        self.spec.response_headers = response;

        let is_temporary = options.flag("ssltemporaryredirect")?;
        if options.flag("sslredirect")? || is_temporary {
            self.spec.redirects.push(scheme_redirect("http", "https", None, !is_temporary));
        }
        Ok(())
    }

    fn custom_headers(&mut self, options: &Options<'_>) -> Vec<(String, String)> {
        let mut headers = Vec::new();
        for (name, label) in options.iter() {
            match check_header_name(name) {
                Ok(()) => headers.push((name.to_owned(), single_line(label.value))),
                Err(reason) => self.warnings.push(format!("{}: {reason}", unsupported(label.key))),
            }
        }
        headers
    }

    fn redirect_scheme(&mut self, options: &mut Options<'_>) -> Result<()> {
        let schemes = options.parse("scheme", "http or https", |scheme| match scheme {
            "https" => Some(("http", "https", 443)),
            "http" => Some(("https", "http", 80)),
            _ => None,
        })?;
        let (from, to, default_port) = schemes.ok_or(MiddlewareError::MissingScheme)?;
        let port = options.number::<u16>("port")?.filter(|port| *port != default_port);

        self.redirects_to_https |= to == "https";
        self.spec.redirects.push(scheme_redirect(from, to, port, options.flag("permanent")?));
        Ok(())
    }

    fn redirect_regex(&mut self, options: &mut Options<'_>) -> Result<()> {
        self.expect_original_path("RedirectRegex")?;
        let pattern = options.text("regex").unwrap_or_default();
        let replacement = options.text("replacement").unwrap_or_default();

        // Traefik replaces only the match and keeps the rest of the URL, whereas the proxy replaces
        // the whole URL. A partial pattern is therefore extended to capture both ends.
        let is_whole = pattern.starts_with('^')
            && ["$", ".*", "(.*)", "(.+)"].iter().any(|end| pattern.ends_with(end));
        let (pattern, location) = if is_whole {
            (pattern.to_owned(), replacement.to_owned())
        } else {
            (
                format!("^(.*?)(?:{pattern})(?P<url_rest>.*)$"),
                format!("${{1}}{}${{url_rest}}", shift_groups(replacement)),
            )
        };

        let permanent = options.flag("permanent")?;
        self.spec.redirects.push(HttpRedirect { pattern, location, permanent });
        Ok(())
    }
}

/// Sets a step that a route has at most once.
fn set_once<T: PartialEq>(step: &mut Option<T>, value: T, kind: &'static str) -> Result<()> {
    if step.as_ref().is_some_and(|earlier| *earlier != value) {
        return Err(MiddlewareError::Repeated { kind });
    }
    *step = Some(value);
    Ok(())
}

fn scheme_redirect(from: &str, to: &str, port: Option<u16>, permanent: bool) -> HttpRedirect {
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    HttpRedirect {
        pattern: format!(r"^{from}://([^/]+?)(?::\d+)?(/.*)$"),
        location: format!("{to}://${{1}}{port}${{2}}"),
        permanent,
    }
}

/// Increments the numbers in the references `$1` and `${1}`, for a pattern that has gained a first
/// group.
fn shift_groups(replacement: &str) -> String {
    // `$$` is a literal dollar sign.
    let mut segments = Vec::new();
    for segment in replacement.split("$$") {
        let mut parts = segment.split('$');
        let mut shifted = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            match split_group_number(part) {
                Some((number, rest)) => {
                    shifted.push_str(&format!("${{{}}}{rest}", u32::from(number) + 1))
                }
                None => shifted.push_str(&format!("${part}")),
            }
        }
        segments.push(shifted);
    }
    segments.join("$$")
}

/// Splits the text after a `$` into a group number and the rest. Returns `None` for a named group.
fn split_group_number(text: &str) -> Option<(u16, &str)> {
    let (name, rest) = match text.strip_prefix('{') {
        Some(braced) => braced.split_once('}')?,
        None => {
            let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            text.split_at(end.unwrap_or(text.len()))
        }
    };
    Some((name.parse().ok()?, rest))
}
