//! The route table. Matching and precedence follow Gateway API's HTTPRoute.
//!
//! The most specific host with a matching route wins. Among its routes, the order is: higher
//! priority, exact path, longer path, more headers. The cost of a lookup depends on the number of
//! different path lengths, not on the number of routes.

use std::cmp::Reverse;

use fnv::FnvHashMap;
use http::{HeaderMap, HeaderName, HeaderValue};
use swarm_api::{BackendProtocol, HttpRoute, PathMatch, RouteScheme};

use crate::client::Scheme;
use crate::host_map::HostMap;
use crate::request::path;

/// The attributes of a normalized request that select a route.
#[derive(Clone, Copy, Debug)]
pub struct Query<'a> {
    pub host: &'a str,
    pub path: &'a str,
    pub headers: &'a HeaderMap,
    /// Schemes of the listener and of the client. They differ if a trusted proxy terminates TLS.
    pub schemes: [Scheme; 2],
}

/// Reason why a request has no route.
#[derive(Debug, PartialEq, Eq)]
pub enum NoRoute {
    /// No route matches.
    NotFound,
    /// A server could interpret the path as one that belongs to another route.
    AmbiguousPath,
}

/// Reason why a route cannot be added.
#[derive(Debug, thiserror::Error)]
pub enum InvalidRoute {
    #[error("the path must start with a slash and contain only valid escapes")]
    Path,
    #[error("{0:?} is not a valid header name, or its value contains a control character")]
    Header(String),
}

/// Maps requests and TLS server names to targets.
#[derive(Debug)]
pub struct RouteTable<T> {
    hosts: HostMap<HostRoutes<T>>,
    next_index: usize,
}

#[derive(Debug)]
struct HostRoutes<T> {
    /// Rules by comparable path. Each list is ordered by rank.
    by_path: FnvHashMap<Box<[u8]>, Vec<Rule<T>>>,
    /// The lengths of the keys of `by_path`, in ascending order.
    path_lengths: Vec<usize>,
    passthrough: Option<T>,
    terminates_tls: bool,
}

#[derive(Debug)]
struct Rule<T> {
    rank: Rank,
    path_match: PathMatch,
    headers: Box<[(HeaderName, HeaderValue)]>,
    scheme: RouteScheme,
    target: T,
}

/// Precedence among the routes of a host. The lowest rank wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The rule of a passthrough route only redirects HTTP requests that have no other route.
    is_passthrough: bool,
    priority: Reverse<i32>,
    is_prefix: bool,
    path_length: Reverse<usize>,
    header_count: Reverse<usize>,
    is_http_only: bool,
    index: usize,
}

impl<T> Default for RouteTable<T> {
    fn default() -> Self {
        Self { hosts: HostMap::default(), next_index: 0 }
    }
}

impl<T: Clone> RouteTable<T> {
    /// Adds a route. If two routes have the same precedence, the one that was added first wins.
    pub fn insert(&mut self, route: &HttpRoute, target: T) -> Result<(), InvalidRoute> {
        let path = comparable_path(route)?;
        let headers = header_conditions(route)?;
        let is_passthrough = route.protocol() == BackendProtocol::TlsPassthrough;

        let host = self.hosts.get_or_insert_with(&route.host, || HostRoutes {
            by_path: FnvHashMap::default(),
            path_lengths: Vec::new(),
            passthrough: None,
            terminates_tls: false,
        });

        let scheme = if is_passthrough { RouteScheme::Http } else { route.scheme() };
        host.terminates_tls |= scheme != RouteScheme::Http;

        if is_passthrough {
            host.passthrough.get_or_insert_with(|| target.clone());
            if route.scheme() != RouteScheme::Redirect {
                return Ok(());
            }
        }

        let rank = Rank {
            is_passthrough,
            priority: Reverse(route.priority),
            is_prefix: route.path_match() != PathMatch::Exact,
            path_length: Reverse(path.len()),
            header_count: Reverse(headers.len()),
            is_http_only: scheme == RouteScheme::Http,
            index: self.next_index,
        };
        self.next_index += 1;
        host.insert(path, Rule { rank, path_match: route.path_match(), headers, scheme, target });
        Ok(())
    }

    /// Returns the target for a request.
    pub fn find(&self, query: Query<'_>) -> Result<&T, NoRoute> {
        let (precedence, target) = self.best_match(query).ok_or(NoRoute::NotFound)?;

        // If `/admin` has a route with authentication, `/admin%2Fusers` would otherwise bypass it
        // through the route for `/`, and a task that decodes the slash would serve it.
        for path in path::interpretations(query.path) {
            let other = self.best_match(Query { path: &path, ..query });
            if other.is_some_and(|(other, _)| other < precedence) {
                return Err(NoRoute::AmbiguousPath);
            }
        }
        Ok(target)
    }

    /// Like [`Self::find`], but without the other interpretations of the path.
    pub fn find_literal(&self, query: Query<'_>) -> Option<&T> {
        self.best_match(query).map(|(_, target)| target)
    }

    /// Returns the target for TLS connections to `server_name` if they must not be terminated.
    pub fn find_passthrough(&self, server_name: &str) -> Option<&T> {
        // The most specific host that handles TLS decides.
        let mut hosts = self.hosts.matches(server_name);
        let host = hosts.find(|host| host.passthrough.is_some() || host.terminates_tls)?;
        host.passthrough.as_ref()
    }

    /// Returns the best target and its precedence: the position of its host, then its rank.
    fn best_match(&self, query: Query<'_>) -> Option<((usize, Rank), &T)> {
        let path = path::comparable(query.path);
        self.hosts.matches(query.host).enumerate().find_map(|(position, host)| {
            let rule = host.find(&path, query)?;
            Some(((position, rule.rank), &rule.target))
        })
    }
}

impl<T> HostRoutes<T> {
    fn insert(&mut self, path: Box<[u8]>, rule: Rule<T>) {
        if let Err(position) = self.path_lengths.binary_search(&path.len()) {
            self.path_lengths.insert(position, path.len());
        }
        let rules = self.by_path.entry(path).or_insert_with(|| Vec::with_capacity(1));
        rules.insert(rules.partition_point(|other| other.rank < rule.rank), rule);
    }

    /// Looks up each prefix of `path` that has the length of some rule's path.
    fn find(&self, path: &[u8], query: Query<'_>) -> Option<&Rule<T>> {
        let splits = self.path_lengths.iter().map_while(|length| path.split_at_checked(*length));
        let matches = splits.filter_map(|(prefix, rest)| {
            self.by_path.get(prefix)?.iter().find(|rule| rule.matches(rest, query))
        });
        matches.min_by_key(|rule| rule.rank)
    }
}

impl<T> Rule<T> {
    /// Returns whether the rule matches a request whose path continues with `rest` after the rule's
    /// path.
    fn matches(&self, rest: &[u8], query: Query<'_>) -> bool {
        let path_matches = match self.path_match {
            PathMatch::Exact => rest.is_empty(),
            PathMatch::Prefix => matches!(rest, [] | [b'/', ..]),
            PathMatch::StringPrefix => true,
        };
        let scheme_matches = match self.scheme {
            RouteScheme::Redirect | RouteScheme::Both => true,
            RouteScheme::Http => query.schemes.contains(&Scheme::Http),
            RouteScheme::Https => query.schemes.contains(&Scheme::Https),
        };

        path_matches
            && scheme_matches
            && self.headers.iter().all(|(name, expected)| {
                query.headers.get_all(name).iter().any(|value| value == expected)
            })
    }
}

fn comparable_path(route: &HttpRoute) -> Result<Box<[u8]>, InvalidRoute> {
    let path = if route.path.is_empty() { "/" } else { route.path.as_str() };
    let path = path::normalize(path).map_err(|_| InvalidRoute::Path)?;
    let path: &str = match route.path_match() {
        PathMatch::Prefix => path.trim_end_matches('/'),
        PathMatch::Exact | PathMatch::StringPrefix => &path,
    };
    Ok(path::comparable(path).into_owned().into_boxed_slice())
}

fn header_conditions(route: &HttpRoute) -> Result<Box<[(HeaderName, HeaderValue)]>, InvalidRoute> {
    let mut conditions = Vec::new();
    for (name, value) in &route.headers {
        match (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            (Ok(name), Ok(value)) => conditions.push((name, value)),
            _ => return Err(InvalidRoute::Header(name.clone())),
        }
    }
    Ok(conditions.into())
}

#[cfg(test)]
mod tests;
