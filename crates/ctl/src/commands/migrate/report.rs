//! Formats a plan. Its names and messages come from Docker, so none of them can start a line.

use serde_json::Value;
use swarm_api::text::sanitize::escape_single_line;
use swarm_api::text::size::format_decimal;
use swarm_rpc::migration_finding::Kind;
use swarm_rpc::{MigrationFinding, MigrationPlan, StackPlan};

use crate::output::record::Record;

/// Returns whether any of `findings` keeps a stack from moving.
pub fn has_blocker(findings: &[MigrationFinding]) -> bool {
    findings.iter().any(|finding| finding.kind() == Kind::Blocker)
}

/// Joins names with commas, on one line.
pub fn join_names(names: &[String]) -> String {
    escape_single_line(&names.join(", ")).into_owned()
}

/// Formats the findings about all stacks, and then each stack in the order of the moves.
pub fn format_plan(plan: &MigrationPlan) -> String {
    let mut sections = Vec::new();
    if !plan.findings.is_empty() {
        sections.push(format!("All stacks\n{}", format_findings(&plan.findings)));
    }

    for (number, stack) in (1..).zip(&plan.stacks) {
        let is_blocked = has_blocker(&plan.findings) || has_blocker(&stack.findings);
        sections.push(format!("{number}. {}", format_stack(stack, is_blocked)));
    }
    if plan.stacks.is_empty() {
        sections.push("There are no stacks to move.\n".to_owned());
    }
    sections.join("\n")
}

/// Formats the blockers of a stack that `migrate apply` leaves on Docker.
pub fn format_blocked(stack: &StackPlan) -> String {
    escape_single_line(&stack.name).into_owned()
        + "\n"
        + &format_kind("Cannot move", Kind::Blocker, &stack.findings)
}

/// Returns the error message for a blocked stack, whose blockers have been printed.
pub fn describe_blocked(stack: &StackPlan) -> String {
    format!("{} cannot move: see its blockers above", escape_single_line(&stack.name))
}

fn format_stack(stack: &StackPlan, is_blocked: bool) -> String {
    let suffix = if is_blocked { " (blocked)" } else { "" };
    let mut text = format!("{}{suffix}\n", escape_single_line(&stack.name));

    let volumes = match stack.volume_bytes {
        Some(bytes) => format!("Volumes ({})", format_decimal(bytes)),
        None => "Volumes (size unknown)".to_owned(),
    };
    let objects = [
        ("Services", &stack.services),
        ("Networks", &stack.networks),
        ("Secrets", &stack.secrets),
        ("Configs", &stack.configs),
        (volumes.as_str(), &stack.volumes),
    ];
    text += if stack.findings.is_empty() {
        "  Moves as it is:\n"
    } else {
        "  Moves, except as noted:\n"
    };
    for (label, names) in objects.iter().filter(|(_, names)| !names.is_empty()) {
        text += &format!("    {label}: {}\n", join_names(names));
    }

    text += &format_findings(&stack.findings);
    if !stack.linked_stacks.is_empty() {
        text += &format!("  Shares a network with: {}\n", join_names(&stack.linked_stacks));
    }
    text + &format!("  Expected downtime: {}\n", describe_downtime(stack))
}

fn describe_downtime(stack: &StackPlan) -> String {
    if stack.stopped_services.is_empty() {
        return "none".to_owned();
    }
    format!("shutdown and startup of {}, plus a few seconds", join_names(&stack.stopped_services))
}

fn format_findings(findings: &[MigrationFinding]) -> String {
    format_kind("Behaves differently", Kind::Difference, findings)
        + &format_kind("Cannot move", Kind::Blocker, findings)
}

/// Formats the findings of one kind under a heading. Empty if there are none.
fn format_kind(heading: &str, kind: Kind, findings: &[MigrationFinding]) -> String {
    let mut text = String::new();
    for finding in findings.iter().filter(|finding| finding.kind() == kind) {
        let separator = if finding.object.is_empty() { "" } else { ": " };
        let line = format!("{}{separator}{}", finding.object, finding.message);
        text += &format!("    - {}\n", escape_single_line(&line));
        if !finding.remedy.is_empty() {
            text += &format!("      Remedy: {}\n", escape_single_line(&finding.remedy));
        }
    }

    if text.is_empty() { text } else { format!("  {heading}:\n{text}") }
}

/// Returns the document for `--output`. It omits the Compose files, which can contain credentials.
pub fn to_document(plan: &MigrationPlan) -> Value {
    let stacks = plan.stacks.iter().map(|stack| {
        Record::new()
            .set("Name", &stack.name)
            .set("Blocked", has_blocker(&plan.findings) || has_blocker(&stack.findings))
            .set("Services", &stack.services)
            .set("Networks", &stack.networks)
            .set("Secrets", &stack.secrets)
            .set("Configs", &stack.configs)
            .set("Volumes", &stack.volumes)
            .set("VolumeBytes", stack.volume_bytes)
            .set("StoppedServices", &stack.stopped_services)
            .set("LinkedStacks", &stack.linked_stacks)
            .set("Findings", finding_records(&stack.findings))
    });

    Record::new()
        .set("DockerClusterID", &plan.docker_cluster_id)
        .set("Findings", finding_records(&plan.findings))
        .set("Stacks", stacks.collect::<Vec<_>>())
        .into()
}

fn finding_records(findings: &[MigrationFinding]) -> Vec<Record> {
    let to_record = |finding: &MigrationFinding| {
        Record::new()
            .set("Kind", finding.kind().as_str_name().to_lowercase())
            .set("Object", &finding.object)
            .set("Message", &finding.message)
            .set("Remedy", &finding.remedy)
    };
    findings.iter().map(to_record).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn finding(kind: Kind, object: &str, message: &str, remedy: &str) -> MigrationFinding {
        MigrationFinding {
            kind: kind.into(),
            object: object.into(),
            message: message.into(),
            remedy: remedy.into(),
        }
    }

    fn plan() -> MigrationPlan {
        let shop = StackPlan {
            name: "shop".into(),
            services: vec!["shop_db".into(), "shop_web".into()],
            volumes: vec!["shop_data@w1".into()],
            volume_bytes: Some(2_000_000),
            stopped_services: vec!["shop_db".into()],
            linked_stacks: vec!["proxy".into()],
            findings: vec![finding(Kind::Blocker, "service shop_db", "x\n2. \x1b[2J", "remove it")],
            compose_file: "password".into(),
            ..StackPlan::default()
        };
        let proxy = StackPlan {
            name: "proxy".into(),
            services: vec!["proxy_traefik".into()],
            ..StackPlan::default()
        };
        MigrationPlan {
            stacks: vec![shop, proxy],
            findings: vec![finding(Kind::Difference, "", "networks are encrypted", "")],
            ..MigrationPlan::default()
        }
    }

    #[test]
    fn lists_stacks_in_order_and_escapes_text_from_docker() {
        let expected = expect![[r"
            All stacks
              Behaves differently:
                - networks are encrypted

            1. shop (blocked)
              Moves, except as noted:
                Services: shop_db, shop_web
                Volumes (2MB): shop_data@w1
              Cannot move:
                - service shop_db: x\n2. \u{1b}[2J
                  Remedy: remove it
              Shares a network with: proxy
              Expected downtime: shutdown and startup of shop_db, plus a few seconds

            2. proxy
              Moves as it is:
                Services: proxy_traefik
              Expected downtime: none
        "]];
        expected.assert_eq(&format_plan(&plan()));
    }

    #[test]
    fn document_omits_compose_files() {
        let document = to_document(&plan()).to_string();
        assert!(document.contains(r#""Kind":"blocker""#) && !document.contains("password"));
    }
}
