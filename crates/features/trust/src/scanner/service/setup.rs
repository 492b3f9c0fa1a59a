//! Changes the configuration of the scanners. The leader runs them first, so that a broken setup is
//! never stored.

use http::Uri;
use swarm_access::error::ApiError;
use swarm_api::image::scanner::{GRYPE, NOT_SET_UP, SYFT};
use swarm_api::{ImageAccess, ScannerConfig, ScannerTool};
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_control::image_query::ImageQuery;
use swarm_reference::ImageRef;
use swarm_rpc::scanner_tool_source::Source;
use swarm_rpc::{ScannerToolSource, SetupScannerRequest};

use crate::scanner::{ScannerHost, stored_config};

/// The default images have the versions that the tests use.
const DEFAULT_SYFT_IMAGE: &str = "anchore/syft:v1.44.0";
const DEFAULT_GRYPE_IMAGE: &str = "anchore/grype:v0.110.0";
const DEFAULT_DATABASE_URL: &str = "https://grype.anchore.io/databases";
const MAX_URL_LEN: usize = 2048;

/// Applies the fields that `request` sets, and returns the new configuration.
pub(super) async fn apply(
    context: &ControlContext,
    host: &dyn ScannerHost,
    request: SetupScannerRequest,
) -> Result<ScannerConfig, ApiError> {
    let SetupScannerRequest { mut syft, mut grype, database, database_url } = request;
    if let Some(url) = &database_url {
        validate_url(url)?;
    }

    // The first setup uses the default images. A later one keeps the scanners that it omits.
    let current = stored_config(&context.view().await?).cloned();
    if current.is_none() {
        syft.get_or_insert_with(|| image_source(DEFAULT_SYFT_IMAGE));
        grype.get_or_insert_with(|| image_source(DEFAULT_GRYPE_IMAGE));
    }
    let syft = prepare_tool(host, SYFT, syft).await?;
    let grype = prepare_tool(host, GRYPE, grype).await?;

    let checked_grype = grype.as_ref().or(current.as_ref().and_then(|c| c.grype.as_ref()));
    let database = match database.as_ref().zip(checked_grype) {
        Some((file, grype)) => {
            let installed = host.install_database(grype, file).await;
            Some(installed.map_err(|e| ApiError::Invalid(format!("invalid database: {e}")))?)
        }
        None => None,
    };

    let change = ScannerConfig { syft, grype, database, ..Default::default() };
    context
        .write(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            let config = merge(cluster.scanner.take(), change.clone(), database_url.clone())?;
            cluster.scanner = Some(config.clone());
            tx.update(cluster)?;
            Ok(config)
        })
        .await
}

fn image_source(image: &str) -> ScannerToolSource {
    ScannerToolSource { source: Some(Source::Image(image.into())), auth: None }
}

/// Removes the configuration. The managers then delete the files.
pub(super) async fn remove(context: &ControlContext) -> Result<(), ApiError> {
    context
        .write_idempotent(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            let mut rules = cluster.trust_policy.iter().flat_map(|policy| &policy.rules);
            if let Some(rule) = rules.find(|rule| rule.max_severity.is_some()) {
                let prefix = &rule.prefix;
                return Err(ApiError::Conflict(format!(
                    "the trust rule for {prefix} requires scans: change or remove it first"
                )));
            }

            if cluster.scanner.take().is_none() {
                return Err(ApiError::NotFound("the image scanners are not set up".into()));
            }
            Ok(tx.update(cluster)?)
        })
        .await?;
    Ok(())
}

/// Stores and runs the scanner `name`, unless `source` is unset.
async fn prepare_tool(
    host: &dyn ScannerHost,
    name: &'static str,
    source: Option<ScannerToolSource>,
) -> Result<Option<ScannerTool>, ApiError> {
    let Some(ScannerToolSource { source, auth }) = source else { return Ok(None) };
    let tool = match source {
        Some(Source::Program(file)) => ScannerTool { file: Some(file), ..Default::default() },
        Some(Source::Image(image)) => {
            let reference =
                ImageRef::parse(&image).map_err(|e| ApiError::Invalid(e.to_string()))?;
            let query =
                ImageQuery { reference, auth, access: ImageAccess::Any, stack: String::new() };
            host.store_image(&query).await.map_err(|error| {
                ApiError::Conflict(format!(
                    "failed to get the image of {name}: {error}; select another image with \
                     --{name}-image, or a local program with --{name}"
                ))
            })?
        }
        None => return Err(ApiError::Invalid(format!("{name} requires an image or a program"))),
    };

    let version = host
        .tool_version(name, &tool)
        .await
        .map_err(|error| ApiError::Invalid(error.to_string()))?;
    Ok(Some(ScannerTool { version, ..tool }))
}

/// Returns `stored` with the scanners and the database that `change` has, and with `database_url`
/// if it is set.
fn merge(
    stored: Option<ScannerConfig>,
    change: ScannerConfig,
    database_url: Option<String>,
) -> Result<ScannerConfig, ApiError> {
    let mut config = stored.unwrap_or_else(|| ScannerConfig {
        database_url: DEFAULT_DATABASE_URL.into(),
        ..Default::default()
    });
    config.syft = change.syft.or(config.syft);
    config.grype = change.grype.or(config.grype);
    config.database = change.database.or(config.database);

    if let Some(url) = database_url.filter(|url| *url != config.database_url) {
        config.database_url = url;
        config.update_checked_at = None;
        config.update_error.clear();
    }

    // The configuration may have been removed while the scanners were being checked.
    if config.syft.is_none() || config.grype.is_none() {
        return Err(ApiError::Conflict(NOT_SET_UP.into()));
    }
    Ok(config)
}

/// Accepts an empty URL, which disables updates. Every client can read the URL, so it must not have
/// credentials.
fn validate_url(url: &str) -> Result<(), ApiError> {
    if url.is_empty() || (url.len() <= MAX_URL_LEN && url.parse().is_ok_and(is_plain_http_url)) {
        return Ok(());
    }
    Err(ApiError::Invalid(
        "invalid database URL: expected an http:// or https:// URL without credentials or a query"
            .into(),
    ))
}

fn is_plain_http_url(uri: Uri) -> bool {
    matches!(uri.scheme_str(), Some("http" | "https"))
        && uri.authority().is_some_and(|authority| !authority.as_str().contains('@'))
        && uri.query().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tool(version: &str) -> Option<ScannerTool> {
        Some(ScannerTool { version: version.into(), ..Default::default() })
    }

    #[test]
    fn keeps_the_settings_that_a_request_omits() {
        let both = ScannerConfig { syft: tool("1"), grype: tool("1"), ..Default::default() };
        let first = merge(None, both, None).unwrap();
        assert_eq!(first.database_url, DEFAULT_DATABASE_URL);
        let failed = ScannerConfig { update_error: "timed out".into(), ..first };
        let grype = ScannerConfig { grype: tool("2"), ..Default::default() };
        let second = merge(Some(failed.clone()), grype.clone(), None).unwrap();
        assert_eq!(second, ScannerConfig { grype: tool("2"), ..failed });
        let offline = merge(Some(second), ScannerConfig::default(), Some(String::new())).unwrap();
        assert!(offline.database_url.is_empty() && offline.update_error.is_empty());
        assert!(merge(None, grype, None).is_err());
    }

    #[test]
    fn database_url_is_a_web_url_without_secrets() {
        for url in ["", DEFAULT_DATABASE_URL, "http://10.0.0.1:8080/v6/latest.json"] {
            assert!(validate_url(url).is_ok(), "{url}");
        }
        for url in ["mirror", "file:///etc", "https://u:p@mirror/", "https://mirror/?token=x"] {
            assert!(validate_url(url).is_err(), "{url}");
        }
    }
}
