//! Keys that a removed or excluded node has had.

use super::*;
use crate::certificate::exposure::{self, Entitlements};

impl World {
    async fn add_node(&self, id: &str, state: NodeState) {
        let status = Some(NodeStatus { state: state.into(), ..NodeStatus::default() });
        let node = Node { id: id.into(), status, ..Node::default() };
        self.write(|tx| Ok(tx.create(node.clone())?)).await.unwrap();
    }

    /// Returns the warnings for the admin.
    async fn remove_node(&self, id: &str) -> Vec<String> {
        let before = self.store.view();
        self.write(|tx| Ok(tx.remove::<Node>(Id::new(id))?)).await.unwrap();
        exposure::warnings(&before, &self.store.view())
    }

    async fn exclude_from_domain(&self, id: &str) {
        let mut cluster = self.store.view().cluster().cloned().unwrap();
        let http = cluster.spec.get_or_insert_default().http.get_or_insert_default();
        http.domain_constraints.push(Default::default());
        let entry = http.domain_constraints.last_mut().unwrap();
        entry.domain = HOST.into();
        entry.constraint = format!("node.id!={id}");
        self.write(|tx| Ok(tx.update(cluster.clone())?)).await.unwrap();
    }

    /// Stores a new certificate as the ACME controller does, and returns its serial number.
    async fn complete_order(&self) -> String {
        let issued =
            HttpAuthority::generate("ca", self.now).unwrap().issue(HOST, self.now).unwrap();
        let mut issued = IssuedCertificate { issuer: CertificateIssuer::Acme.into(), ..issued };
        Entitlements::new(&self.store.view()).add_holders(HOST, &mut issued);

        let mut certificate = self.certificate().unwrap();
        schedule::record_success(&mut certificate, issued.clone());
        self.write(|tx| Ok(tx.update(certificate.clone())?)).await.unwrap();
        issued.serial
    }

    fn revocable(&self) -> Vec<String> {
        exposure::revocable(&self.certificate().unwrap()).map(|old| old.serial.clone()).collect()
    }

    fn problem_causes(&self) -> Vec<String> {
        let problems = Certificates.problems(&self.store.view(), self.now.into());
        problems.into_iter().map(|problem| problem.cause).collect()
    }
}

#[tokio::test]
async fn key_is_replaced_only_if_the_node_has_had_it() {
    let world = World::new(Cluster::default()).await;
    world.add_node("down", NodeState::NodeDown).await;
    world.exclude_from_domain("excluded").await;
    world.add_route(None).await.unwrap();
    for id in ["excluded", "n2", "n3"] {
        world.add_node(id, NodeState::NodeReady).await;
    }

    let first = world.current().key_pem;
    let assignments = node_assignments(&world.store.view(), Id::new("down"));
    assert!(!assignments.keys().any(|key| matches!(key, AssignmentKey::Certificate(_))));
    world.remove_node("down").await;
    world.remove_node("excluded").await;
    assert_eq!(world.current().key_pem, first);

    world.remove_node("n2").await;
    let second = world.current().key_pem;
    assert_ne!(second, first);

    world.exclude_from_domain("n3").await;
    assert_ne!(world.current().key_pem, second);
    assert!(world.is_assigned() && world.problem_causes().is_empty());
}

#[tokio::test]
async fn acme_certificates_are_renewed_within_limits_and_then_revoked() {
    let mut world = World::new(acme_cluster()).await;
    world.add_route(None).await.unwrap();
    for id in ["a", "b", "c", "d"] {
        world.add_node(id, NodeState::NodeReady).await;
    }

    // The certificate that a regular renewal has replaced is still valid too.
    let serials = [world.complete_order().await, world.complete_order().await];
    assert!(world.revocable().is_empty());
    for id in ["a", "b", "c"] {
        world.remove_node(id).await;
        assert!(world.certificate().unwrap().renewal_requested, "{id}");
        assert!(!world.revocable().contains(&world.current().serial) && world.is_assigned());
        world.complete_order().await;
    }
    assert_eq!(world.revocable()[..2], serials);
    assert!(world.certificate().unwrap().retired.iter().all(|old| old.key_pem.is_empty()));

    world.remove_node("d").await;
    assert!(!world.certificate().unwrap().renewal_requested);
    assert_eq!(world.problem_causes(), ["the removed node d has had its private key"]);
    world.advance(7 * DAY).await;
    assert!(world.certificate().unwrap().renewal_requested);
}

#[tokio::test]
async fn unused_acme_certificate_is_revoked_without_a_renewal() {
    let mut world = World::new(acme_cluster()).await;
    world.add_route(None).await.unwrap();
    let serial = world.complete_order().await;
    world.remove_route().await;
    world.advance(40 * DAY).await;

    world.remove_node("n1").await;
    assert_eq!(world.revocable(), [serial]);
    assert_eq!(world.certificate().unwrap().current, None);
    world.advance(60 * DAY).await;
    assert_eq!(world.certificate(), None);
}

#[tokio::test]
async fn certificate_from_a_secret_is_named_until_it_has_a_new_key() {
    let world = World::new(Cluster::default()).await;
    world.add_node("n2", NodeState::NodeReady).await;
    world.set_secret(HOST, world.now).await.unwrap();
    world.add_route(from_secret()).await.unwrap();

    let warnings = world.remove_node("n2").await;
    assert!(warnings[0].contains(HOST) && warnings[0].contains("secret tls"), "{warnings:?}");

    // A redeployment loads the same key again.
    world.remove_route().await;
    world.add_route(from_secret()).await.unwrap();
    assert_eq!(world.problem_causes(), ["the removed node n2 has had its private key"]);

    world.set_secret(HOST, world.now).await.unwrap();
    assert!(world.problem_causes().is_empty());
}

#[tokio::test]
async fn only_managers_get_the_key_of_the_web_ui() {
    let world = World::new(Cluster::default()).await;
    world.add_node("worker", NodeState::NodeReady).await;
    let manager = Node { id: "manager".into(), role: NodeRole::Manager.into(), ..Node::default() };
    world.write(|tx| Ok(tx.create(manager.clone())?)).await.unwrap();

    let mut cluster = world.store.view().cluster().cloned().unwrap();
    let settings = RemoteAccess { ui_port: 8443, ui_host: HOST.into(), ..Default::default() };
    cluster.spec.get_or_insert_default().remote_access = Some(settings);
    world.write(|tx| Ok(tx.update(cluster.clone())?)).await.unwrap();

    // A route for the same host does not change that.
    world.add_route(None).await.unwrap();
    assert_eq!(world.current().holders.unwrap().node_ids, ["manager"]);
}
