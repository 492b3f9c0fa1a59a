//! Parses the frontend options of a solve request. Unsupported options that would affect the result
//! are rejected. Unknown options are ignored, as in BuildKit, because each client version adds its
//! own.

use std::collections::{BTreeMap, HashMap};

use swarm_image::Platform;

use crate::{Context, Request};
use serde_json::Value;
use swarm_dockerfile::is_supported_frontend;
use swarm_engine::Ulimit;
use swarm_standalone::host_config::NetworkMode;

use crate::buildkit::error::{BuildkitError, Result};
use crate::git::parse_bool;

/// Placeholder host gateway address reported to clients. It is from a reserved range (RFC 5737).
pub const HOST_GATEWAY_IP: &str = "192.0.2.254";
/// Special `--add-host` value that resolves to the host's address.
const HOST_GATEWAY: &str = "host-gateway";
/// URL prefix of a context that is piped to the client's stdin.
const SESSION_URL_PREFIX: &str = "http://buildkit-session/";
/// Request ID used by `docker build --check`.
const LINT_REQUEST: &str = "frontend.lint";
/// Name of the Dockerfile frontend, and of the frontend that runs the image in the `source` option.
const DOCKERFILE_FRONTEND: &str = "dockerfile.v0";
const GATEWAY_FRONTEND: &str = "gateway.v0";
/// Build argument that overrides the `hostname` option.
const HOSTNAME_ARG: &str = "BUILDKIT_SANDBOX_HOSTNAME";
/// Build argument that forces or forbids a multi-platform result.
const MULTI_PLATFORM_ARG: &str = "BUILDKIT_MULTI_PLATFORM";

/// Parsed frontend options.
#[derive(Default)]
pub struct Options {
    pub request: Request,
    /// Path of the Dockerfile, relative to `dockerfile_dir`.
    pub dockerfile_path: String,
    /// Name of the client directory that contains the Dockerfile, if it is not the default.
    pub dockerfile_dir: Option<String>,
    /// Name of the client directory that contains the context, if it is not the default.
    pub context_dir: Option<String>,
    /// Subdirectory of the context to use instead of its root.
    pub context_subdir: Option<String>,
    /// The build context, or `None` if it is a client directory.
    pub remote_context: Option<RemoteContext>,
    /// Named contexts, which override images or stages.
    pub named_contexts: Vec<(ContextName, ContextSource)>,
    /// Target platforms. If empty, the host platform is used.
    pub platforms: Vec<Platform>,
    /// Session IDs by directory name.
    pub session_ids: HashMap<String, String>,
    /// Keys that identify a directory across builds, by directory name.
    pub shared_keys: HashMap<String, String>,
}

/// A context that is not a client directory.
#[derive(Debug, Clone)]
pub enum RemoteContext {
    /// An archive from the body of an HTTP request.
    Uploaded(Context),
    /// An archive piped to the client's stdin.
    Piped(String),
    /// URL of an archive or Git repository.
    Url(String),
}

/// Name of a named context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContextName {
    pub text: String,
    /// Platform to which the context applies, or `None` for all platforms.
    pub platform: Option<Platform>,
}

/// Source of a named context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContextSource {
    Image(String),
    /// A client directory.
    Dir(String),
    /// URL of an archive or Git repository.
    Url(String),
    /// The result of another build, identified by its input name.
    Input(String),
}

impl Options {
    /// Returns the options for building `request` from the client's default directories.
    pub fn new(mut request: Request) -> Self {
        request.interleave_events = true;
        request.use_local_cache = true;
        let platforms = request.platform.take().into_iter().collect();
        Self { request, platforms, dockerfile_path: "Dockerfile".to_owned(), ..Self::default() }
    }

    /// Parses the options for a frontend. Fails if the frontend or an option is invalid or
    /// unsupported.
    pub fn parse(frontend: &str, attrs: HashMap<String, String>) -> Result<Self> {
        let has_source = frontend == GATEWAY_FRONTEND && attrs.contains_key("source");
        if frontend != DOCKERFILE_FRONTEND && !has_source {
            return unsupported(&format!("frontend {frontend:?}"));
        }

        let mut options = Self::new(Request::default());
        // Sort the options so that errors are deterministic.
        for (name, value) in attrs.into_iter().collect::<BTreeMap<_, _>>() {
            options.set_option(&name, value)?;
        }

        let request = &mut options.request;
        if let Some(value) = request.build_args.get(MULTI_PLATFORM_ARG)
            && !value.is_empty()
            && parse_bool(MULTI_PLATFORM_ARG, value)? != (options.platforms.len() > 1)
        {
            let count = options.platforms.len().max(1);
            return unsupported(&format!("{MULTI_PLATFORM_ARG}={value} with {count} platform(s)"));
        }

        let hostname = request.build_args.get(HOSTNAME_ARG).filter(|name| !name.is_empty());
        request.hostname = hostname.cloned().or(request.hostname.take());
        Ok(options)
    }

    fn set_option(&mut self, name: &str, value: String) -> Result<()> {
        if let Some((kind, name)) = name.split_once(':') {
            return self.set_named_option(kind, name, value);
        }

        let request = &mut self.request;

        match name {
            "filename" => self.dockerfile_path = value,
            "dockerfilekey" => self.dockerfile_dir = Some(value),
            "contextkey" => self.context_dir = Some(value),
            "contextsubdir" => self.context_subdir = Some(value),
            "hostname" if !value.is_empty() => request.hostname = Some(value),
            "cgroup-parent" => request.cgroup_parent = value,
            "context" => {
                self.remote_context = Some(match value.strip_prefix(SESSION_URL_PREFIX) {
                    Some(id) => RemoteContext::Piped(id.to_owned()),
                    None => RemoteContext::Url(value),
                });
            }
            "target" => request.target = Some(value),
            "no-cache" if value.is_empty() => request.no_cache = true,
            "no-cache" => request.no_cache_stages = split_list(&value),
            "platform" => {
                let platforms = split_list(&value).into_iter().map(|text| text.parse());
                self.platforms = platforms.collect::<Result<_, _>>()?;
            }
            "image-resolve-mode" => request.pull = value == "pull",
            "force-network-mode" => request.network_settings.network = parse_network(value)?,
            "add-hosts" => request.network_settings.hosts = parse_hosts(&value)?,
            "shm-size" => request.shm_size = Some(parse_number("shm-size", &value)?),
            "ulimit" => request.ulimits = parse_ulimits(&value)?,
            "cache-from" => request.cache_from.extend(split_list(&value)),
            "cache-imports" => request.cache_from.extend(cache_images(&value)),
            "memory" | "memswap" | "cpushares" | "cpuperiod" | "cpuquota" | "cpusetcpus"
            | "cpusetmems" => {
                return unsupported(&format!("resource limit {name}"));
            }
            "requestid" if value == LINT_REQUEST => return unsupported("--check"),
            "requestid" => return unsupported(&format!("frontend request {value}")),
            "source" if !is_supported_frontend(&value) => {
                return unsupported(&format!("syntax {value}"));
            }
            _ => {}
        }
        Ok(())
    }

    /// Sets an option whose key has the form `KIND:NAME`.
    fn set_named_option(&mut self, kind: &str, name: &str, value: String) -> Result<()> {
        match kind {
            "build-arg" => {
                self.request.build_args.insert(name.to_owned(), value);
            }
            "label" => {
                self.request.labels.insert(name.to_owned(), value);
            }
            "context" => {
                let source = parse_source(name, &value)?;
                self.named_contexts.push((parse_context_name(name)?, source));
            }
            "local-sessionid" => {
                self.session_ids.insert(name.to_owned(), value);
            }
            "sharedkey" => {
                let name = name.trim_start_matches("localdir:").to_owned();
                self.shared_keys.insert(name, value);
            }
            "attest" if !value.split(',').any(|field| field == "disabled=true") => {
                return unsupported(&format!("build option {kind}:{name}"));
            }
            _ => {}
        }
        Ok(())
    }
}

fn unsupported<T>(feature: &str) -> Result<T> {
    Err(BuildkitError::Unsupported(feature.to_owned()))
}

/// Parses a context name with an optional `::platform` suffix.
fn parse_context_name(text: &str) -> Result<ContextName> {
    let (text, platform) = match text.split_once("::") {
        Some((text, platform)) => (text, Some(platform.parse()?)),
        None => (text, None),
    };
    Ok(ContextName { text: text.strip_suffix(":latest").unwrap_or(text).to_owned(), platform })
}

fn parse_source(name: &str, value: &str) -> Result<ContextSource> {
    match value.split_once(':') {
        Some(("docker-image", image)) => {
            Ok(ContextSource::Image(image.trim_start_matches("//").to_owned()))
        }
        Some(("local", dir)) => Ok(ContextSource::Dir(dir.to_owned())),
        Some(("http" | "https" | "git", _)) => Ok(ContextSource::Url(value.to_owned())),
        Some(("input", input)) => Ok(ContextSource::Input(input.to_owned())),
        _ => unsupported(&format!("context {name}={value}")),
    }
}

fn split_list(text: &str) -> Vec<String> {
    text.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

fn parse_number(name: &'static str, value: &str) -> Result<u64> {
    let expected = "an integer";
    value.parse().map_err(|_| BuildkitError::Invalid { name, value: value.to_owned(), expected })
}

fn parse_network(value: String) -> Result<NetworkMode> {
    match value.as_str() {
        "" | "default" | "sandbox" => Ok(NetworkMode::Private),
        "host" => Ok(NetworkMode::Host),
        "none" => Ok(NetworkMode::None),
        _ => Err(BuildkitError::Invalid {
            name: "network",
            value,
            expected: "default, host or none",
        }),
    }
}

/// Parses `NAME=ADDRESS,…`.
fn parse_hosts(text: &str) -> Result<Vec<(String, String)>> {
    let mut hosts = Vec::new();
    for entry in split_list(text) {
        let Some((name, address)) = entry.split_once('=') else {
            return Err(BuildkitError::Invalid {
                name: "add-host",
                value: entry,
                expected: "NAME=ADDRESS",
            });
        };
        // The client has replaced `host-gateway` with the placeholder from the worker's labels.
        let address = if address == HOST_GATEWAY_IP { HOST_GATEWAY } else { address };
        hosts.push((name.to_owned(), address.to_owned()));
    }
    Ok(hosts)
}

/// Parses `NAME=SOFT[:HARD],…`.
fn parse_ulimits(text: &str) -> Result<Vec<Ulimit>> {
    let mut ulimits = Vec::new();
    for entry in split_list(text) {
        let Some(ulimit) = swarm_spec::kernel::parse_ulimit(&entry) else {
            let expected = "NAME=SOFT[:HARD]";
            return Err(BuildkitError::Invalid { name: "ulimit", value: entry, expected });
        };
        // -1 becomes the kernel's value for unlimited.
        let (soft, hard) = (ulimit.soft.cast_unsigned(), ulimit.hard.cast_unsigned());
        ulimits.push(Ulimit { name: ulimit.name, soft, hard });
    }
    Ok(ulimits)
}

/// Returns the image references in `cache-imports`. Other entries are ignored, because caches only
/// affect build speed.
fn cache_images(text: &str) -> Vec<String> {
    let imports: Vec<Value> = serde_json::from_str(text).unwrap_or_default();
    imports.iter().filter_map(|import| import["Attrs"]["ref"].as_str()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(attrs: &[(&str, &str)]) -> Result<Options> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Options::parse(DOCKERFILE_FRONTEND, attrs.iter().map(owned).collect())
    }

    #[test]
    fn parses_client_options() {
        let options = parse(&[
            ("build-arg:A", "1"),
            ("context:alpine:latest", "docker-image://mine:3"),
            ("context:src::linux/amd64", "local:src"),
            ("context:base", "input:0-base"),
            ("no-cache", "a,b"),
            ("add-hosts", "db=10.0.0.1,me=192.0.2.254"),
            ("ulimit", "nofile=10:-1"),
            ("cache-imports", r#"[{"Type":"registry","Attrs":{"ref":"r/c"}}]"#),
            ("vcs:revision", "x"),
            ("attest:provenance", "disabled=true"),
            ("added-by-a-later-client", "1"),
            ("cgroup-parent", ""),
            ("platform", "linux/amd64,linux/arm64"),
        ])
        .unwrap();
        let request = options.request;
        assert_eq!(request.build_args["A"], "1");
        assert_eq!((request.no_cache, request.no_cache_stages.len()), (false, 2));
        assert_eq!(request.network_settings.hosts[1], ("me".into(), "host-gateway".into()));
        assert_eq!((request.ulimits[0].soft, request.ulimits[0].hard), (10, u64::MAX));
        assert_eq!(request.cache_from, ["r/c"]);
        let name = |text: &str, platform| ContextName { text: text.to_owned(), platform };
        let amd64: Platform = "linux/amd64".parse().unwrap();
        assert_eq!(
            options.named_contexts,
            [
                (name("alpine", None), ContextSource::Image("mine:3".into())),
                (name("base", None), ContextSource::Input("0-base".into())),
                (name("src", Some(amd64.clone())), ContextSource::Dir("src".into())),
            ]
        );
        assert_eq!((options.platforms.len(), &options.platforms[0]), (2, &amd64));
    }

    #[test]
    fn rejects_unsupported_options() {
        for (name, value, expected) in [
            ("attest:sbom", "", "attest:sbom"),
            ("context:a", "oci-layout://b", "oci-layout://b"),
            ("platform", "linux/amd64,foobar", "foobar"),
            ("source", "other/dockerfile", "other/dockerfile"),
            ("requestid", "frontend.lint", "--check"),
            ("memory", "1024", "resource limit memory"),
            ("build-arg:BUILDKIT_MULTI_PLATFORM", "1", "BUILDKIT_MULTI_PLATFORM=1"),
            ("force-network-mode", "mine", "mine"),
        ] {
            let error = parse(&[(name, value)]).err().unwrap().to_string();
            assert!(error.contains(expected), "{name}: {error}");
        }
    }
}
