//! Version 1 of `POST /build`, which reports progress as the text of Docker's classic builder.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/builder/dockerfile/builder.go>.

use std::sync::Arc;

use axum::http::StatusCode;
use swarm_builder::{BuildError, BuiltImage, Context, EventKind, dockerfile_display_name};
use swarm_docker_types::progress::{Aux, ProgressMessage};
use swarm_dockerfile::excerpt;
use tokio::sync::mpsc;

use super::error::to_api_error;
use super::output::{OutputFormatter, short_id};
use super::request::Params;
use crate::api::Api;
use crate::error::Result;
use crate::events::Event;
use crate::routes::images::json_progress::ProgressWriter;
use crate::stack_images;

/// Number of build events buffered for a slow client.
const EVENT_QUEUE_SIZE: usize = 256;

/// Runs a build. `context` is `None` if the context is remote.
pub async fn build(
    api: &Api,
    progress: &ProgressWriter,
    params: Params,
    context: Option<Context>,
) -> Result<()> {
    let Params { mut request, credentials, remote, dockerfile_path, tags, squash, is_quiet } =
        params;

    let context = match context {
        Some(context) => context,
        None => {
            api.builder().fetch_context(&remote, &request.build_args).await.map_err(to_api_error)?
        }
    };
    let dockerfile = context.take_dockerfile(&dockerfile_path).await.map_err(to_api_error)?;
    request.dockerfile = dockerfile.clone();

    let (events, receiver) = mpsc::channel(EVENT_QUEUE_SIZE);
    let run_build = async {
        let mut result =
            api.builder().build(request, context, Arc::new(credentials), events).await?;
        if squash {
            // As in Docker, the original image remains as the cache for later builds.
            result.store(&[]).await?;
            result = result.squash().await?;
        }
        Ok::<_, BuildError>(result)
    };
    let (result, ()) = tokio::join!(run_build, report_events(progress, receiver, is_quiet));

    let result = match result {
        Ok(result) => {
            // An operator can keep a build running until its stack has been given host access.
            stack_images::operator_restriction(api, &tags).await?;
            result.store(&tags).await
        }
        Err(error) => Err(error),
    };

    match result {
        Ok(image) => {
            for event in Event::for_built_image(&image) {
                api.events().emit(event);
            }
            report_success(progress, image, is_quiet).await;
            Ok(())
        }
        Err(error) => {
            if let BuildError::Step { lines, .. } = &error {
                let name = dockerfile_display_name(&dockerfile_path);
                progress.send(ProgressMessage::stream(excerpt(&dockerfile, name, *lines))).await;
            }
            // A quiet build has sent nothing yet, and reports its error in the status code.
            if error.is_registry_outage() && !is_quiet {
                let line = ProgressMessage::temporary_error(error.to_string());
                progress.send_failure(StatusCode::INTERNAL_SERVER_ERROR, line).await;
                return Ok(());
            }
            report_failure(progress, error).await
        }
    }
}

async fn report_events(
    progress: &ProgressWriter,
    mut events: mpsc::Receiver<swarm_builder::Event>,
    is_quiet: bool,
) {
    let mut formatter = OutputFormatter::default();
    while let Some(event) = events.recv().await {
        match event.kind {
            _ if is_quiet => {}
            EventKind::StageImage(id) => progress.send(image_message(id)).await,
            kind => {
                let text = formatter.format(kind);
                if !text.is_empty() {
                    progress.send(ProgressMessage::stream(text)).await;
                }
            }
        }
    }
}

/// Returns the message from which clients read the ID of a built image.
pub fn image_message(id: String) -> ProgressMessage {
    ProgressMessage { aux: Some(Aux { id, ..Aux::default() }), ..ProgressMessage::default() }
}

/// Reports a successful build. Clients parse these messages to find the image ID.
async fn report_success(progress: &ProgressWriter, image: BuiltImage, is_quiet: bool) {
    if is_quiet {
        return progress.send(ProgressMessage::stream(format!("{}\n", image.id))).await;
    }

    progress.send(image_message(image.id.clone())).await;
    let text = format!("Successfully built {}\n", short_id(&image.id));
    progress.send(ProgressMessage::stream(text)).await;
    for name in image.names {
        progress.send(ProgressMessage::stream(format!("Successfully tagged {name}\n"))).await;
    }
}

async fn report_failure(progress: &ProgressWriter, error: BuildError) -> Result<()> {
    let Some(code) = error.exit_code() else { return Err(to_api_error(error)) };
    // Clients match the capitalized message.
    let message = error.cause().to_string().replacen("the", "The", 1);
    let line = ProgressMessage::error(message, Some(code));
    progress.send_failure(StatusCode::INTERNAL_SERVER_ERROR, line).await;
    Ok(())
}
