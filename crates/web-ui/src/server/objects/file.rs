//! Secrets and configs, with their versions and the services that use them. The managers never
//! return a secret's data.

pub mod action;
pub mod kind;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use axum::extract::Path;
use maud::{Html, html};
use swarm_api::stack;
use swarm_api::text::natural_sort::natural_cmp;
use swarm_docker_types::display::capitalize;

use self::kind::{Configs, File, Kind};
use super::context::{Context, Panel};
use super::control::{ConfirmButton, action_url};
use super::table::{
    ACTIONS, ago, empty, labels, link, missing, properties, section, table, text, used_by,
};
use crate::cluster::ClusterState;
use crate::permissions::Permissions;
use crate::server::fragment_response;
use crate::view::format::format_size;

/// A service that uses a version, and the path or variable that receives the data.
type Use<'a> = (&'a str, String);

/// The versions of one secret or config, newest first, each with its uses.
struct History<'a> {
    name: &'a str,
    versions: Vec<(&'a File, Vec<Use<'a>>)>,
}

/// Groups the files by the name that their versions share.
fn group<'a, K: Kind>(files: &'a [File], cluster: &'a ClusterState) -> Vec<History<'a>> {
    let mut uses: HashMap<&str, Vec<Use<'_>>> = HashMap::new();
    for service in cluster.services.values() {
        let container = service.spec.as_ref().and_then(|spec| spec.container());
        for (id, target) in container.map(K::references).unwrap_or_default() {
            uses.entry(id).or_default().push((service.spec_name(), target));
        }
    }

    let mut groups: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for file in files {
        let uses = uses.remove(file.id.as_str()).unwrap_or_default();
        groups.entry(&file.base_name).or_default().push((file, uses));
    }

    let mut histories = Vec::new();
    for (name, mut versions) in groups {
        versions.sort_by_key(|(file, _)| Reverse(file.meta.created_index));
        histories.push(History { name, versions });
    }
    histories.sort_by(|a, b| natural_cmp(a.name, b.name));
    histories
}

impl<'a> History<'a> {
    /// Returns the newest version in use or, if there is none, the newest version.
    fn current(&self) -> &'a File {
        let in_use = self.versions.iter().find(|(_, uses)| !uses.is_empty());
        // A history has at least one version.
        let (file, _) = in_use.unwrap_or(&self.versions[0]);
        file
    }

    /// Returns the version that `name` selects: the current one for the shared name.
    fn find(&self, name: &str) -> Option<&'a File> {
        if self.name == name {
            return Some(self.current());
        }
        self.versions.iter().map(|(file, _)| *file).find(|file| file.name == name)
    }

    fn services(&self) -> BTreeSet<&'a str> {
        self.versions.iter().flat_map(|(_, uses)| uses).map(|(service, _)| *service).collect()
    }

    fn stack_link(&self) -> Html {
        let stack = stack::namespace(Some(&self.current().annotations));
        html! { @if !stack.is_empty() { (link("stack", stack)) } }
    }

    /// Renders the buttons that the user may use. `content` is the initial text of an update.
    fn buttons<K: Kind>(&self, permissions: &Permissions, content: Option<&str>) -> Html {
        let current = self.current();
        let services = self.services();
        if !permissions.may_change_object(Some(&current.annotations)) {
            return html! {};
        }

        let is_system = stack::is_system(Some(&current.annotations.labels));
        let has_base = self.versions.iter().any(|(file, _)| file.name == self.name);
        let name = if has_base { self.name } else { &current.name };
        let object = format!("{} {name}", K::NOUN);
        let next = format!("/{}", K::PLURAL);
        let url = action_url([K::PLURAL, "remove"], name, "");
        let remove = ConfirmButton::remove(&object, url, "The data will be deleted permanently.");
        let remove = ConfirmButton { next: Some(&next), ..remove };

        html! {
            @if !is_system && let Some(content) = content {
                (action::update_button::<K>(self.name, content, services.len()))
            }
            @if services.is_empty() { (remove.render()) }
        }
    }
}

fn service_links<'a>(services: impl IntoIterator<Item = &'a str>) -> Html {
    used_by(&Vec::from_iter(services.into_iter().map(|name| link("service", name))))
}

fn size(file: &File) -> Html {
    html! { @if let Some(data) = &file.data { (format_size(data.len() as u64)) } }
}

/// Renders all secrets or configs.
pub async fn list<K: Kind>(context: Context) -> Panel {
    let files = K::list(&context.client).await?;
    let cluster = context.cluster();
    let permissions = &context.permissions;
    let histories = group::<K>(&files, &cluster);

    let rows = histories.iter().map(|history| {
        let current = history.current();
        [
            link(K::NOUN, history.name),
            history.stack_link(),
            service_links(history.services()),
            size(current),
            text(&history.versions.len().to_string()),
            ago(current.meta.created_at.as_ref()),
            // A config is edited on its own page, which has its content.
            history.buttons::<K>(permissions, current.data.is_none().then_some("")),
        ]
    });

    let noun = capitalize(K::NOUN);
    let headers = [noun.as_str(), "Stack", "Used by", "Size", "Versions", "Updated", ACTIONS];
    let message = format!("No {} yet. To create one from a file:", K::PLURAL);
    let command = format!("swarmctl {} create NAME FILE", K::NOUN);
    Ok(fragment_response(html! {
        div.actions { @if permissions.may_operate() { (action::create_button::<K>(permissions)) } }
        @if histories.is_empty() { (empty(&message, &command)) }
        @else { (table(headers, rows)) }
    }))
}

/// Renders a secret or config. `name` selects its current version, or is the name of another
/// version.
pub async fn details<K: Kind>(context: Context, Path(name): Path<String>) -> Panel {
    let files = K::list(&context.client).await?;
    let cluster = context.cluster();
    let histories = group::<K>(&files, &cluster);
    let found = histories.iter().find_map(|history| Some((history, history.find(&name)?)));
    let Some((history, file)) = found else {
        return Ok(fragment_response(missing(K::NOUN, &name)));
    };

    let content = file.data.as_deref().and_then(|data| std::str::from_utf8(data).ok());
    let content = content.filter(|content| !content.contains('\0'));

    Ok(fragment_response(html! {
        (properties([
            ("Version of", html! { @if history.name != name { (link(K::NOUN, history.name)) } }),
            ("Stack", history.stack_link()),
            ("Size", size(file)),
            ("Created", ago(file.meta.created_at.as_ref())),
            ("ID", text(&file.id)),
        ]))
        div.actions { (history.buttons::<K>(&context.permissions, Some(content.unwrap_or_default()))) }
        (use_table::<K>(history))
        @if let Some(content) = content {
            (section("Content", &html! { pre.content tabindex="0" { "\n" (content) } }))
        } @else if file.data.is_some() {
            (section("Content", &html! { p.muted { "The content is binary." } }))
        } @else if K::NOUN == Configs::NOUN {
            (section("Content", &html! { p.muted { "Only users who may change this config can read it." } }))
        }
        @if history.versions.len() > 1 { (version_table::<K>(history)) }
        (labels(Some(&file.annotations.labels)))
    }))
}

fn use_table<K: Kind>(history: &History<'_>) -> Html {
    let mut uses: Vec<&Use<'_>> = history.versions.iter().flat_map(|(_, uses)| uses).collect();
    if uses.is_empty() {
        let command = format!("swarmctl service update --{}-add {} SERVICE", K::NOUN, history.name);
        return empty(&format!("No service uses this {}. To add it to one:", K::NOUN), &command);
    }

    uses.sort();
    let rows = uses.into_iter().map(|(service, target)| [link("service", service), text(target)]);
    section("Used by", &table(["Service", "Delivered as"], rows))
}

fn version_table<K: Kind>(history: &History<'_>) -> Html {
    let rows = history.versions.iter().map(|(file, uses)| {
        let is_current = file.id == history.current().id;
        [
            html! {
                (link(K::NOUN, &file.name))
                @if is_current { " " span.badge.info { "current" } }
            },
            ago(file.meta.created_at.as_ref()),
            size(file),
            service_links(uses.iter().map(|(service, _)| *service)),
        ]
    });
    section("Versions", &table(["Version", "Created", "Size", "Used by"], rows))
}
