//! Routes of the template catalog. See [`crate::stack::catalog`] for the pages.

use axum::Router;
use axum::extract::{Extension, Form, Query, State};
use axum::http::HeaderMap;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE,
};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use maud::html;
use swarm_client::call;
use swarm_rpc::{GetTemplateLogoRequest, ListTemplatesRequest};

use super::Server;
use super::error::HttpError;
use super::stacks::form_page;
use crate::session::User;
use crate::stack::catalog::{self, CatalogQuery};

const TITLE: &str = "Install an application";
/// The first bytes of the raster formats of logos.
const IMAGE_TYPES: [(&[u8], &str); 5] = [
    (b"\x89PNG", "image/png"),
    (b"\xff\xd8", "image/jpeg"),
    (b"GIF8", "image/gif"),
    (b"RIFF", "image/webp"),
    (b"\0\0\x01\0", "image/x-icon"),
];

pub fn routes() -> Router<Server> {
    Router::new()
        .route("/templates", get(list_page))
        .route("/templates/install", get(install_page).post(next_step))
        .route("/templates/logo", get(logo))
        .route("/panel/templates", get(list_panel))
        .route("/panel/template", get(form_panel))
}

/// Returns whether a browser requests `path` without the page key. None of these requests makes a
/// manager contact a repository.
pub fn is_page(path: &str) -> bool {
    ["/templates", "/templates/install", "/templates/logo"].contains(&path)
}

async fn list_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Query(query): Query<CatalogQuery>,
    headers: HeaderMap,
) -> Response {
    form_page(&server, &user, &headers, TITLE, &catalog::page(&query, &user.permissions))
}

async fn install_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Query(query): Query<CatalogQuery>,
    headers: HeaderMap,
) -> Response {
    let panel = html! { div.stack-section data-load=(query.url("/panel/template")) data-once {} };
    form_page(&server, &user, &headers, TITLE, &panel)
}

async fn list_panel(
    Extension(user): Extension<User>,
    Query(query): Query<CatalogQuery>,
) -> Result<Html<String>, HttpError> {
    let client = user.connection.client();
    let request =
        ListTemplatesRequest { source: Some(query.to_source()), search: query.search.clone() };
    let response = call!(client, list_templates, request)?;
    Ok(Html(catalog::list(&query, &response).into_string()))
}

async fn form_panel(
    Extension(user): Extension<User>,
    Query(query): Query<CatalogQuery>,
) -> Result<Html<String>, HttpError> {
    let client = user.connection.client();
    let request =
        ListTemplatesRequest { source: Some(query.to_source()), search: query.id.clone() };
    let response = call!(client, list_templates, request)?;

    let Some(template) = response.templates.iter().find(|template| template.id == query.id) else {
        let lines = [vec![format!("template {:?} not found", query.id)], response.warnings];
        return Err(HttpError::invalid(lines.concat().join("; ")));
    };
    Ok(Html(catalog::form(&query, template, &user.permissions).into_string()))
}

async fn next_step(
    Extension(user): Extension<User>,
    Query(query): Query<CatalogQuery>,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<Html<String>, HttpError> {
    let client = user.connection.client();
    let request = catalog::parse(&query, &fields).map_err(|e| HttpError::invalid(e.to_string()))?;
    let template = call!(client, get_template, request.clone())?;
    Ok(Html(catalog::next_step(&request, &template, &user.permissions).into_string()))
}

async fn logo(
    Extension(user): Extension<User>,
    Query(query): Query<CatalogQuery>,
) -> Result<Response, HttpError> {
    let client = user.connection.client();
    let request = GetTemplateLogoRequest { source: Some(query.to_source()), id: query.id };
    Ok(logo_response(call!(client, get_template_logo, request)?.data))
}

/// Browsers run no script of an SVG image in an `img` element, but do in a document. The response
/// is therefore only downloaded if it is opened, and has no origin if it is displayed anyway.
fn logo_response(data: Vec<u8>) -> Response {
    let raster = IMAGE_TYPES.iter().find(|(start, _)| data.starts_with(start));
    let headers = [
        (CONTENT_TYPE, raster.map_or("image/svg+xml", |(_, content_type)| *content_type)),
        (CONTENT_DISPOSITION, "attachment"),
        (
            CONTENT_SECURITY_POLICY,
            "default-src 'none'; style-src 'unsafe-inline'; img-src data:; sandbox",
        ),
        (CACHE_CONTROL, "private, max-age=3600"),
    ];
    (headers, data).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logo_is_an_image_that_cannot_become_a_page() {
        for (data, content_type) in
            [(&b"\x89PNG"[..], "image/png"), (&b"<html><script>"[..], "image/svg+xml")]
        {
            let response = logo_response(data.to_vec());
            let headers = response.headers();
            assert_eq!(headers[CONTENT_TYPE], content_type);
            assert_eq!(headers[CONTENT_DISPOSITION], "attachment");
            assert!(headers[CONTENT_SECURITY_POLICY].to_str().unwrap().ends_with("; sandbox"));
        }
    }
}
