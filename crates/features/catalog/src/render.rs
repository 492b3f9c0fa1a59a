//! Converts a template to a Compose file. The file of a catalog's template is returned only if it
//! loads without anything of the client, and an admin has consented to all that it needs.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_blueprint::{Blueprint, Rendered, Settings};
use swarm_client::template::COMPOSE_FILE;
use swarm_control::ControlContext;
use swarm_control::operator::restricted_client;
use swarm_rpc::{GetTemplateRequest, GetTemplateResponse};
use swarm_spec::route::canonical_host;
use swarm_stack_source::catalog::Catalog;
use swarm_stack_source::{ConvertRequest, ConvertedStack, Converter, LoadOptions, SourceError};

use crate::built_in;
use crate::cache::CatalogCache;
use crate::consent;
use crate::list::shorten;
use crate::source::{Source, to_api_error};
use crate::volumes;

/// Maximum total size of the names and values of a request's variables.
const MAX_VARIABLE_BYTES: usize = 256 << 10;
const MAX_VARIABLES: usize = 256;
/// Maximum length of a line that quotes the template.
const MAX_LINE_BYTES: usize = 300;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Handles `GetTemplate`.
pub async fn render(
    context: &ControlContext,
    cache: &CatalogCache,
    request: GetTemplateRequest,
) -> Result<GetTemplateResponse, ApiError> {
    let source = Source::new(context.client.as_ref(), request.source.clone())?;
    let settings = settings(&request, context.clock.now().as_nanos() / NANOS_PER_SECOND)?;
    consent::validate(&request.allow)?;

    if let Some((compose, files)) = built_in::project(&request.id).filter(|_| source.is_default) {
        if settings.host.is_some() {
            return Err(ApiError::Invalid(format!("template {} takes no hostname", request.id)));
        }
        check_names(&settings.variables, &[compose.as_str()])?;
        return Ok(GetTemplateResponse { compose, files, is_built_in: true, ..Default::default() });
    }

    let (commit, catalog) = cache.get(&source.repository).await.map_err(to_api_error)?;
    let blueprint = find(&catalog, &request.id)?;
    check_names(&settings.variables, &[blueprint.compose.as_str(), blueprint.definition.as_str()])?;

    let origin =
        format!("# Template {} of {}, commit {commit}\n", blueprint.id, source.repository.url);
    let converted = convert(cache.helper.converter(), blueprint, settings, &origin).await;
    let (rendered, stack) = converted.map_err(|SourceError { kind, message }| {
        to_api_error(SourceError::new(
            kind,
            format!("cannot use template {}: {message}", request.id),
        ))
    })?;

    let view = context.view().await?;
    let existing = volumes::find_existing(&view, &stack.spec)?;

    // The policy of an operator's stack is the consent of an admin, and applies to the deployment.
    let mut missing = consent::missing(&stack, &rendered.hosts, &request.allow);
    if !missing.is_empty() && restricted_client(context.client.as_ref()).is_none() {
        for need in &mut missing {
            need.setting = shorten(&need.setting, MAX_LINE_BYTES);
        }
        return Ok(GetTemplateResponse { missing, ..Default::default() });
    }

    let Rendered { compose, hosts, generated, mut notes } = rendered;
    notes.extend(
        existing.iter().map(|name| format!("the application gets the data in volume {name}")),
    );
    let notes = notes.iter().map(|note| shorten(note, MAX_LINE_BYTES)).collect();
    Ok(GetTemplateResponse { compose, hosts, generated, notes, ..Default::default() })
}

fn settings(request: &GetTemplateRequest, unix_seconds: i64) -> Result<Settings, ApiError> {
    let GetTemplateRequest { stack, host, variables, .. } = request;
    swarm_api::name::validate_service(stack)
        .map_err(|error| ApiError::Invalid(format!("invalid stack name: {error}")))?;

    let bytes: usize = variables.iter().map(|(name, value)| name.len() + value.len()).sum();
    if variables.len() > MAX_VARIABLES || bytes > MAX_VARIABLE_BYTES {
        return Err(ApiError::Invalid(format!(
            "too many variables: the limits are {MAX_VARIABLES} variables and {} KiB",
            MAX_VARIABLE_BYTES >> 10
        )));
    }

    if host.contains('*') {
        return Err(ApiError::Invalid(format!("invalid host {host:?}: expected no wildcard")));
    }
    let host = canonical_host(host).map_err(|error| ApiError::Invalid(error.to_string()))?;
    let host = (!host.is_empty()).then_some(host);
    Ok(Settings { stack: stack.clone(), host, variables: variables.clone(), unix_seconds })
}

/// Rejects a variable whose name occurs in none of the template's `texts`, which is probably misspelled.
fn check_names(variables: &BTreeMap<String, String>, texts: &[&str]) -> Result<(), ApiError> {
    let is_separator = |c: char| c != '_' && !c.is_ascii_alphanumeric();
    let mut unknown = variables.clone();
    for word in
        texts.iter().flat_map(|text| text.split(is_separator)).filter(|word| !word.is_empty())
    {
        unknown.remove(word);
    }

    match unknown.keys().next() {
        Some(name) => Err(ApiError::Invalid(format!("the template has no variable {name:?}"))),
        None => Ok(()),
    }
}

fn find<'a>(catalog: &'a Catalog, id: &str) -> Result<&'a Blueprint, ApiError> {
    if let Some(reason) = catalog.invalid.get(id) {
        return Err(ApiError::Invalid(shorten(
            &format!("template {id}: {reason}"),
            MAX_LINE_BYTES,
        )));
    }

    let found = catalog.blueprints.iter().find(|blueprint| blueprint.id == id);
    let hint = "search with 'swarmctl template ls'";
    found.ok_or_else(|| ApiError::NotFound(format!("template {id:?} not found: {hint}")))
}

/// Renders the template with the comment `origin`, and loads the result.
async fn convert(
    converter: &Converter,
    blueprint: &Blueprint,
    settings: Settings,
    origin: &str,
) -> Result<(Rendered, ConvertedStack), SourceError> {
    let files = vec![COMPOSE_FILE.to_owned()];
    let options = LoadOptions { stack: settings.stack.clone(), files, ..LoadOptions::default() };
    let mut rendered = converter.render_template(blueprint.clone(), settings).await?;
    rendered.compose.insert_str(0, origin);

    let contents = [(COMPOSE_FILE.to_owned(), rendered.compose.clone())].into();
    let stack = converter.convert(&ConvertRequest { options, contents }).await?;

    // Some keys read a variable if they have no value, which `stack deploy` would take from the shell.
    let mut read = stack.spec.inputs.iter().flat_map(|inputs| &inputs.unset_variables);
    if let Some(name) = read.find(|name| !rendered.generated.contains(name)) {
        let message = format!("it would read the variable {name} of the client");
        return Err(SourceError::invalid_content(shorten(&message, MAX_LINE_BYTES)));
    }
    Ok((rendered, stack))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_a_variable_that_the_template_does_not_name() {
        let check =
            |name: &str| check_names(&[(name.into(), "1".into())].into(), &["a: ${DB_NAME}"]);
        assert!(check("DB_NAME").is_ok());
        assert!(check("DB").is_err() && check("").is_err());
    }

    #[test]
    fn hostname_is_canonical_and_has_no_wildcard() {
        let host = |host: &str| {
            let request = GetTemplateRequest {
                stack: "blog".into(),
                host: host.into(),
                ..Default::default()
            };
            settings(&request, 0).map(|settings| settings.host).ok()
        };
        assert_eq!(host("Blog.Test."), Some(Some("blog.test".to_owned())));
        assert_eq!(host(""), Some(None));
        assert_eq!((host("*.test"), host("https://blog.test")), (None, None));
    }
}
