//! The files of `writer.py`. All hosts of a lab share a clock, so their times are comparable.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::UNIX_EPOCH;

/// An insert that a server has acknowledged. Times are in seconds since the Unix epoch.
#[derive(Debug, Clone)]
pub struct Commit {
    pub start: f64,
    pub end: f64,
    pub id: String,
    /// Increases with every promotion.
    pub timeline: u64,
}

/// The results of all clients.
#[derive(Debug, Default)]
pub struct Records {
    /// By the name of the file, which starts with the host to which the client connects.
    commits: BTreeMap<String, Vec<Commit>>,
    /// Number of failed attempts.
    pub errors: usize,
}

/// Returns the current time in the unit of [`Commit`].
pub fn now() -> f64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs_f64()
}

impl Records {
    pub(super) fn read(dir: &Path) -> Self {
        let mut records = Self::default();
        for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
            let text = fs::read_to_string(entry.path()).unwrap();
            let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
            let (errors, commits): (Vec<&str>, Vec<&str>) =
                lines.partition(|line| line.starts_with("error "));

            records.errors += errors.len();
            let name = entry.file_name().into_string().unwrap();
            records.commits.insert(name, commits.into_iter().map(parse_commit).collect());
        }
        records
    }

    /// Returns the commits of each client that connects to the service's name.
    pub fn service_clients(&self) -> impl Iterator<Item = &Vec<Commit>> {
        let clients = self.commits.iter().filter(|(name, _)| !name.starts_with("member-"));
        clients.map(|(_, commits)| commits)
    }

    /// Returns the longest time in seconds between two commits of such a client, of which the second
    /// came after `since`.
    pub fn longest_pause(&self, since: f64) -> f64 {
        let pairs = self.service_clients().flat_map(|commits| commits.windows(2));
        let recent = pairs.filter(|pair| pair[1].end > since);
        recent.map(|pair| pair[1].end - pair[0].end).fold(0.0, f64::max)
    }

    /// Asserts that `rows`, with one ID in each line, has every commit. Returns their number.
    pub fn assert_none_lost(&self, rows: &str) -> usize {
        let stored: BTreeSet<&str> = rows.lines().collect();
        let all: Vec<&Commit> = self.commits.values().flatten().collect();
        let lost: Vec<_> =
            all.iter().filter(|commit| !stored.contains(commit.id.as_str())).collect();

        assert!(!all.is_empty() && lost.is_empty(), "lost {lost:#?} of {} commits", all.len());
        all.len()
    }

    /// Asserts that no primary has acknowledged an insert that began after a later primary's first.
    pub fn assert_one_primary_at_a_time(&self) {
        let mut first_ends = BTreeMap::<u64, f64>::new();
        for commit in self.commits.values().flatten() {
            let first = first_ends.entry(commit.timeline).or_insert(commit.end);
            *first = first.min(commit.end);
        }

        for commit in self.commits.values().flatten() {
            for (timeline, end) in first_ends.range(commit.timeline + 1..) {
                assert!(commit.start < *end, "{commit:?} followed a commit on timeline {timeline}");
            }
        }
    }
}

fn parse_commit(line: &str) -> Commit {
    let words: Vec<&str> = line.split(' ').collect();
    let ["ok", start, end, id, timeline] = words[..] else { panic!("invalid record {line:?}") };
    Commit {
        start: start.parse().unwrap(),
        end: end.parse().unwrap(),
        id: id.to_owned(),
        timeline: timeline.parse().unwrap(),
    }
}
