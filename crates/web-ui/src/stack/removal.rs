//! The dialogs that remove a stack. They show the fates that the managers give to its parts.

use maud::{Html, html};
use swarm_rpc::stack_part::Fate;
use swarm_rpc::{GetStackResponse, StackSummary};

/// Renders the button that removes a stack, or that deletes what a removal has kept.
pub fn button(name: &str, stack: &GetStackResponse) -> Html {
    html! {
        @if stack.is_removed {
            button.danger type="button" data-post={ "/stack/" (name) "/purge" }
                data-title={ "Delete the data of stack " (name) } data-confirm=(describe_purge(stack))
                data-next="/" { "Delete…" }
        } @else {
            button.danger type="button" data-post={ "/stack/" (name) "/remove" }
                data-title={ "Remove stack " (name) } data-confirm=(describe_removal(stack))
                data-next="/" { "Remove…" }
        }
    }
}

/// Renders links to the `removed` stacks, on whose pages they can be deployed again or deleted.
pub fn links(removed: &[StackSummary]) -> Html {
    html! {
        @if !removed.is_empty() {
            p.muted #removed-stacks {
                "Removed stacks whose data is kept:"
                @for stack in removed { " " a href={ "/stack/" (stack.name) } { (stack.name) } }
            }
        }
    }
}

fn describe_removal(stack: &GetStackResponse) -> String {
    let paragraphs = [
        list("Deleted", stack, &[Fate::Removed]),
        list("Kept for a later deployment of this name", stack, &[Fate::Kept, Fate::External]),
        stack.follow.as_ref().map(|_| "The stack stops following its repository.".to_owned()),
    ];
    Vec::from_iter(paragraphs.into_iter().flatten()).join("\n\n")
}

fn describe_purge(stack: &GetStackResponse) -> String {
    let paragraphs = [
        list("Deleted", stack, &[Fate::Removed, Fate::Kept]),
        list("Kept, but without the stack's passwords", stack, &[Fate::External]),
        Some("Backups are kept, and may need these passwords.".to_owned()),
    ];
    Vec::from_iter(paragraphs.into_iter().flatten()).join("\n\n")
}

/// Names the parts that have one of `fates`, if there are any.
fn list(heading: &str, stack: &GetStackResponse, fates: &[Fate]) -> Option<String> {
    let parts = stack.parts.iter().filter(|part| fates.contains(&part.fate()));
    let names: Vec<String> = parts.map(ToString::to_string).collect();
    (!names.is_empty()).then(|| format!("{heading}: {}.", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use swarm_rpc::StackPart;
    use swarm_rpc::stack_part::Type;

    use super::*;

    #[test]
    fn dialogs_list_what_stays_and_what_goes() {
        let parts = [
            (Type::Service, "shop_db", Fate::Removed),
            (Type::HostPath, "/srv", Fate::External),
            (Type::Variable, "PASSWORD", Fate::Kept),
        ];
        let parts = parts.map(|(kind, name, fate)| StackPart {
            r#type: kind.into(),
            name: name.into(),
            fate: fate.into(),
        });
        let mut stack = GetStackResponse { parts: parts.into(), ..Default::default() };

        let html = button("shop", &stack).into_string();
        let expected = "Deleted: service shop_db.\n\nKept for a later deployment of this name: host \
                        path /srv, variable PASSWORD.";
        assert!(html.contains("/shop/remove") && html.contains(expected), "{html}");

        stack.parts.remove(0);
        stack.is_removed = true;
        let html = button("shop", &stack).into_string();
        assert!(html.contains("/shop/purge") && html.contains("Deleted: variable PASSWORD."));
    }
}
