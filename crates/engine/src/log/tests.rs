//! Writer and reader tests using real files.

use std::path::Path;

use super::reader::Cursor;
use super::writer::{LineSplitter, Writer};
use super::*;

fn write_lines(dir: &Path, max_size: u64, max_files: u32, lines: std::ops::Range<u32>) {
    let mut writer = Writer::new(dir.to_owned(), max_size, max_files);
    let mut splitter = LineSplitter::new(LogStream::Stdout);
    for number in lines {
        let mut records = Vec::new();
        splitter.feed(format!("line {number}\n").as_bytes(), u64::from(number), &mut records);
        writer.append(&records, 0);
    }
}

fn read_all(mut cursor: Cursor, options: &LogOptions) -> Vec<String> {
    let mut messages = Vec::new();
    loop {
        let (lines, more) = cursor.read_batch(options).unwrap();
        messages.extend(lines.iter().map(|l| String::from_utf8_lossy(&l.data).into_owned()));
        if !more {
            return messages;
        }
    }
}

#[test]
fn reads_lines_in_order_across_segments() {
    let dir = tempfile::tempdir().unwrap();
    write_lines(dir.path(), 4096, 1000, 0..2000);
    let messages = read_all(Cursor::oldest(dir.path().to_owned()), &LogOptions::default());
    assert_eq!(messages.len(), 2000);
    assert_eq!(messages[0], "line 0");
    assert_eq!(messages[1999], "line 1999");
}

#[test]
fn rotation_keeps_newest_segments() {
    let dir = tempfile::tempdir().unwrap();
    write_lines(dir.path(), 1000, 3, 0..2000);
    assert_eq!(segment_numbers(dir.path()).len(), 3);
    let messages = read_all(Cursor::oldest(dir.path().to_owned()), &LogOptions::default());
    assert_eq!(messages.last().unwrap(), "line 1999");
}

#[test]
fn tail_spans_segments_and_applies_filters() {
    let dir = tempfile::tempdir().unwrap();
    write_lines(dir.path(), 1000, 1000, 0..200);
    let options = LogOptions { tail: Some(60), ..LogOptions::default() };
    let cursor = Cursor::before_end(dir.path().to_owned(), 60, &options).unwrap();
    let messages = read_all(cursor, &options);
    assert_eq!((messages.len(), messages[0].as_str()), (60, "line 140"));
    let none = LogOptions { stdout: false, ..options };
    let cursor = Cursor::before_end(dir.path().to_owned(), 60, &none).unwrap();
    assert!(read_all(cursor, &none).is_empty());
}

#[test]
fn splits_long_line_into_partial_records() {
    let mut splitter = LineSplitter::new(LogStream::Stderr);
    let mut records = Vec::new();
    splitter.feed(&vec![b'x'; MAX_PAYLOAD_SIZE + 5], 7, &mut records);
    splitter.feed(b"end\nrest", 8, &mut records);
    splitter.finish(9, &mut records);
    let dir = tempfile::tempdir().unwrap();
    Writer::new(dir.path().to_owned(), 1 << 20, 2).append(&records, 0);
    let (lines, _) =
        Cursor::oldest(dir.path().to_owned()).read_batch(&LogOptions::default()).unwrap();
    let shape: Vec<(usize, bool)> = lines.iter().map(|l| (l.data.len(), l.partial)).collect();
    assert_eq!(shape, [(MAX_PAYLOAD_SIZE, true), (8, false), (4, false)]);
}

#[test]
fn tail_includes_all_fragments_of_split_line() {
    let mut records = Vec::new();
    let mut add = |stream, partial, text: &str| {
        encode(&mut records, 1, stream, partial, text.as_bytes());
    };
    add(LogStream::Stdout, false, "before");
    add(LogStream::Stdout, true, "one, ");
    add(LogStream::Stdout, true, "two, ");
    add(LogStream::Stdout, false, "three");
    let dir = tempfile::tempdir().unwrap();
    Writer::new(dir.path().to_owned(), 1 << 20, 2).append(&records, 0);
    let tail = |lines| {
        let options = LogOptions { tail: Some(lines), ..LogOptions::default() };
        read_all(Cursor::before_end(dir.path().to_owned(), lines, &options).unwrap(), &options)
            .concat()
    };
    assert_eq!(tail(1), "one, two, three");
    assert_eq!(tail(2), "beforeone, two, three");
    assert_eq!(tail(0), "");
}

#[test]
fn ignores_incomplete_record() {
    let dir = tempfile::tempdir().unwrap();
    let mut records = Vec::new();
    encode(&mut records, 1, LogStream::Stdout, false, b"whole");
    encode(&mut records, 2, LogStream::Stdout, false, b"half");
    records.truncate(records.len() - 3);
    std::fs::write(segment_path(dir.path(), 1), &records).unwrap();
    let messages = read_all(Cursor::oldest(dir.path().to_owned()), &LogOptions::default());
    assert_eq!(messages, ["whole"]);
}

#[test]
fn reports_output_dropped_on_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("/dev/full", segment_path(dir.path(), 1)).unwrap();
    let mut writer = Writer::new(dir.path().to_owned(), 1 << 20, 3);
    // The writer starts a new segment after the newest one, so redirect that segment to /dev/full too.
    std::os::unix::fs::symlink("/dev/full", segment_path(dir.path(), 2)).unwrap();
    let mut records = Vec::new();
    encode(&mut records, 1, LogStream::Stdout, false, b"lost");
    writer.append(&records, 1);
    assert_eq!(writer.dropped_bytes(), records.len() as u64);
    let next_segment = segment_path(dir.path(), 3);
    records.clear();
    encode(&mut records, 2, LogStream::Stdout, false, b"kept");
    writer.append(&records, 2);
    for number in [1, 2] {
        std::fs::remove_file(segment_path(dir.path(), number)).unwrap();
    }
    assert!(next_segment.exists());
    let messages = read_all(Cursor::oldest(dir.path().to_owned()), &LogOptions::default());
    assert_eq!(messages.len(), 2);
    assert!(messages[0].starts_with("21 bytes of output were dropped"), "{messages:?}");
    assert_eq!(messages[1], "kept");
}
