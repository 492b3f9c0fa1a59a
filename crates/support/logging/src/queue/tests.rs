//! Tests with outputs that stall or fail.

use std::io::{self, BufRead, BufReader};
use std::sync::Arc;
use std::thread;

use super::*;

/// Returns the number of dropped lines that `line` reports.
fn dropped_count(line: &str) -> Option<usize> {
    let (_, fields) = line.split_once("count=")?;
    fields.split(' ').next()?.parse().ok()
}

#[test]
fn unread_pipe_does_not_block_and_every_gap_is_reported() {
    const LINE_COUNT: usize = 30_000;
    let (reader, writer) = io::pipe().unwrap();
    let queue = Arc::new(Queue::new(2 << 20));
    let shared = queue.clone();
    thread::spawn(move || shared.run_writer(writer, Format::Text));

    for number in 0..LINE_COUNT {
        queue.push(format!("{number:0200}\n").as_bytes().into());
    }
    assert!(!queue.flush(Duration::from_millis(10)));

    let mut lines = BufReader::new(reader).lines();
    let mut expected = 0;
    let mut has_gap = false;
    while expected < LINE_COUNT {
        let line = lines.next().unwrap().unwrap();
        if let Some(count) = dropped_count(&line) {
            expected += count;
            has_gap = true;
            assert!(expected < LINE_COUNT, "the last line should be kept");
        } else {
            assert_eq!(line.parse::<usize>().unwrap(), expected);
            expected += 1;
        }
    }
    assert!(has_gap);
    assert!(queue.flush(Duration::from_secs(60)));
}

#[test]
fn failed_writes_are_reported_when_output_recovers() {
    let queue = Queue::new(1024);
    let mut full_disk: &mut [u8] = &mut [];
    for _ in 0..3 {
        queue.push("lost\n".as_bytes().into());
        queue.write_batch(&mut full_disk, Format::Json);
    }

    let mut output = Vec::new();
    queue.push("kept\n".as_bytes().into());
    queue.write_batch(&mut output, Format::Json);

    let output = String::from_utf8(output).unwrap();
    let (report, rest) = output.split_once('\n').unwrap();
    let report: serde_json::Value = serde_json::from_str(report).unwrap();
    assert_eq!(dropped_count(report["fields"]["message"].as_str().unwrap()), Some(3));
    assert_eq!(rest, "kept\n");
}
