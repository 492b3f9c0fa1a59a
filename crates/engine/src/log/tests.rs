//! Tests of time ranges, searches and the archive, with real files.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::archive::{Archive, TaskLog};
use super::scan::Scan;
use super::writer::Writer;
use super::*;

/// Appends lines, each with its time, as one run of a container.
fn write(dir: &Path, segment_size: u64, lines: impl IntoIterator<Item = (u64, String)>) {
    let mut writer = Writer::new(dir.to_owned(), segment_size, 1000, WriterSettings::default());
    let mut splitter = LineSplitter::new(LogStream::Stdout);
    for (time, line) in lines {
        splitter.feed(format!("{line}\n").as_bytes(), time, &mut writer);
    }
    assert!(writer.flush());
}

/// Returns the selected lines, and the number of steps that they took.
fn read(dir: &Path, options: LogOptions, text: &str) -> (Vec<String>, usize) {
    let mut scan = Scan::open(dir, options, LogSearch::new(text).unwrap().map(Arc::new)).unwrap();
    let mut output = Vec::new();
    for steps in 1.. {
        let batch = scan.step(dir).unwrap();
        for line in batch.lines {
            output.extend(line.data.iter().chain((!line.partial).then_some(&b'\n')));
        }
        if !batch.has_more {
            return (String::from_utf8(output).unwrap().lines().map(Into::into).collect(), steps);
        }
    }
    unreachable!("the range has no end")
}

fn range(since: u64, until: u64) -> LogOptions {
    LogOptions { since: Some(since), until: Some(until), ..LogOptions::default() }
}

#[test]
fn time_range_is_found_without_reading_the_log() {
    let dir = tempfile::tempdir().unwrap();
    // Each time has two lines.
    let line = |number: u64| format!("{number:0200}");
    write(dir.path(), 400_000, (0..8000).map(|number| (number / 2, line(number))));

    for since in (0..3990).step_by(133) {
        let (lines, steps) = read(dir.path(), range(since, since + 1), "");
        assert_eq!(lines, (2 * since..2 * since + 4).map(line).collect::<Vec<_>>());
        assert!(steps <= 3, "{steps} steps for {since}");

        let last = LogOptions { tail: Some(1), since: None, ..range(0, since) };
        assert_eq!(read(dir.path(), last, "").0, [line(2 * since + 1)]);
    }
    assert!(read(dir.path(), range(4000, 5000), "").0.is_empty());
}

#[test]
fn time_range_is_complete_after_the_clock_was_set_back() {
    let dir = tempfile::tempdir().unwrap();
    for run in ["first", "second"] {
        write(dir.path(), 100_000, (0..3000).map(|time| (time, format!("{run} {time}"))));
    }

    for text in ["", "1500"] {
        assert_eq!(read(dir.path(), range(1500, 1500), text).0, ["first 1500", "second 1500"]);
    }
}

#[test]
fn search_finds_the_visible_text_of_whole_lines() {
    let dir = tempfile::tempdir().unwrap();
    let colored = "\x1b[31mAccess\x1b[0m denied";
    let quoted = "say \"access DENIED\"\tC:\\";
    let long = format!("{}access denied{}", "x".repeat(MAX_PAYLOAD_SIZE - 3), "y".repeat(500_000));
    let other = "z".repeat(3 * MAX_PAYLOAD_SIZE);
    let lines = [colored, "ready", quoted, &other, &long, "end"];
    // Each record has a file, so that all kinds of buffers occur.
    write(dir.path(), 1, (1..).zip(lines.map(String::from)));
    let find = |options, text| read(dir.path(), options, text).0;
    let all = LogOptions::default();

    assert!(find(all, "access denied") == [colored, quoted, long.as_str()]);
    assert_eq!(find(all, "denied\"\tc:\\"), [quoted]);
    assert_eq!(find(range(2, 3), "denied"), [quoted]);
    assert!(find(LogOptions { tail: Some(2), ..all }, "denied") == [quoted, long.as_str()]);
    for hidden in ["stdout", "31m", "1970"] {
        assert!(find(all, hidden).is_empty(), "{hidden}");
    }
}

#[test]
fn archive_keeps_logs_by_age_and_takes_space_from_the_largest_service() {
    let root = tempfile::tempdir().unwrap();
    let open = || Archive::new(root.path().join("archive"));
    let day = |number: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(number * 24 * 3600);
    let tasks = |archive: &Archive| -> Vec<String> {
        archive.list(|_| true).into_iter().map(|log| log.task_id).collect()
    };

    let archive = open();
    for (service, task, ended, size) in [
        ("quiet", "q1", 1, 10),
        ("quiet", "q2", 3, 10),
        ("noisy", "n2", 5, 1_000_000),
        ("noisy", "n1", 4, 1_000_000),
        ("../escape", "e", 5, 10),
    ] {
        let source = tempfile::tempdir_in(root.path()).unwrap();
        write(source.path(), 1 << 30, [(1, "x".repeat(size))]);
        File::open(Segment(0).path(source.path())).unwrap().set_modified(day(ended)).unwrap();
        let log = TaskLog {
            container_id: task.into(),
            service_id: service.into(),
            task_id: task.into(),
            slot: 1,
            ended_at: None,
            size: 0,
        };
        archive.add(log, source.path()).unwrap();
    }
    assert_eq!(tasks(&archive), ["n1", "n2", "q1", "q2"]);
    archive.trim(day(2), 1_500_000).unwrap();
    let incomplete = root.path().join("archive/quiet/q3.new");
    fs::create_dir(&incomplete).unwrap();

    let archive = open();
    assert_eq!(tasks(&archive), ["n2", "q2"]);
    assert!(!incomplete.exists());
    let expired = ["quiet", "noisy", "other"].map(|service| archive.expired_before(service));
    assert_eq!(expired, [Some(day(1)), Some(day(4)), None]);
    let dir = archive.dir(&archive.list(|log| log.task_id == "q2")[0]).unwrap();
    assert_eq!(read(&dir, LogOptions::default(), "").0, ["x".repeat(10)]);
}
