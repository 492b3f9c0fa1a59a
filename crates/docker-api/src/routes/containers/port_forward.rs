//! `POST /containers/{id}/port-forward?port=N`: a connection to a port inside a container. Docker has no such call; `swarmctl`
//! makes it for each connection that it carries there.

use axum::extract::{Path, Request, State};
use axum::response::Response;
use tokio::io::copy_bidirectional;

use super::find;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::hijack::UpgradeRequest;
use crate::query::Query;

/// Answers when the program in the container has taken the connection, whose bytes follow both ways.
pub async fn connect(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
    mut request: Request,
) -> Result<Response> {
    let text = query.get("port");
    let port = text.parse::<u16>().ok().filter(|port| *port > 0);
    let port =
        port.ok_or_else(|| Error::invalid(format!("invalid port '{text}': want 1-65535")))?;
    let upgrade = UpgradeRequest::from_request(&mut request);
    let upgrade =
        upgrade.ok_or_else(|| Error::invalid("want an upgrade of the connection to tcp"))?;
    let container = find(&api, &id)?;
    let mut upstream = api.containers().dial(&container.id, port).await?;
    Ok(upgrade.accept_as("tcp", move |mut client| async move {
        if let Err(error) = copy_bidirectional(&mut client, &mut upstream).await {
            tracing::debug!(%error, container = container.id, port, "a connection was broken off");
        }
    }))
}
