//! Action buttons and the forms that they open.

use maud::{Html, html};
use swarm_api::Annotations;
use swarm_api::stack::{NAMESPACE_LABEL, strip_prefix};
use swarm_client::engine::api_path;

use crate::cluster::{ClusterState, stack_name};
use crate::permissions::Permissions;

/// Returns the URL of an action, such as `/networks/remove`, for the object `name` on the node
/// `node_id`.
pub fn action_url(segments: [&str; 2], name: &str, node_id: &str) -> String {
    api_path(&segments, &[("name", name), ("node", node_id)])
}

/// A button that posts to `url` after a confirmation.
pub struct ConfirmButton<'a> {
    pub verb: &'a str,
    /// Kind and name of the object, such as `network backend`.
    pub object: &'a str,
    pub url: String,
    pub consequence: &'a str,
    pub is_destructive: bool,
    /// Page to open afterwards.
    pub next: Option<&'a str>,
}

impl<'a> ConfirmButton<'a> {
    /// Returns a button that removes `object`.
    pub fn remove(object: &'a str, url: String, consequence: &'a str) -> Self {
        Self { verb: "Remove", object, url, consequence, is_destructive: true, next: None }
    }

    /// Renders the button.
    pub fn render(&self) -> Html {
        let title = format!("{} {}", self.verb, self.object);
        html! {
            button.danger[self.is_destructive] type="button" data-post=(self.url) data-title=(title)
                data-confirm=(self.consequence) data-next=[self.next] aria-label=(title)
            { (self.verb) "…" }
        }
    }
}

/// A button that opens a form in a dialog.
pub struct FormButton<'a> {
    /// Label of the button and of the form's submit button.
    pub verb: &'a str,
    pub title: &'a str,
    pub url: String,
    /// `primary`, `danger` or an empty string.
    pub class: &'a str,
}

impl FormButton<'_> {
    /// Renders the button, followed by the hidden form that the script copies into the dialog.
    pub fn render(&self, fields: &Html) -> Html {
        let submit_class = if self.class.is_empty() { "primary" } else { self.class };
        html! {
            button class=(self.class) type="button" data-form { (self.verb) "…" }
            form hidden method="post" action=(self.url) autocomplete="off" {
                h2 { (self.title) }
                (fields)
                p.notice.danger role="alert" hidden {}
                div.actions {
                    button class=(submit_class) { (self.verb) }
                    button type="button" data-cancel { "Cancel" }
                }
            }
        }
    }
}

/// Renders a labeled form control.
pub fn field(label: &str, hint: &str, control: &Html) -> Html {
    html! { label.stacked { span { (label) } (control) @if !hint.is_empty() { small { (hint) } } } }
}

/// Renders a text field that must be filled in.
pub fn required_field(label: &str, name: &str, hint: &str) -> Html {
    field(label, hint, &html! { input name=(name) required spellcheck="false"; })
}

/// Renders a text field that may be empty.
pub fn optional_field(label: &str, name: &str, hint: &str) -> Html {
    field(label, hint, &html! { input name=(name) spellcheck="false"; })
}

/// Renders a checkbox that submits `true`.
pub fn checkbox(label: &str, name: &str) -> Html {
    html! { label { input type="checkbox" name=(name) value="true"; " " (label) } }
}

/// Renders the name field of a new object. An operator of specific stacks must also select the
/// stack.
pub fn name_fields(permissions: &Permissions) -> Html {
    let stacks = permissions.stacks();
    let Some(first) = stacks.first() else { return required_field("Name", "name", "") };
    let select = html! { select name="stack" { @for stack in stacks { option { (stack) } } } };
    let hint = format!("Must start with the name of the stack, as in {first}_example.");
    html! { (field("Stack", "", &select)) (required_field("Name", "name", &hint)) }
}

/// Renders an option for each node, after one for all nodes.
pub fn node_options(cluster: &ClusterState, selected_id: &str) -> Html {
    html! {
        option value="" { "All nodes" }
        @for node in cluster.sorted_nodes() {
            option value=(node.id) selected[node.id == selected_id] { (node.hostname()) }
        }
    }
}

/// Renders the selector that limits a list to one node.
pub fn node_filter(cluster: &ClusterState, selected_id: &str) -> Html {
    html! {
        select aria-label="Show node" data-node-filter { (node_options(cluster, selected_id)) }
    }
}

/// Returns the annotations for the values of [`name_fields`].
pub fn annotations(name: &str, stack: &str) -> Annotations {
    let label = (!stack.is_empty()).then(|| (NAMESPACE_LABEL.to_owned(), stack.to_owned()));
    Annotations { name: name.trim().to_owned(), labels: label.into_iter().collect() }
}

/// Returns whether the user is offered the operations on a volume and its backups. An operator has
/// access to the volumes whose name belongs to its stacks, unless a service that it cannot control
/// uses them.
pub fn may_access_volume(permissions: &Permissions, cluster: &ClusterState, name: &str) -> bool {
    if permissions.is_admin() {
        return true;
    }
    if !owning_stack(permissions, cluster, name).is_some_and(|stack| permissions.may_change(stack))
    {
        return false;
    }

    let summaries = cluster.volume_summaries.iter().filter(|summary| summary.name == name);
    let mut users =
        summaries.flat_map(|summary| &summary.services).filter_map(|name| cluster.service(name));
    users.all(|service| {
        let annotations = service.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
        permissions.may_control_task(annotations, service.task_spec())
    })
}

/// Returns the stack that the name of a volume belongs to. If both `shop` and `shop_eu` are
/// known, `shop_eu_data` belongs to the longer one. Without a known stack, the name ends at `_`.
pub fn owning_stack<'a>(
    permissions: &'a Permissions,
    cluster: &'a ClusterState,
    volume: &'a str,
) -> Option<&'a str> {
    let deployed = cluster.services.values().map(stack_name);
    let known = deployed.chain(permissions.stacks().iter().map(String::as_str));
    let longest =
        known.filter(|stack| strip_prefix(volume, stack).is_some()).max_by_key(|stack| stack.len());
    longest.or_else(|| volume.split_once('_').map(|(stack, _)| stack))
}

#[cfg(test)]
mod tests {
    use swarm_api::{ClientRole, Service, ServiceSpec};

    use super::*;

    #[test]
    fn volume_belongs_to_stack_with_longest_prefix() {
        let annotations = Some(annotations("shop_db_main", "shop_db"));
        let spec = Some(ServiceSpec { annotations, ..ServiceSpec::default() });
        let mut cluster = ClusterState::default();
        cluster.objects.services.insert("s".into(), Service { spec, ..Service::default() });
        let operator = Permissions::new(ClientRole::Operator, vec!["shop".into()]);
        for (name, expected) in [("shop_data", true), ("shop_db_data", false), ("data", false)] {
            assert_eq!(may_access_volume(&operator, &cluster, name), expected, "{name}");
            assert!(may_access_volume(&Permissions::admin(), &cluster, name));
            assert!(!may_access_volume(&Permissions::viewer(), &cluster, name));
        }
    }
}
