//! Maps the RPCs of the `Trust` service to their handlers and audited objects.

use std::sync::Arc;

use swarm_control::ControlContext;

use crate::admission::Admission;
use crate::{KeyCodec, keys, policy};

pub(crate) struct TrustService {
    pub context: ControlContext,
    pub admission: Admission,
    pub codec: Arc<dyn KeyCodec>,
}

swarm_control::control_service! {
    impl trust_server::Trust for TrustService;

    add_trust_rule(AddTrustRuleRequest) -> AddTrustRuleResponse = policy::add_rule(codec),
        audit |request, _|
            format!("trust rule {}", request.rule.as_ref().map_or("", |rule| &rule.prefix));
    remove_trust_rule(RemoveTrustRuleRequest) -> RemoveTrustRuleResponse =
        policy::remove_rule,
        audit |request, _| format!("trust rule {}", request.prefix);
    test_trust_policy(TestTrustPolicyRequest) -> TestTrustPolicyResponse =
        policy::evidence::test(admission);
    get_trust_status(GetTrustStatusRequest) -> GetTrustStatusResponse =
        policy::status::get(admission);
    create_trust_key(CreateTrustKeyRequest) -> CreateTrustKeyResponse = keys::create(codec),
        audit |request, _| match request.file {
            Some(_) => format!("key {} (import)", request.name),
            None => format!("key {}", request.name),
        };
    list_trust_keys(ListTrustKeysRequest) -> ListTrustKeysResponse = keys::list;
    update_trust_key(UpdateTrustKeyRequest) -> UpdateTrustKeyResponse = keys::update,
        audit |request, _| format!("key {} (auto-sign={})", request.name, request.auto_sign);
    remove_trust_key(RemoveTrustKeyRequest) -> RemoveTrustKeyResponse = keys::remove,
        audit |request, _| format!("key {}", request.name);
}
