use tempfile::TempDir;

use super::*;

const DIR: u32 = 1 << 31 | 0o755;
const LINK: u32 = 1 << 27 | 0o777;
const FILE: u32 = 0o644;

fn stat(path: &str, mode: u32, linkname: &str) -> Packet {
    let (path, linkname) = (path.to_owned(), linkname.to_owned());
    let stat =
        Stat { path, mode, linkname, size: 4, mod_time: 7 * NANOS_PER_SEC + 5, ..Stat::default() };
    Packet { stat: Some(stat), ..new_packet(PacketType::PacketStat, 0) }
}

/// Sends a listing and the contents of all requested files. Returns the number of files requested.
fn send(listing: &[Packet], root: &Path, previous: Tree) -> Result<usize, ReceiveError> {
    let mut receiver = Receiver::new(root, previous);
    let end = new_packet(PacketType::PacketStat, 0);
    let (mut pending, mut requested) = (listing.to_vec(), 0);
    pending.push(end);
    pending.reverse();
    while let Some(packet) = pending.pop() {
        for reply in receiver.handle(packet)? {
            if reply.r#type() == PacketType::PacketFin {
                receiver.handle(new_packet(PacketType::PacketFin, 0))?;
                continue;
            }
            requested += 1;
            let data = |data: &[u8]| Packet {
                data: data.to_vec(),
                ..new_packet(PacketType::PacketData, reply.id)
            };
            pending.extend([data(b""), data(b"text")]);
        }
    }
    assert!(receiver.is_done());
    Ok(requested)
}

#[test]
fn requests_only_changed_files() {
    let dir = TempDir::new().unwrap();
    let [first, second] = ["first", "second"].map(|name| dir.path().join(name));
    fs::create_dir(&first).unwrap();
    fs::create_dir(&second).unwrap();
    let mut listing = vec![stat("a", DIR, ""), stat("a/b", FILE, ""), stat("a/c", FILE, "a/b")];
    listing.extend([stat("link", LINK, "/etc"), stat("x", 0o755, "")]);
    assert_eq!(send(&listing, &first, Tree::default()).unwrap(), 2);
    assert_eq!(fs::read(first.join("a/c")).unwrap(), b"text");
    assert_eq!(fs::metadata(first.join("a")).unwrap().mtime(), 7);
    listing[4] = stat("x", FILE, "");
    assert_eq!(send(&listing, &second, Tree::new(vec![first.clone()])).unwrap(), 1);
    assert_eq!(fs::read(second.join("a/b")).unwrap(), b"text");
    assert_eq!(fs::metadata(second.join("x")).unwrap().mode() & 0o777, 0o644);
}

#[test]
fn rejects_paths_outside_root() {
    let outside = TempDir::new().unwrap();
    let secret = outside.path().join("secret");
    fs::write(&secret, "host").unwrap();
    let outside_path = outside.path().to_str().unwrap();
    for listing in [
        vec![stat("../secret", FILE, "")],
        vec![stat(secret.to_str().unwrap(), FILE, "")],
        vec![stat("a/../../secret", FILE, "")],
        vec![stat("", FILE, "")],
        vec![stat("a", LINK, outside_path), stat("a/secret", FILE, "")],
        vec![stat("a", LINK, outside_path), stat("a", DIR, ""), stat("a/new", FILE, "")],
        vec![stat("a", FILE, secret.to_str().unwrap())],
        vec![stat("a", FILE, "../secret")],
        vec![stat("a", LINK, outside_path), stat("b", FILE, "a/secret")],
        vec![stat("a", LINK, secret.to_str().unwrap()), stat("a", FILE, "")],
        vec![stat("a", 1 << 26 | 0o600, "")],
    ] {
        let dir = TempDir::new().unwrap();
        assert!(send(&listing, dir.path(), Tree::default()).is_err(), "{listing:?}");
        assert_eq!(fs::read(&secret).unwrap(), b"host");
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 1);
    }
}

#[test]
fn previous_symlink_does_not_expose_host_files() {
    let (outside, dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let [first, second] = ["first", "second"].map(|name| dir.path().join(name));
    fs::create_dir(&first).unwrap();
    fs::create_dir(&second).unwrap();
    fs::write(outside.path().join("secret"), "host").unwrap();
    set_mode(&outside.path().join("secret"), FILE).unwrap();
    set_mtime(&outside.path().join("secret"), 7 * NANOS_PER_SEC + 5).unwrap();
    std::os::unix::fs::symlink(outside.path(), first.join("a")).unwrap();
    let listing = [stat("a", DIR, ""), stat("a/secret", FILE, "")];
    assert_eq!(send(&listing, &second, Tree::new(vec![first])).unwrap(), 1);
    assert_eq!(fs::read(second.join("a/secret")).unwrap(), b"text");
}
