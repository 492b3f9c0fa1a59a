//! Maps the RPCs of the `Trust` service to their handlers and audited objects.

use crate::control::{Control, trust_key, trust_policy};

crate::control_service! {
    impl trust_server::Trust for Control;

    add_trust_rule(AddTrustRuleRequest) -> AddTrustRuleResponse = trust_policy::add_rule,
        audit |request, _|
            format!("trust rule {}", request.rule.as_ref().map_or("", |rule| &rule.prefix));
    remove_trust_rule(RemoveTrustRuleRequest) -> RemoveTrustRuleResponse =
        trust_policy::remove_rule,
        audit |request, _| format!("trust rule {}", request.prefix);
    test_trust_policy(TestTrustPolicyRequest) -> TestTrustPolicyResponse =
        trust_policy::evidence::test;
    get_trust_status(GetTrustStatusRequest) -> GetTrustStatusResponse = trust_policy::status::get;
    create_trust_key(CreateTrustKeyRequest) -> CreateTrustKeyResponse = trust_key::create,
        audit |request, _| match request.file {
            Some(_) => format!("key {} (import)", request.name),
            None => format!("key {}", request.name),
        };
    list_trust_keys(ListTrustKeysRequest) -> ListTrustKeysResponse = trust_key::list;
    update_trust_key(UpdateTrustKeyRequest) -> UpdateTrustKeyResponse = trust_key::update,
        audit |request, _| format!("key {} (auto-sign={})", request.name, request.auto_sign);
    remove_trust_key(RemoveTrustKeyRequest) -> RemoveTrustKeyResponse = trust_key::remove,
        audit |request, _| format!("key {}", request.name);
}
