//! Writer and reader tests using real files.

use std::fs;
use std::path::Path;

use super::writer::Writer;
use super::*;

fn writer(dir: &Path, max_size: u64, max_files: u32) -> Writer {
    let json_file = Some(dir.join("id-json.log"));
    let settings = WriterSettings { json_file, ..WriterSettings::default() };
    Writer::new(dir.to_owned(), max_size, max_files, settings)
}

/// Writes the output of one run of a container.
fn write(mut writer: Writer, output: &[u8]) {
    let mut splitter = LineSplitter::new(LogStream::Stdout);
    splitter.feed(output, 1_500_000_000, &mut writer);
    splitter.finish(1_500_000_000, &mut writer);
    assert!(writer.flush());
}

fn numbers(range: std::ops::Range<u32>) -> Vec<u8> {
    range.flat_map(|number| format!("line {number}\n").into_bytes()).collect()
}

fn read(dir: &Path, cursor: &mut Cursor) -> Vec<u8> {
    let mut output = Vec::new();
    loop {
        let batch = cursor.read_batch(dir, 1000).unwrap();
        for line in batch.lines {
            output.extend(line.data.iter().chain((!line.partial).then_some(&b'\n')));
        }
        if !batch.has_more {
            return output;
        }
    }
}

fn read_all(dir: &Path) -> Vec<u8> {
    read(dir, &mut Cursor::new(Position::START))
}

fn tail(dir: &Path, lines: u64) -> Vec<u8> {
    read(dir, &mut Cursor::before_end(dir, lines, &LogOptions::default()).unwrap())
}

#[test]
fn writes_docker_format() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("id-json.log");
    let attributes = [("tag".to_owned(), "web".to_owned())].into();
    let settings = WriterSettings { json_file: Some(path.clone()), attributes };
    write(Writer::new(dir.path().to_owned(), 1000, 1, settings), b"say \"hi\"\nend");
    let rest = r#""stream":"stdout","attrs":{"tag":"web"},"time":"1970-01-01T00:00:01.5Z"}"#;
    let expected = format!("{{\"log\":\"say \\\"hi\\\"\\n\",{rest}\n{{\"log\":\"end\",{rest}\n");
    assert_eq!(fs::read_to_string(path).unwrap(), expected);
}

#[test]
fn output_is_read_back_exactly() {
    let dir = tempfile::tempdir().unwrap();
    let binary: Vec<u8> = (0..=255).collect();
    let output = [&binary, "€".repeat(MAX_PAYLOAD_SIZE).as_bytes(), b"\n\r\n\nend"].concat();
    write(writer(dir.path(), 4096, 1000), &output);
    assert_eq!(read_all(dir.path()), output);
}

#[test]
fn rotation_renames_files_and_numbers_records_across_runs() {
    let dir = tempfile::tempdir().unwrap();
    write(writer(dir.path(), 1000, 3), &numbers(0..1003));
    write(writer(dir.path(), 1000, 3), &numbers(1003..2000));
    let segments = Segment::list(dir.path());
    assert_eq!((segments.len(), fs::read_dir(dir.path()).unwrap().count()), (3, 6));
    for (segment, suffix) in segments.iter().zip([".2", ".1", ""]) {
        let public = fs::read(dir.path().join(format!("id-json.log{suffix}")));
        assert_eq!(public.unwrap(), fs::read(segment.path(dir.path())).unwrap());
    }
    let mut cursor = Cursor::new(Position::START);
    let first = u32::try_from(segments[0].first_record()).unwrap();
    assert_eq!(read(dir.path(), &mut cursor), numbers(first..2000));
    assert_eq!(cursor.position().record, 2000);
}

#[test]
fn tail_spans_segments_and_counts_whole_lines() {
    let dir = tempfile::tempdir().unwrap();
    let long = [&[b'x'; 2 * MAX_PAYLOAD_SIZE + 5][..], b"\n"].concat();
    write(writer(dir.path(), 1000, 1000), &[&numbers(0..200), &long, &b"end"[..]].concat());
    assert_eq!(tail(dir.path(), 0), b"");
    assert_eq!(tail(dir.path(), 1), b"end");
    assert_eq!(tail(dir.path(), 62), [&numbers(140..200), &long, &b"end"[..]].concat());
    let options = LogOptions { stdout: false, ..LogOptions::default() };
    assert_eq!(read(dir.path(), &mut Cursor::before_end(dir.path(), 9, &options).unwrap()), b"");
}

#[test]
fn recovers_from_incomplete_record_and_truncation() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(Segment(0).path(dir.path()), "{\"log\":\"cut").unwrap();
    let mut cursor = Cursor::new(Position::START);
    assert_eq!(read(dir.path(), &mut cursor), b"");
    write(writer(dir.path(), 1000, 3), b"one\ntwo\n");
    assert_eq!(read(dir.path(), &mut cursor), b"one\ntwo\n");
    fs::write(dir.path().join("id-json.log"), "").unwrap();
    write(writer(dir.path(), 1000, 3), b"three\n");
    assert_eq!(read(dir.path(), &mut cursor), b"three\n");
}

#[test]
fn reports_output_dropped_on_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let segment = Segment(0).path(dir.path());
    std::os::unix::fs::symlink("/dev/full", &segment).unwrap();
    let mut writer = Writer::new(dir.path().to_owned(), 1 << 20, 3, WriterSettings::default());
    writer.push(1, LogStream::Stdout, super::Ending::Newline, b"lost");
    assert!(!writer.flush());
    assert_eq!(writer.dropped_bytes(), 5);
    fs::remove_file(segment).unwrap();
    write(writer, b"kept\n");
    let expected = "5 bytes of output were dropped: the log could not be written\nkept\n";
    assert_eq!(read_all(dir.path()), expected.as_bytes());
}
