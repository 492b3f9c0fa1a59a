//! Habits of Docker's Go server that shell scripts depend on.

use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::Request;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use crate::error::{Error, Result};

/// Maximum size of a form in bytes. curl declares any body as a form, also an image archive.
const MAX_FORM_SIZE: u64 = 4096;
/// Characters that a form may contain, but a query may not.
const INVALID_IN_QUERY: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>');

/// Adds the fields of a form to the query, so that `curl -d signal=HUP` is the same as
/// `?signal=HUP`. As in <https://pkg.go.dev/net/http#Request.ParseForm>, the form takes precedence.
pub async fn merge_form_into_query(request: Request) -> Result<Request> {
    let is_form = request.method() == Method::POST
        && has_content_type(request.headers(), "application/x-www-form-urlencoded");
    let size = request.body().size_hint().exact().unwrap_or(0);
    if !is_form || !(1..=MAX_FORM_SIZE).contains(&size) {
        return Ok(request);
    }

    let (mut head, body) = request.into_parts();
    let form =
        to_bytes(body, usize::MAX).await.map_err(|error| Error::invalid(error.to_string()))?;

    let fields = percent_encode(&form, INVALID_IN_QUERY);
    let target = format!("{}?{fields}&{}", head.uri.path(), head.uri.query().unwrap_or_default());
    head.uri = Uri::try_from(target).map_err(|error| Error::invalid(error.to_string()))?;
    Ok(Request::from_parts(head, Body::from(form)))
}

/// Ends a JSON response with a line break, without which a shell's `read` fails. Streams end their
/// lines themselves.
pub async fn end_json_with_newline(response: Response) -> Response {
    let is_buffered = response.body().size_hint().exact().is_some_and(|size| size > 0);
    if !is_buffered || !has_content_type(response.headers(), "application/json") {
        return response;
    }

    let (mut head, body) = response.into_parts();
    let mut json = match to_bytes(body, usize::MAX).await {
        Ok(json) => Vec::from(json),
        Err(error) => {
            return Error::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
                .into_response();
        }
    };

    if !json.ends_with(b"\n") {
        json.push(b'\n');
    }
    head.headers.remove(CONTENT_LENGTH);
    Response::from_parts(head, Body::from(json))
}

fn has_content_type(headers: &HeaderMap, expected: &str) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(expected.as_bytes()))
}

#[cfg(test)]
mod tests {
    use axum::response::Json;

    use super::*;
    use crate::query::Query;

    #[tokio::test]
    async fn form_takes_precedence_over_the_query() {
        for (content_type, expected) in
            [("application/x-www-form-urlencoded", "\"a b\""), ("application/x-tar", "KILL")]
        {
            let request = axum::http::Request::post("/kill?signal=KILL&t=1")
                .header(CONTENT_TYPE, content_type)
                .body(Body::from("signal=\"a b\""))
                .unwrap();
            let request = merge_form_into_query(request).await.unwrap();

            let query = Query::from_uri(request.uri()).unwrap();
            assert_eq!([query.get("signal"), query.get("t")], [expected, "1"]);
            assert_eq!(to_bytes(request.into_body(), 100).await.unwrap(), "signal=\"a b\"");
        }
    }

    #[tokio::test]
    async fn only_json_ends_with_exactly_one_newline() {
        for (response, expected) in [
            (Json([1]).into_response(), "[1]\n"),
            (Error::invalid("no").into_response(), "{\"message\":\"no\"}\n"),
            ("OK".into_response(), "OK"),
        ] {
            let body = end_json_with_newline(response).await.into_body();
            assert_eq!(to_bytes(body, 100).await.unwrap(), expected);
        }
    }
}
