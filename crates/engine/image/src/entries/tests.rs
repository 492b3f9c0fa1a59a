//! Tests of the tar reader.

use std::cell::Cell;
use std::rc::Rc;

use tar::Header;

use super::*;
use crate::tests::fixture::{RawTar, header};

/// Yields a prefix followed by infinite zeros, and counts the bytes consumed.
struct EndlessReader<'a>(&'a [u8], Rc<Cell<u64>>);

impl Read for EndlessReader<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = if self.0.is_empty() { io::repeat(0).read(buf)? } else { self.0.read(buf)? };
        self.1.set(self.1.get() + count as u64);
        Ok(count)
    }
}

#[test]
fn rejects_oversized_headers_before_buffering() {
    let extension = |kind: u8| header(EntryType::new(kind), "long", "", 400 << 20);
    let mut sparse = Header::new_gnu();
    sparse.set_entry_type(EntryType::GNUSparse);
    sparse.as_gnu_mut().unwrap().isextended[0] = 1;
    sparse.set_size(1 << 30);
    sparse.set_cksum();
    // An unterminated sparse map: every block sets the continuation flag.
    let mut block = [0_u8; 512];
    block[504] = 1;
    let map = block.repeat(4 << 10);
    for (subject, head) in [
        ("a long name", extension(b'L').as_bytes().to_vec()),
        ("a long link", extension(b'K').as_bytes().to_vec()),
        ("PAX records", extension(b'x').as_bytes().to_vec()),
        ("a sparse map", [sparse.as_bytes().as_slice(), &map].concat()),
    ] {
        let consumed = Rc::new(Cell::new(0));
        let result =
            for_each(EndlessReader(&head, Rc::clone(&consumed)), "layer archive", |_| Ok(()));
        let error = result.expect_err(subject).to_string();
        assert!(error.contains("entry headers exceed 1048576"), "{error}");
        assert!(consumed.get() <= MAX_HEADER_BYTES, "{subject}: {}", consumed.get());
    }
}

#[test]
fn rejects_invalid_archive_without_echoing_input() {
    let archive = RawTar::default().file("a", &[b'x'; 5000]).finish();
    let error_for = |bytes: &[u8]| for_each(bytes, "archive", |_| Ok(())).unwrap_err().to_string();
    for junk in [&b"junk"[..], &b"\x1b[2J\xff".repeat(200)] {
        let expected = "invalid image: archive: not a valid tar archive";
        assert_eq!(error_for(junk), expected);
    }
    for cut in [3000, 512 + 4999] {
        assert_eq!(
            error_for(&archive[..cut]),
            "invalid image: archive: unexpected end of archive",
            "{cut}"
        );
    }
}

#[test]
fn reports_reader_error_regardless_of_its_text() {
    struct FailingReader;
    impl Read for FailingReader {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("numeric field in the frame header"))
        }
    }
    let error = for_each(FailingReader, "archive", |_| Ok(())).unwrap_err();
    assert_eq!(error.to_string(), "invalid image: archive: numeric field in the frame header");
}

#[test]
fn accepts_archive_without_trailing_padding() {
    let archive = RawTar::default().file("a", &[b'x'; 5000]).finish();
    for end in [512 + 5000, 512 + 5001, 512 + 5120, archive.len()] {
        let mut sizes = Vec::new();
        let visit = |entry: &mut Entry<'_>| {
            sizes.push(entry.size());
            Ok(())
        };
        for_each(&archive[..end], "archive", visit).unwrap();
        assert_eq!(sizes, [5000], "{end}");
    }
}

#[test]
fn handles_large_read_and_skipped_entries() {
    let long = vec![b'x'; 3 << 20];
    let tar = RawTar::default().file("a", &long).file("b", &long).pax(&[("path", b"c")]);
    let tar = tar.file("short", b"1").finish();
    let mut visited = Vec::new();
    for_each(&tar[..], "layer archive", |entry| {
        let mut content = Vec::new();
        if entry.metadata.path != b"a" {
            entry.read_to_end(&mut content).unwrap();
        }
        visited.push((entry.metadata.path.clone(), content.len()));
        Ok(())
    })
    .unwrap();
    assert_eq!(visited, [(b"a".to_vec(), 0), (b"b".to_vec(), 3 << 20), (b"c".to_vec(), 1)]);
}

/// Returns the metadata and content of each entry.
fn read_all(tar: RawTar) -> Result<Vec<(String, EntryType, Vec<u8>)>> {
    let mut entries = Vec::new();
    for_each(&tar.finish()[..], "archive", |entry| {
        let mut content = Vec::new();
        entry.read_to_end(&mut content).unwrap();
        let path = String::from_utf8(entry.metadata.path.clone()).unwrap();
        entries.push((path, entry.metadata.kind, content));
        Ok(())
    })?;
    Ok(entries)
}

#[test]
fn attribute_value_cannot_pose_as_a_record() {
    let value = b"\n13 path=evil\n10 size=0\n";
    let tar = RawTar::default().pax(&[("SCHILY.xattr.user.a", value)]).file("good", b"1").finish();

    let mut count = 0;
    for_each(&tar[..], "archive", |entry| {
        count += 1;
        assert_eq!((entry.metadata.path.as_slice(), entry.size()), (&b"good"[..], 1));
        assert_eq!(entry.metadata.xattrs, [(b"user.a".to_vec(), value.to_vec())]);
        Ok(())
    })
    .unwrap();
    assert_eq!(count, 1);
}

#[test]
fn accepts_headers_of_old_and_careless_writers() {
    let mut old_directory = header(EntryType::Regular, "old/", "", 0);
    old_directory.as_old_mut().linkflag = [0];
    old_directory.as_old_mut().uid = [0; 8];
    let tar = RawTar::default()
        .with_header(old_directory, b"")
        .with_header(header(EntryType::Directory, "sized", "", 4096), b"")
        .file("last", b"1");

    let expected = [
        ("old/".to_owned(), EntryType::Directory, Vec::new()),
        ("sized".to_owned(), EntryType::Directory, Vec::new()),
        ("last".to_owned(), EntryType::Regular, b"1".to_vec()),
    ];
    assert_eq!(read_all(tar).unwrap(), expected);
}

#[test]
fn expands_sparse_files_in_pax_formats() {
    let mut map_and_data = b"2\n1\n2\n5\n1\n".to_vec();
    map_and_data.resize(512, 0);
    map_and_data.extend(b"abc");
    let version_1: [(&str, &[u8]); 4] = [
        ("GNU.sparse.major", b"1"),
        ("GNU.sparse.minor", b"0"),
        ("GNU.sparse.name", b"f"),
        ("GNU.sparse.realsize", b"7"),
    ];
    let version_0 = |map: &'static [u8]| {
        let records = [("GNU.sparse.size", &b"7"[..]), ("GNU.sparse.map", map)];
        RawTar::default().pax(&records).file("f", b"abc")
    };

    for tar in [RawTar::default().pax(&version_1).file("x", &map_and_data), version_0(b"1,2,5,1")] {
        let entries = read_all(tar.file("next", b"")).unwrap();
        assert_eq!(entries[0], ("f".to_owned(), EntryType::Regular, b"\0ab\0\0c\0".to_vec()));
        assert_eq!(entries[1].0, "next");
    }

    // Overlapping, beyond the end, less and more than the stored data, and incomplete.
    for map in ["1,2,2,1", "1,2,7,1", "1,2", "0,7", "0,3,4"] {
        assert!(read_all(version_0(map.as_bytes())).is_err(), "{map}");
    }
}
