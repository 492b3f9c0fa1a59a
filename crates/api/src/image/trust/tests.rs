//! Tests of rule matching and evaluation.

use super::*;
use crate::generated::{ScanVerdict, TrustKey};

fn rule(prefix: &str) -> TrustRule {
    TrustRule { prefix: normalize_prefix(prefix).unwrap(), ..TrustRule::default() }
}

fn digest(digit: &str) -> String {
    format!("sha256:{}", digit.repeat(64))
}

fn signed_by(signer: Signer) -> ImageEvidence {
    let signers = vec![ImageSigner { signer: Some(signer), ..ImageSigner::default() }];
    ImageEvidence { digest: digest("a"), signers, ..ImageEvidence::default() }
}

/// Evaluates an image with the digest `a` against `rule`, in a policy that has the keys `release`
/// and `test`.
fn evaluate(rule: &TrustRule, evidence: Option<&ImageEvidence>) -> Option<Violation> {
    let key = |name: &str| TrustKey {
        name: name.into(),
        fingerprint: format!("{name}-fingerprint"),
        ..TrustKey::default()
    };
    let (rules, keys) = (vec![rule.clone()], vec![key("release"), key("test")]);
    let policy = TrustPolicy { rules, keys, ..TrustPolicy::default() };
    let image = format!("ghcr.io/team/web:1@{}", digest("a"));
    Evaluator { policy: &policy, registry_hosts: &[] }.violation(&image, evidence)
}

fn reason(rule: &TrustRule, evidence: &ImageEvidence) -> Option<&'static str> {
    evaluate(rule, Some(evidence)).map(|violation| violation.reason.label())
}

#[test]
fn prefixes_are_normalized() {
    for (text, expected) in [
        ("*", "*"),
        ("nginx", "docker.io/library/nginx"),
        ("team/", "docker.io/team"),
        ("team/*", "docker.io/team"),
        ("team/web", "docker.io/team/web"),
        ("docker.io", "docker.io"),
        ("index.docker.io/team", "docker.io/team"),
        ("localhost", "localhost"),
        ("127.0.0.1:5000/", "localhost:5000"),
        ("GHCR.io:443/team/x/x", "ghcr.io/team/x/x"),
    ] {
        assert_eq!(normalize_prefix(text).as_deref(), Ok(expected), "{text}");
        assert_eq!(normalize_prefix(expected).as_deref(), Ok(expected));
    }
    let pinned = format!("web@{}", digest("a"));
    for text in ["", "/", "https://ghcr.io", "ghcr.io/web:1", "web:v1", "ghcr.io/te*", &pinned] {
        assert!(normalize_prefix(text).is_err(), "{text}");
    }
}

#[test]
fn longest_prefix_applies_to_every_name_of_a_registry() {
    let prefixes = ["*", "docker.io/library", "ghcr.io", "ghcr.io/team", "m1:5000/shop"];
    let policy = TrustPolicy { rules: prefixes.map(rule).into(), ..TrustPolicy::default() };
    let hosts = ["localhost:5000".to_owned(), "m1:5000".to_owned()];
    let evaluator = Evaluator { policy: &policy, registry_hosts: &hosts };
    let id = digest("a");
    for (prefix, images) in [
        (
            "*",
            format!(
                "team/web {id} sha256:ab12 Invalid localhost:5001/shop localhost:5000/shopping"
            )
            .as_str(),
        ),
        ("docker.io/library", "nginx registry-1.docker.io/nginx Docker.io/library/nginx:1"),
        ("ghcr.io", "ghcr.io/teams/web ghcr.io/web"),
        ("ghcr.io/team", "ghcr.io/team ghcr.io/team/a/b:1 GHCR.IO:0443/team/web"),
        (
            "m1:5000/shop",
            "localhost:5000/shop M1:5000/shop/web 127.0.0.2:5000/shop [::1]:5000/shop",
        ),
    ] {
        for image in images.split(' ') {
            assert_eq!(evaluator.rule_for(image).unwrap().prefix, prefix, "{image}");
        }
    }
}

#[test]
fn signature_must_be_by_a_current_key_of_the_rule_and_for_the_digest() {
    let rule = TrustRule { keys: vec!["release".into(), "removed".into()], ..rule("ghcr.io") };
    let by_key = |name: &str| signed_by(Signer::KeyFingerprint(format!("{name}-fingerprint")));
    assert_eq!(reason(&rule, &by_key("release")), None);
    assert_eq!(reason(&rule, &by_key("test")), Some("not_signed"));
    assert_eq!(reason(&rule, &by_key("removed")), Some("not_signed"));
    let other_image = ImageEvidence { digest: digest("b"), ..by_key("release") };
    assert_eq!(reason(&rule, &other_image), Some("not_verified"));
    let unresolved = ImageEvidence { digest: String::new(), ..by_key("release") };
    assert_eq!(reason(&rule, &unresolved), Some("unresolved"));
    assert_eq!(reason(&TrustRule { deny: true, ..rule }, &by_key("release")), Some("denied"));
}

#[test]
fn rule_can_require_that_its_own_signer_names_the_repository() {
    let keys = vec!["release".into()];
    let rule = TrustRule { keys, require_repository: true, ..rule("ghcr.io") };
    let signer = |name: &str, names_repository| ImageSigner {
        signer: Some(Signer::KeyFingerprint(format!("{name}-fingerprint"))),
        names_repository,
        trusted_root_id: 0,
    };
    let check = |signers| {
        let evidence = ImageEvidence { digest: digest("a"), signers, ..ImageEvidence::default() };
        evaluate(&rule, Some(&evidence)).map(|violation| violation.reason)
    };
    assert_eq!(check(vec![signer("release", true)]), None);
    let signers = vec![signer("release", false), signer("test", true)];
    assert_eq!(check(signers), Some(ViolationReason::RepositoryNotSigned));
}

#[test]
fn allowed_registry_must_have_the_image() {
    let resolved = ImageEvidence { digest: digest("a"), ..ImageEvidence::default() };
    for prefix in ["ghcr.io", "*"] {
        assert_eq!(reason(&rule(prefix), &ImageEvidence::default()), Some("unresolved"));
        assert_eq!(reason(&rule(prefix), &resolved), None);

        let local = TrustRule { allow_local: true, ..rule(prefix) };
        assert_eq!(reason(&local, &ImageEvidence::default()), None);
    }
    assert!(rule("busybox").requires_evidence());
}

#[test]
fn identity_patterns_match_the_whole_subject() {
    let identity = |issuer: &str, subject: &str| KeylessIdentity {
        issuer: issuer.into(),
        subject: subject.into(),
    };
    for (pattern, subject, expected) in [
        ("a@example.com", "a@example.com", true),
        ("a@example.com", "a@example.com.evil", false),
        ("*@example.com", "a@example.com", true),
        ("*@example.com", "a@example.com.evil", false),
        ("https://x/*/ci@*/v*", "https://x/web/ci@tags/v1", true),
        ("https://x/*/ci@*/v*", "https://x/web/v1/ci@", false),
        ("ab*ba", "aba", false),
    ] {
        assert_eq!(identity("i", pattern).matches(&identity("i", subject)), expected, "{subject}");
    }
    let rule = TrustRule { identities: vec![identity("i", "*")], ..rule("*") };
    assert_eq!(reason(&rule, &signed_by(Signer::Identity(identity("i", "a")))), None);
    assert!(reason(&rule, &signed_by(Signer::Identity(identity("j", "a")))).is_some());
}

#[test]
fn identity_is_valid_only_with_the_root_that_certified_it() {
    let identity = KeylessIdentity { issuer: "i".into(), subject: "a".into() };
    let rule = TrustRule { identities: vec![identity.clone()], ..rule("*") };
    let (mut policy, mut evidence) =
        (TrustPolicy::default(), signed_by(Signer::Identity(identity)));
    evidence.signers[0].trusted_root_id = 1;
    for (now, root, expected) in [(1, "a", true), (2, "a", true), (3, "b", false), (4, "", false)] {
        policy.set_trusted_root(root.as_bytes(), now);
        let evaluator = Evaluator { policy: &policy, registry_hosts: &[] };
        assert_eq!(evaluator.is_signed(&rule, &evidence), expected, "{now}");
    }
}

#[test]
fn severity_limit_is_inclusive_and_requires_a_scan() {
    let rule = TrustRule { max_severity: Some(VulnerabilitySeverity::High.into()), ..rule("*") };
    let unscanned = ImageEvidence { digest: digest("a"), ..ImageEvidence::default() };
    let scanned = |highest_severity| ImageEvidence {
        scan: Some(ScanVerdict { highest_severity, ..ScanVerdict::default() }),
        ..unscanned.clone()
    };
    assert_eq!(reason(&rule, &unscanned), Some("not_scanned"));
    assert_eq!(reason(&rule, &scanned(None)), None);
    assert_eq!(reason(&rule, &scanned(rule.max_severity)), None);
    let critical = Some(VulnerabilitySeverity::Critical.into());
    assert_eq!(reason(&rule, &scanned(critical)), Some("vulnerable"));

    let scan = Some(ScanVerdict { is_incomplete: true, ..ScanVerdict::default() });
    let incomplete = ImageEvidence { scan, ..unscanned.clone() };
    assert_eq!(reason(&rule, &incomplete), Some("incomplete_scan"));
    assert_eq!(reason(&TrustRule { allow_incomplete: true, ..rule }, &incomplete), None);
}

#[test]
fn message_names_the_image_the_rule_and_the_remedy_on_one_line() {
    let rule = TrustRule { keys: vec!["release".into()], ..rule("ghcr.io/team") };
    let problems = vec!["malformed\nbundle".into()];
    let evidence = ImageEvidence { digest: digest("a"), problems, ..ImageEvidence::default() };
    let message = evaluate(&rule, Some(&evidence)).unwrap().to_string();
    for part in ["web:1@", "rule for ghcr.io/team:", "key release", "bundle", "image sign"] {
        assert!(message.contains(part), "{message}");
    }
    assert!(!message.contains('\n'));
}
