//! Changes the configuration of the scanners. The leader runs them first, so that a broken setup is never stored.

use http::Uri;
use swarm_access::error::ApiError;
use swarm_api::scanner::{GRYPE, NOT_SET_UP, SYFT};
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
    let SetupScannerRequest { syft, grype, database, database_url } = request;
    database_url.as_deref().map_or(Ok(()), validate_url)?;
    let view = context.view().await?;
    let current = stored_config(&view).cloned();
    drop(view);
    let or_default = |source: Option<ScannerToolSource>, image: &str| {
        let default = ScannerToolSource { source: Some(Source::Image(image.into())), auth: None };
        source.or(current.is_none().then_some(default))
    };
    let syft = prepare_tool(host, SYFT, or_default(syft, DEFAULT_SYFT_IMAGE)).await?;
    let grype = prepare_tool(host, GRYPE, or_default(grype, DEFAULT_GRYPE_IMAGE)).await?;
    let checked_grype = grype.as_ref().or(current.as_ref().and_then(|c| c.grype.as_ref()));
    let database = match database.as_ref().zip(checked_grype) {
        Some((file, grype)) => {
            let installed = host.install_database(grype, file).await;
            Some(installed.map_err(|e| ApiError::Invalid(format!("invalid database: {e}")))?)
        }
        None => None,
    };
    let change = ScannerConfig { syft, grype, database, ..Default::default() };
    let commit = context.write(|tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        let config = merge(cluster.scanner.take(), change.clone(), database_url.clone())?;
        cluster.scanner = Some(config.clone());
        tx.update(cluster)?;
        Ok(config)
    });
    commit.await
}

/// Removes the configuration. The managers then delete the files.
pub(super) async fn remove(context: &ControlContext) -> Result<(), ApiError> {
    let commit = context.write_idempotent(|tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        let mut rules = cluster.trust_policy.iter().flat_map(|policy| &policy.rules);
        if let Some(rule) = rules.find(|rule| rule.max_severity.is_some()) {
            let prefix = &rule.prefix;
            return Err(ApiError::Conflict(format!(
                "the trust rule for {prefix} requires scans: change or remove it first"
            )));
        }
        let not_set_up = || ApiError::NotFound("the image scanners are not set up".into());
        cluster.scanner.take().ok_or_else(not_set_up)?;
        tx.update(cluster)?;
        Ok(())
    });
    commit.await.map(drop)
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
    let version = host.tool_version(name, &tool).await.map_err(ApiError::Invalid)?;
    Ok(Some(ScannerTool { version, ..tool }))
}

/// Returns `stored` with the scanners and the database that `change` has, and with `database_url` if it is set.
fn merge(
    stored: Option<ScannerConfig>,
    change: ScannerConfig,
    database_url: Option<String>,
) -> Result<ScannerConfig, ApiError> {
    let default =
        || ScannerConfig { database_url: DEFAULT_DATABASE_URL.into(), ..Default::default() };
    let mut config = stored.unwrap_or_else(default);
    config.syft = change.syft.or(config.syft);
    config.grype = change.grype.or(config.grype);
    config.database = change.database.or(config.database);
    if let Some(url) = database_url.filter(|url| *url != config.database_url) {
        (config.database_url, config.update_checked_at) = (url, None);
        config.update_error.clear();
    }
    // The configuration may have been removed while the scanners were being checked.
    if config.syft.is_none() || config.grype.is_none() {
        return Err(ApiError::Conflict(NOT_SET_UP.into()));
    }
    Ok(config)
}

/// Accepts an empty URL, which disables updates. Every client can read the URL, so it must not have credentials.
fn validate_url(url: &str) -> Result<(), ApiError> {
    let is_valid = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.authority().is_some_and(|authority| !authority.as_str().contains('@'))
            && uri.query().is_none()
    };
    if url.is_empty() || (url.len() <= MAX_URL_LEN && url.parse().is_ok_and(is_valid)) {
        return Ok(());
    }
    Err(ApiError::Invalid(
        "invalid database URL: expected an http:// or https:// URL without credentials or a query"
            .into(),
    ))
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
