//! Volume methods.

pub(super) mod removal;
pub(super) mod users;

use super::context::ControlContext;
use crate::error::ApiError;

pub(super) async fn placeholder<Q, R>(_: &ControlContext, _: Q) -> Result<R, ApiError> {
    Err(ApiError::Unsupported("volumes".into()))
}
