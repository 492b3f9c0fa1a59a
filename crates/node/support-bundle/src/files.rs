//! The files of a report, with a limit on their total size.

use std::collections::BTreeMap;
use std::io;

use serde::Serialize;
use swarm_docker_types::support::MAX_REPORT_SIZE;

/// Maximum size of a list of objects, in bytes.
const MAX_LIST_SIZE: usize = 8 << 20;
/// File that lists what could not be collected.
const OMITTED_FILE: &str = "omitted.txt";

/// Collected files.
#[derive(Default)]
pub struct Files {
    contents: BTreeMap<String, String>,
    size: usize,
    omitted: String,
}

impl Files {
    /// Adds a file, or records why it is missing.
    pub fn add(&mut self, name: &str, text: io::Result<String>) {
        match text {
            Ok(text) if self.size + text.len() <= MAX_REPORT_SIZE => {
                self.size += text.len();
                self.contents.insert(name.to_owned(), text);
            }
            Ok(_) => self.omit(name, "the report has reached its size limit"),
            Err(error) => self.omit(name, &error.to_string()),
        }
    }

    /// Adds a JSON array with as many of `objects` as fit.
    pub fn add_list(&mut self, name: &str, objects: impl IntoIterator<Item = impl Serialize>) {
        let mut items = Vec::new();
        let mut size = 0;
        for object in objects {
            let item = match serde_json::to_string_pretty(&object) {
                Ok(item) => item,
                Err(error) => return self.omit(name, &error.to_string()),
            };

            size += item.len();
            if size > MAX_LIST_SIZE {
                self.omit(name, &format!("truncated after {} objects", items.len()));
                break;
            }
            items.push(item);
        }

        self.add(name, Ok(format!("[{}]\n", items.join(",\n"))));
    }

    fn omit(&mut self, name: &str, reason: &str) {
        self.omitted += &format!("{name}: {reason}\n");
    }

    /// Returns the contents by name.
    pub fn finish(mut self) -> BTreeMap<String, String> {
        if !self.omitted.is_empty() {
            self.contents.insert(OMITTED_FILE.to_owned(), self.omitted);
        }
        self.contents
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncates_lists_and_records_omissions() {
        let mut files = Files::default();
        files.add_list("list.json", std::iter::repeat_n("x".repeat(MAX_LIST_SIZE / 8), 9));
        files.add("large.txt", Ok("x".repeat(MAX_REPORT_SIZE)));
        let files = files.finish();
        assert_eq!(serde_json::from_str::<Vec<String>>(&files["list.json"]).unwrap().len(), 7);
        let expected = "list.json: truncated after 7 objects\n\
                        large.txt: the report has reached its size limit\n";
        assert_eq!(files[OMITTED_FILE], expected);
    }
}
