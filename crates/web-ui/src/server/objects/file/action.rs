//! Creates, updates and removes secrets and configs.

use axum::extract::{Form, Query};
use maud::{Html, html};
use serde::Deserialize;

use super::kind::Kind;
use crate::permissions::Permissions;
use crate::server::error::HttpError;
use crate::server::objects::context::{Context, Target};
use crate::server::objects::control::{FormButton, annotations, field, name_fields};
use crate::view::format::pluralize;

/// Renders the button that creates a file.
pub fn create_button<K: Kind>(permissions: &Permissions) -> Html {
    let verb = format!("Create {}", K::NOUN);
    let url = format!("/{}/create", K::PLURAL);
    let button = FormButton { verb: &verb, title: &verb, url, class: "primary" };
    button.render(&html! { (name_fields(permissions)) (data_fields::<K>("")) })
}

/// Renders the button that creates a version. `content` is the initial text of the form.
pub fn update_button<K: Kind>(name: &str, content: &str, service_count: usize) -> Html {
    let title = format!("Update {} {name}", K::NOUN);
    let url = format!("/{}/update", K::PLURAL);
    FormButton { verb: "Update", title: &title, url, class: "" }.render(&html! {
        p {
            "A new version will be created."
            @if service_count > 0 {
                " The tasks of " (pluralize(service_count, "service")) " will be replaced."
            }
        }
        input type="hidden" name="name" value=(name);
        (data_fields::<K>(content))
    })
}

/// Renders the inputs for text or a file. The script submits either one as `data`.
fn data_fields<K: Kind>(content: &str) -> Html {
    // A text area has only line feeds, so the script restores the carriage returns.
    let has_crlf = content.contains("\r\n");
    let hint = if has_crlf {
        "Stored with Windows line breaks, like the current version."
    } else {
        "Stored exactly as entered, including a final line break."
    };

    // HTML parsers drop a newline at the start of the element.
    let editor = html! {
        textarea rows="8" spellcheck="false" data-crlf[has_crlf] data-content { "\n" (content) }
    };
    html! {
        (field("Content", hint, &editor))
        (field("Or select a file", "", &html! { input type="file" data-limit=(K::SIZE_LIMIT); }))
    }
}

/// Form data of a new file or version.
#[derive(Deserialize)]
pub struct DataForm {
    name: String,
    #[serde(default)]
    stack: String,
    /// Hex-encoded content.
    data: String,
}

impl DataForm {
    fn decode(&self) -> Result<Vec<u8>, HttpError> {
        hex::decode(&self.data).map_err(|_| HttpError::invalid("data must be hex-encoded".into()))
    }
}

/// Creates a file.
pub async fn create<K: Kind>(
    context: Context,
    Form(form): Form<DataForm>,
) -> Result<String, HttpError> {
    K::create(&context.client, annotations(&form.name, &form.stack), form.decode()?).await?;
    Ok(format!("Created {} {}", K::NOUN, form.name))
}

/// Creates a version and updates the services that use the file.
pub async fn update<K: Kind>(
    context: Context,
    Form(form): Form<DataForm>,
) -> Result<String, HttpError> {
    let data = form.decode()?;
    let response = K::update(&context.client, form.name, data).await?;

    let object = format!("{} {}", K::NOUN, response.name);
    Ok(match response.services.len() {
        0 if !response.created => format!("The content of {object} is unchanged"),
        0 => format!("Updated {object}"),
        count => format!("Updated {object} and {}", pluralize(count, "service")),
    })
}

/// Removes a file.
pub async fn remove<K: Kind>(
    context: Context,
    Query(target): Query<Target>,
) -> Result<String, HttpError> {
    K::remove(&context.client, target.name.clone()).await?;
    Ok(format!("Removed {} {}", K::NOUN, target.name))
}
