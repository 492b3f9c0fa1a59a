//! Page content as HTML fragments, and diffing against the browser's copy. Performs no I/O.

use std::collections::HashMap;
use std::ops::Range;

use maud::Html;
use serde::Serialize;

/// HTML fragment identified by the ID of its root element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fragment {
    pub id: String,
    pub html: String,
    /// Byte ranges of consecutive list rows in `html`.
    row_ranges: Vec<Range<usize>>,
}

/// Ordered fragments of a page.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PageContent {
    /// CSS class of the enclosing element.
    pub class: String,
    pub fragments: Vec<Fragment>,
}

/// Incremental update in the format expected by the browser script.
#[derive(Debug, Serialize)]
pub struct Patch<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    class: Option<&'a str>,
    /// IDs of all fragments, if the set or order of fragments changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<Vec<&'a str>>,
    fragments: Vec<FragmentPatch<'a>>,
}

#[derive(Debug, Serialize)]
struct FragmentPatch<'a> {
    id: &'a str,
    html: String,
}

impl PageContent {
    pub fn new(class: impl Into<String>) -> Self {
        Self { class: class.into(), fragments: Vec::new() }
    }

    #[must_use]
    pub fn with(mut self, id: impl Into<String>, html: Html) -> Self {
        self.add(id, html);
        self
    }

    pub fn add(&mut self, id: impl Into<String>, html: Html) {
        self.add_list(id, html, &[]);
    }

    /// Adds a fragment whose `html` contains `rows` as consecutive children of one element. Patches
    /// omit unchanged rows, so each row needs a unique ID or link by which the browser script can
    /// find it.
    pub fn add_list(&mut self, id: impl Into<String>, html: Html, rows: &[Html]) {
        let html = html.into_string();

        let mut row_ranges = Vec::new();
        let mut end = 0;
        for row in rows {
            let text = row.clone().into_string();
            if let Some(offset) = html[end..].find(&text) {
                let start = end + offset;
                end = start + text.len();
                row_ranges.push(start..end);
            }
        }

        self.fragments.push(Fragment { id: id.into(), html, row_ranges });
    }

    /// Returns the patch that transforms `previous` into `self`, or `None` if they are equal.
    pub fn diff<'a>(&'a self, previous: &Self) -> Option<Patch<'a>> {
        let existing: HashMap<&str, &Fragment> =
            previous.fragments.iter().map(|fragment| (fragment.id.as_str(), fragment)).collect();

        let mut fragments = Vec::new();
        for fragment in &self.fragments {
            let html = match existing.get(fragment.id.as_str()) {
                Some(previous) if previous.html == fragment.html => continue,
                Some(previous) => fragment.diff(previous),
                None => fragment.html.clone(),
            };
            fragments.push(FragmentPatch { id: &fragment.id, html });
        }

        let is_same_order = self.ids().eq(previous.ids());
        let is_same_class = self.class == previous.class;
        if fragments.is_empty() && is_same_order && is_same_class {
            return None;
        }

        Some(Patch {
            class: (!is_same_class).then_some(self.class.as_str()),
            order: (!is_same_order).then(|| self.ids().collect()),
            fragments,
        })
    }

    fn ids(&self) -> impl Iterator<Item = &str> {
        self.fragments.iter().map(|fragment| fragment.id.as_str())
    }
}

impl Fragment {
    fn rows(&self) -> Vec<&str> {
        self.row_ranges.iter().map(|range| &self.html[range.clone()]).collect()
    }

    /// Returns the HTML in which each run of rows that are unchanged since `previous` is replaced
    /// by a placeholder.
    fn diff(&self, previous: &Self) -> String {
        let (Some(first), Some(last)) = (self.row_ranges.first(), self.row_ranges.last()) else {
            return self.html.clone();
        };

        let rows = self.rows();
        let old_rows = previous.rows();
        let positions: HashMap<&str, usize> =
            old_rows.iter().enumerate().map(|(index, row)| (*row, index)).collect();

        let mut html = self.html[..first.start].to_owned();
        let mut index = 0;
        while index < rows.len() {
            let Some(&position) = positions.get(rows[index]) else {
                html.push_str(rows[index]);
                index += 1;
                continue;
            };

            // The run includes this row, and lasts while both lists have the same rows.
            let pairs = rows[index..].iter().zip(&old_rows[position..]);
            let unchanged = pairs.take_while(|(row, old_row)| row == old_row).count();
            html.push_str(&placeholder(rows[index], unchanged));
            index += unchanged;
        }

        html + &self.html[last.end..]
    }
}

/// Returns a placeholder for `count` rows: the first row's element without its content.
fn placeholder(row: &str, count: usize) -> String {
    // `>` is escaped in attribute values, so the first occurrence closes the tag.
    let opening_tag = row.split('>').next().unwrap_or_default();
    let tag_name = opening_tag.trim_start_matches('<').split(' ').next().unwrap_or_default();
    format!("{opening_tag} data-unchanged=\"{count}\"></{tag_name}>")
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;

    fn list(title: &str, rows: &[(&str, &str)]) -> PageContent {
        let rows: Vec<Html> =
            rows.iter().map(|(id, text)| html! { li #(id) title=">" { (text) } }).collect();
        let mut content = PageContent::new("list");
        content.add_list("l", html! { ul #l title=(title) { @for row in &rows { (row) } } }, &rows);
        content
    }

    fn patch_html(content: &PageContent, previous: &PageContent) -> String {
        let patch = content.diff(previous).unwrap();
        assert!(patch.order.is_none() && patch.class.is_none());
        patch.fragments[0].html.clone()
    }

    #[test]
    fn unchanged_rows_are_not_resent() {
        let previous = list("a", &[("1", "a"), ("2", "b"), ("3", "c"), ("4", "d")]);
        assert!(previous.diff(&previous).is_none());
        let edited = list("a", &[("1", "a"), ("2", "b"), ("3", "new"), ("4", "d")]);
        assert_eq!(
            patch_html(&edited, &previous),
            "<ul id=\"l\" title=\"a\"><li id=\"1\" title=\"&gt;\" data-unchanged=\"2\"></li>\
             <li id=\"3\" title=\"&gt;\">new</li>\
             <li id=\"4\" title=\"&gt;\" data-unchanged=\"1\"></li></ul>"
        );
        let moved = list("b", &[("3", "c"), ("4", "d"), ("1", "a"), ("2", "b")]);
        assert_eq!(
            patch_html(&moved, &previous),
            "<ul id=\"l\" title=\"b\"><li id=\"3\" title=\"&gt;\" data-unchanged=\"2\"></li>\
             <li id=\"1\" title=\"&gt;\" data-unchanged=\"2\"></li></ul>"
        );
        assert_eq!(patch_html(&list("a", &[]), &previous), "<ul id=\"l\" title=\"a\"></ul>");
    }
}
