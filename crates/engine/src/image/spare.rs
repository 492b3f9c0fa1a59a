//! Images that a node can do without, because they can be fetched again.

use std::time::SystemTime;

use super::ImageStore;
use super::catalog::{Record, Records, repository};
use super::error::Result;

/// An image that came from a registry or another node, or was brought to one, or that has no name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spare {
    /// Of its manifest.
    pub digest: String,
    pub id: String,
    /// Since when it is here.
    pub stored: SystemTime,
}

impl ImageStore {
    /// All of them, whether something uses them or not. What was built, loaded or imported here may be nowhere else.
    pub async fn spares(&self) -> Result<Vec<Spare>> {
        self.with_inner(|inner| {
            let records = inner.catalog.records();
            let mut spares = Vec::new();
            for record in records.images.iter().filter(|record| records.is_spare(record)) {
                let (file, _) = inner.blobs.open_blob(&record.digest)?;
                let stored = file.metadata().and_then(|meta| meta.modified());
                spares.push(Spare {
                    digest: record.digest.clone(),
                    id: record.id.clone(),
                    stored: stored.unwrap_or_else(|_| SystemTime::now()),
                });
            }
            Ok(spares)
        })
        .await
    }
}

impl Records {
    /// Images get a name with a digest when they are pulled or pushed, by which each tag of that repository can be fetched again.
    /// A list has one from the beginning. And nobody will ask for one without any name.
    fn is_spare(&self, record: &Record) -> bool {
        let is_list = record.tags.iter().any(|tag| self.lists.contains_key(tag));
        let is_there =
            |tag: &String| record.digests.iter().any(|name| repository(name) == repository(tag));
        !is_list && record.tags.iter().all(is_there)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_in_a_registry_by_another_name_alone_stays() {
        let names = |text: &str| text.split_terminator(' ').map(str::to_owned).collect();
        for (tags, digests, is_spare) in [
            ("", "", true),
            ("web:1", "", false),
            ("web:1 web:2", "web@sha256:a", true),
            ("web:1 localhost:5000/web:1", "localhost:5000/web@sha256:a", false),
        ] {
            let record = Record { tags: names(tags), digests: names(digests), ..Record::default() };
            assert_eq!(Records::default().is_spare(&record), is_spare, "{tags}");
        }
    }
}
