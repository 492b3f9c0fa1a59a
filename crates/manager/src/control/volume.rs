//! Volume methods.

use super::context::ControlContext;
use crate::error::ApiError;

pub(super) async fn placeholder<Q, R>(_: &ControlContext, _: Q) -> Result<R, ApiError> {
    Err(ApiError::Unsupported("volumes".into()))
}
