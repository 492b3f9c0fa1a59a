//! Lists and searches templates. The texts of a catalog are shortened, and only web links are kept.

use swarm_access::error::ApiError;
use swarm_api::text::sanitize::{escape_single_line, truncate_middle};
use swarm_blueprint::Metadata;
use swarm_control::ControlContext;
use swarm_rpc::{
    GetTemplateLogoRequest, GetTemplateLogoResponse, ListTemplatesRequest, ListTemplatesResponse,
    TemplateSummary,
};
use swarm_stack_source::catalog::Catalog;

use crate::built_in;
use crate::cache::CatalogCache;
use crate::source::{Source, to_api_error};

const MAX_SEARCH_BYTES: usize = 200;
const MAX_NAME_BYTES: usize = 80;
const MAX_DESCRIPTION_BYTES: usize = 600;
const MAX_LINK_BYTES: usize = 200;
/// Maximum number of tags and of links of a template, and of warnings about invalid templates.
const MAX_ITEMS: usize = 10;

/// Handles `ListTemplates`.
pub async fn list(
    context: &ControlContext,
    cache: &CatalogCache,
    request: ListTemplatesRequest,
) -> Result<ListTemplatesResponse, ApiError> {
    let source = Source::new(context.client.as_ref(), request.source)?;
    if request.search.len() > MAX_SEARCH_BYTES {
        return Err(ApiError::Invalid(format!(
            "the search is longer than {MAX_SEARCH_BYTES} bytes"
        )));
    }

    let mut response = ListTemplatesResponse::default();
    if source.is_default {
        for (id, metadata) in built_in::list() {
            response
                .templates
                .push(TemplateSummary { is_built_in: true, ..summary(id, &metadata) });
        }
    }

    match cache.get(&source.repository).await {
        Ok((_, catalog)) => add_catalog(&mut response, &catalog),
        Err(error) if source.is_default => {
            response.warnings.push(format!("only the built-in templates are listed: {error}"));
        }
        Err(error) => return Err(to_api_error(error)),
    }

    search(&mut response.templates, &request.search);
    Ok(response)
}

/// Adds the templates of `catalog`, except for those that a built-in one hides.
fn add_catalog(response: &mut ListTemplatesResponse, catalog: &Catalog) {
    let hidden: Vec<String> = response.templates.iter().map(|listed| listed.id.clone()).collect();
    for blueprint in catalog.blueprints.iter().filter(|blueprint| !hidden.contains(&blueprint.id)) {
        response.templates.push(TemplateSummary {
            needs_host: blueprint.mentions_host(),
            has_logo: catalog.logos.contains_key(&blueprint.id),
            ..summary(&blueprint.id, &blueprint.metadata)
        });
    }

    for (id, reason) in catalog.invalid.iter().take(MAX_ITEMS) {
        let warning = format!("template {id} is not listed: {reason}");
        response.warnings.push(shorten(&warning, MAX_DESCRIPTION_BYTES));
    }
}

fn summary(id: &str, metadata: &Metadata) -> TemplateSummary {
    let Metadata { name, version, description, tags, links, logo: _ } = metadata;
    let is_web_link = |url: &str| {
        url.len() <= MAX_LINK_BYTES && (url.starts_with("https://") || url.starts_with("http://"))
    };
    let links = links.iter().filter(|(_, url)| is_web_link(url)).take(MAX_ITEMS);

    TemplateSummary {
        id: id.to_owned(),
        name: shorten(if name.is_empty() { id } else { name.as_str() }, MAX_NAME_BYTES),
        version: shorten(version, MAX_NAME_BYTES),
        description: shorten(description, MAX_DESCRIPTION_BYTES),
        tags: tags.iter().take(MAX_ITEMS).map(|tag| shorten(tag, MAX_NAME_BYTES)).collect(),
        links: links.map(|(label, url)| (shorten(label, MAX_NAME_BYTES), url.clone())).collect(),
        ..TemplateSummary::default()
    }
}

/// Returns untrusted text as one line of a limited length.
pub fn shorten(text: &str, max_bytes: usize) -> String {
    let mut line = escape_single_line(text).into_owned();
    truncate_middle(&mut line, max_bytes);
    line
}

/// Keeps the templates that have all words. Those with a matching ID or name come first.
fn search(templates: &mut Vec<TemplateSummary>, words: &str) {
    let words = words.trim().to_lowercase();
    let has_words = |text: String| {
        let text = text.to_lowercase();
        words.split_whitespace().all(|word| text.contains(word))
    };

    templates.retain(|TemplateSummary { id, name, description, tags, .. }| {
        has_words(format!("{id} {name} {description} {}", tags.join(" ")))
    });
    templates.sort_by_cached_key(|TemplateSummary { id, name, .. }| {
        (*id != words, !has_words(format!("{id} {name}")))
    });
}

/// Handles `GetTemplateLogo`.
pub async fn logo(
    context: &ControlContext,
    cache: &CatalogCache,
    request: GetTemplateLogoRequest,
) -> Result<GetTemplateLogoResponse, ApiError> {
    let source = Source::new(context.client.as_ref(), request.source)?;
    let catalog = cache.peek(&source.repository);

    match catalog.and_then(|catalog| catalog.logos.get(&request.id).cloned()) {
        Some(data) => Ok(GetTemplateLogoResponse { data }),
        None => Err(ApiError::NotFound("logo not found".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_needs_all_words_and_ranks_names_first() {
        let described = |id: &str, description: &str| {
            summary(id, &Metadata { description: description.into(), ..Metadata::default() })
        };
        let all =
            [described("blog", "Stored in Git"), described("gitea", "Code"), described("git", "")];
        let find = |words: &str| {
            let mut templates = all.to_vec();
            search(&mut templates, words);
            Vec::from_iter(templates.into_iter().map(|template| template.id))
        };

        assert_eq!(find("GIT"), ["git", "gitea", "blog"]);
        assert_eq!(find("code git"), ["gitea"]);
        assert_eq!(find(""), ["blog", "gitea", "git"]);
    }

    #[test]
    fn summary_has_only_web_links_and_printable_text() {
        let links = [("docs", "https://a.test"), ("website", "javascript:alert(1)")];
        let metadata = Metadata {
            name: "a\x1b[2J".into(),
            links: links.map(|(label, url)| (label.to_owned(), url.to_owned())).into(),
            ..Metadata::default()
        };

        let summary = summary("a", &metadata);
        assert_eq!(Vec::from_iter(summary.links.keys()), ["docs"]);
        assert!(!summary.name.contains('\x1b'), "{}", summary.name);
    }
}
