use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use super::*;

/// Creates a build context with a few files, and an image with `/app` and symlinks to it.
fn trees() -> (TempDir, Tree, Tree) {
    let dir = tempfile::tempdir().unwrap();
    let (context, image) = (dir.path().join("context"), dir.path().join("image"));
    for dir in [context.join("src/deep"), image.join("app"), image.join("etc")] {
        fs::create_dir_all(dir).unwrap();
    }
    for file in ["one", "src/two", "src/deep/three.md"] {
        fs::write(context.join(file), file).unwrap();
    }
    std::os::unix::fs::symlink("/app", image.join("link")).unwrap();
    std::os::unix::fs::symlink("/../../etc", image.join("etc/up")).unwrap();
    fs::write(image.join("app/file"), "").unwrap();
    std::os::unix::fs::symlink("app/file", image.join("to-file")).unwrap();
    std::os::unix::fs::symlink("/app/new", image.join("to-new")).unwrap();
    for (name, target) in [("one", "/app/file"), ("two", "/app"), ("deep", "/app")] {
        std::os::unix::fs::symlink(target, image.join("etc").join(name)).unwrap();
    }
    let tree = |path: PathBuf| Tree::new(vec![path]);
    let (context, image) = (tree(context), tree(image));
    (dir, context, image)
}

/// Returns the entry names in the layer produced by an instruction.
fn layer_paths(line: &str) -> Result<Vec<String>> {
    cancelable_layer_paths(line, CancellationToken::new())
}

fn cancelable_layer_paths(line: &str, cancel: CancellationToken) -> Result<Vec<String>> {
    let (_dir, context, image) = trees();
    let step = swarm_dockerfile::parse_trigger(line, 1)?;
    let swarm_dockerfile::Instruction::Copy(copy) = step.instruction else { panic!("{line}") };
    validate(&copy, false)?;
    let mut items = Vec::new();
    for source in &copy.sources {
        items.push(match source {
            Source::Path(path) => {
                CopySource::Files(sources::find(&context, path, matching(&copy))?)
            }
            Source::Heredoc(heredoc) => CopySource::Heredoc {
                name: heredoc.delimiter.clone(),
                text: heredoc.content.clone(),
            },
        });
    }
    let target = crate::image_state::normalize_path(&Path::new("/").join(&copy.target));
    Ok(entry_names(&layer_entries(&copy, items, &context, &target, image, 0, cancel)?))
}

fn entry_names(entries: &LayerEntries) -> Vec<String> {
    let mut archive = Vec::new();
    entries.write(&mut archive, None).unwrap();
    let mut archive = tar::Archive::new(archive.as_slice());
    let name = |entry: std::io::Result<tar::Entry<'_, _>>| {
        entry.unwrap().path().unwrap().to_string_lossy().into_owned()
    };
    archive.entries().unwrap().map(name).collect()
}

#[test]
fn destinations_match_docker() {
    for (line, expected) in [
        ("COPY one /new", "new"),
        ("COPY one /new/", "new new/one"),
        ("COPY one /app", "app app/one"),
        ("COPY one /link/", "app app/one"),
        ("COPY one /etc/up/x", "etc etc/x"),
        ("COPY one /to-file", "app app/file"),
        ("COPY one /to-new", "app app/new"),
        ("COPY src /app", "app app/deep app/deep/three.md app/two"),
        ("COPY one src /x/", "x x/deep x/deep/three.md x/one x/two"),
        ("COPY --exclude=*/*.md --exclude=two src /x", "x x/deep"),
        ("COPY --parents src/deep/three.md /x/", "x x/src x/src/deep x/src/deep/three.md"),
        ("COPY --parents src/./deep /x/", "x x/deep x/deep/three.md"),
        // A name that is appended to the destination replaces a symlink.
        ("COPY one /etc", "etc etc/one"),
        ("COPY src/t* /etc/", "etc etc/two"),
        ("COPY <<one /etc/\ntext\none", "etc etc/one"),
        ("COPY one /etc/one", "app app/file"),
        ("COPY one /etc/two", "app app/one"),
        // The first source decides what a new destination is.
        ("COPY one src/two /x", "x"),
        ("COPY src/deep one /x", "x x/one x/three.md"),
        ("COPY one /x/y/..", "x"),
        ("COPY **/three.md /x/", ""),
        ("COPY --exclude=one one /x/", "x x/one"),
        ("COPY --exclude=* --exclude=!deep/*.md src /x", "x x/deep x/deep/three.md"),
        ("COPY --parents --exclude=src/deep src /x", "x x/src x/src/two"),
        ("COPY none* /x/", ""),
        ("COPY <<doc /x/\ntext\ndoc", "x x/doc"),
    ] {
        assert_eq!(layer_paths(line).unwrap().join(" "), expected, "{line}");
    }
}

#[test]
fn extracted_archive_replaces_existing_entries() {
    let (dir, context, _) = trees();
    for file in ["two/x", "deep/three.md/y"] {
        fs::create_dir_all(dir.path().join("old").join(file)).unwrap();
    }
    let old = Tree::new(vec![dir.path().join("old")]);
    let root = context.resolve(Path::new("src"), true).unwrap().target().unwrap().clone();
    let mut entries = LayerEntries::new(old, 7);
    let list_dirs = || Ok(BTreeSet::from([PathBuf::from("deep")]));
    entries.add_unpacked(&root, Path::new("/"), list_dirs).unwrap();
    entries.add_unpacked(&root, Path::new("/new"), list_dirs).unwrap();
    let mut archive = Vec::new();
    entries.write(&mut archive, None).unwrap();
    let mut archive = tar::Archive::new(archive.as_slice());
    let mut actual = Vec::new();
    for entry in archive.entries().unwrap() {
        let entry = entry.unwrap();
        let mtime = entry.header().mtime().unwrap();
        actual.push((entry.path().unwrap().to_string_lossy().into_owned(), mtime == 7));
    }
    let names: Vec<&str> = actual.iter().map(|(name, _)| name.as_str()).collect();
    let expected = "deep deep/three.md new new/deep new/deep/three.md new/two two";
    assert_eq!(names.join(" "), expected);
    // The archive has no entry for the destination directory.
    assert!(actual.iter().all(|(name, is_new)| *is_new == (name == "new")), "{actual:?}");
}

#[test]
fn directory_that_an_archive_does_not_list_keeps_a_symlink() {
    let (_dir, context, image) = trees();
    let root = context.resolve(Path::new("src"), true).unwrap().target().unwrap().clone();
    let mut entries = LayerEntries::new(image, 0);
    entries.add_unpacked(&root, Path::new("/etc"), || Ok(BTreeSet::new())).unwrap();

    assert_eq!(entry_names(&entries), ["app", "app/three.md", "etc", "etc/two"]);
}

#[test]
fn rejects_invalid_copy_instructions() {
    for (line, expected) in [
        ("COPY none /x", "\"none\": not found"),
        ("COPY one src /x", "cannot copy to non-directory: /x"),
        ("COPY src /etc", "cannot copy to non-directory: /etc/deep"),
        ("COPY --chmod=9 one /x", "invalid chmod"),
        ("COPY --chown=nobody one /x", "unable to find user nobody"),
        ("COPY http://a.example/x /x", "can't be a URL"),
        ("COPY <<.wh.a /x/\nA\n.wh.a", ".wh."),
    ] {
        let error = layer_paths(line).unwrap_err().to_string();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn rejects_paths_that_no_process_could_open() {
    // These are 4,092 bytes, so only the name of a copied file exceeds the limit.
    let dir = format!("/{}", "a".repeat(185)).repeat(22);
    let too_long = dir.repeat(2);
    layer_paths(&format!("COPY one {dir}")).unwrap();

    let (_dir, _, image) = trees();
    for error in [
        layer_paths(&format!("COPY one {too_long}")).unwrap_err(),
        layer_paths(&format!("COPY src {dir}")).unwrap_err(),
        // `WORKDIR`, and the target of `RUN --mount`.
        LayerEntries::new(image.clone(), 0).ensure_dir(Path::new(&too_long)).unwrap_err(),
        crate::stage::missing_paths(&image, Path::new(&too_long)).unwrap_err(),
    ] {
        assert!(error.to_string().contains("the maximum is 4095"), "{error}");
    }
}

#[test]
fn canceled_copy_stops() {
    let cancel = CancellationToken::new();
    cancel.cancel();
    let result = cancelable_layer_paths("COPY src /app", cancel);
    assert!(matches!(result, Err(BuildError::Interrupted)), "{result:?}");
}
