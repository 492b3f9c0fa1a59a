//! Configs: files mounted into containers. Unlike that of a secret, their data can be read by the
//! clients that may change them.

mod rpc;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_rpc::prelude::*;

use crate::context::ControlContext;
use crate::operator::ownership::stack_name;
use crate::page::Page;
use crate::{filter, secret_config};

pub async fn create(
    context: &ControlContext,
    request: CreateConfigRequest,
) -> Result<CreateConfigResponse, ApiError> {
    let spec = request.spec;
    let config =
        secret_config::create(context, |id| Config { id, spec, ..Config::default() }).await?;
    Ok(CreateConfigResponse { config: Some(config) })
}

pub async fn list(
    context: &ControlContext,
    request: ListConfigsRequest,
) -> Result<ListConfigsResponse, ApiError> {
    let filter = filter::compile(request.filters.as_ref())?;
    let page = Page::start(context, request.cursor.as_deref()).await?;

    let configs = page
        .remaining::<Config>()
        .filter(|config| filter.matches(*config, &[config.name()]))
        .cloned();
    let (configs, info) = page.fill(configs);
    Ok(ListConfigsResponse { configs, page: info })
}

pub async fn get(
    context: &ControlContext,
    request: GetConfigRequest,
) -> Result<GetConfigResponse, ApiError> {
    let view = context.view().await?;
    let config = view.resolve::<Config>(&request.config)?.clone();
    Ok(GetConfigResponse { config: Some(config) })
}

/// Replaces the labels of a config. Its data is changed with [`update_data`].
pub async fn update(
    context: &ControlContext,
    request: UpdateConfigRequest,
) -> Result<UpdateConfigResponse, ApiError> {
    let desired = request.spec.map(|spec| Config { spec: Some(spec), ..Config::default() });
    let config =
        secret_config::update(context, &request.config_id, request.version, desired).await?;
    Ok(UpdateConfigResponse { config: Some(config) })
}

/// Stores new data under the name of a config, and updates the services that use it.
pub async fn update_data(
    context: &ControlContext,
    request: UpdateConfigDataRequest,
) -> Result<UpdateDataResponse, ApiError> {
    let view = context.view().await?;
    let stack = stack_name(crate::stack::current_version::<Config>(&view, &request.config)?);
    crate::stack::update_data::<Config>(context, &request.config, stack, &request.data).await
}

pub async fn remove(
    context: &ControlContext,
    request: RemoveConfigRequest,
) -> Result<RemoveConfigResponse, ApiError> {
    crate::stack::remove_file::<Config>(context, &request.config, request.may_remove_stack).await?;
    Ok(RemoveConfigResponse {})
}
