//! Keeps the byte order mark and the line end of a saved file out of a password that a secret
//! provides as a variable.
//!
//! Such a secret is rejected, and not trimmed. A service that already has the variable may have
//! encrypted its data with the exact value, so that secret remains usable.

use swarm_access::error::ApiError;
use swarm_api::container::env_secret;
use swarm_api::id::Id;
use swarm_api::{Secret, Service, ServiceSpec};
use swarm_raft_store::View;

/// Rejects a resolved spec that is the first to use such a secret as a variable. The error describes
/// the data, so the caller must have checked that the client may use the secrets.
pub fn check(view: &View, spec: &ServiceSpec) -> Result<(), ApiError> {
    let Some(container) = spec.container() else { return Ok(()) };

    for (reference, target) in env_secret::references(container) {
        let id = reference.secret_id();
        let secret = view.get::<Secret>(id).and_then(|secret| secret.spec.as_ref());
        if !target.from_dotenv
            && let Some(part) = secret.and_then(|secret| invisible_part(&secret.data))
            && !is_used_as_variable(view, id)
        {
            return Err(ApiError::Invalid(format!(
                "service {}: secret {} has {part}, which would become part of the variable {}: save \
                 only the value, for example with printf %s VALUE > FILE",
                spec.name(),
                reference.secret_name,
                target.name
            )));
        }
    }
    Ok(())
}

/// Names what an editor has added to the value. A value of several lines, such as a PEM key, can
/// have a final line end.
fn invisible_part(data: &[u8]) -> Option<&'static str> {
    let text = str::from_utf8(data).ok()?;
    if text.starts_with(swarm_text::BYTE_ORDER_MARK) {
        return Some("a byte order mark");
    }

    let value = text.trim_end_matches(['\r', '\n']);
    (value != text && !value.contains('\n')).then_some("a line end")
}

fn is_used_as_variable(view: &View, id: &Id<Secret>) -> bool {
    let specs = view.all::<Service>().flat_map(|service| [&service.spec, &service.previous_spec]);
    let containers = specs.flatten().filter_map(ServiceSpec::container);
    containers.flat_map(env_secret::references).any(|(reference, _)| reference.secret_id() == id)
}

#[cfg(test)]
mod tests {
    use swarm_api::object::Stored;
    use swarm_rpc::prelude::*;

    use crate::testing::{annotations, create_secret, test_context};
    use crate::{ControlContext, service};

    use super::*;

    /// Replaces the data without any check.
    async fn set_data(context: &ControlContext, secret: &Secret, data: &str) {
        let write = context.write(|tx| {
            let mut secret = tx.view().by_name::<Secret>(secret.name()).unwrap().clone();
            secret.spec.as_mut().unwrap().data = data.into();
            Ok(tx.update(secret)?)
        });
        write.await.unwrap();
    }

    async fn create_service(context: &ControlContext, name: &str) -> Result<(), ApiError> {
        let env = Some(EnvTarget { name: "PASSWORD".into(), from_dotenv: false });
        let secrets =
            vec![SecretReference { secret_name: "key".into(), env, ..Default::default() }];
        let container = ContainerSpec { image: "i".into(), secrets, ..Default::default() };
        let task = Some(TaskSpec { container: Some(container), ..Default::default() });
        let spec = Some(ServiceSpec { annotations: annotations(name), task, ..Default::default() });
        service::create(context, CreateServiceRequest { spec, ..Default::default() })
            .await
            .map(drop)
    }

    #[tokio::test]
    async fn rejects_mark_and_line_end_unless_a_service_already_has_them() {
        let context = test_context().await;
        let secret = create_secret(&context, "key").await;
        for (data, part) in [("pw\n", "line end"), ("pw\r\n", "line end"), ("\u{feff}pw", "mark")] {
            set_data(&context, &secret, data).await;
            let error = create_service(&context, "db").await.unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("pw"), "{error}");
        }

        set_data(&context, &secret, "two\nlines\n").await;
        create_service(&context, "db").await.unwrap();

        set_data(&context, &secret, "pw\n").await;
        create_service(&context, "web").await.unwrap();
    }
}
