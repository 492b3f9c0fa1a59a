//! Rejects paraphrases of standard technical terms in code, file names and documentation.

use std::sync::LazyLock;

use crate::tidy::tree::TextFile;
use crate::tidy::violation::Violation;

/// Extensions of the files to check. Test data and third-party formats are not checked.
const EXTENSIONS: [&str; 7] = ["rs", "proto", "md", "js", "css", "py", "sh"];

/// Lines of the form `phrase: replacement`. Phrases are in lower case and also match their plural.
const PARAPHRASES: &str = include_str!("vocabulary.txt");

/// A phrase and its replacement.
type Entry = (&'static str, &'static str);

/// Entries indexed by their first byte. Searching every line for every phrase is too slow in a
/// debug build.
static ENTRIES: LazyLock<[Vec<Entry>; 128]> = LazyLock::new(|| {
    std::array::from_fn(|first| {
        let entries = PARAPHRASES.lines().filter_map(|line| line.split_once(": "));
        entries
            .filter(|(phrase, _)| phrase.bytes().next().map(usize::from) == Some(first))
            .collect()
    })
});

/// Words that start a description of an item instead of naming it.
const VAGUE_OPENINGS: [&str; 7] = ["What", "Who", "Whose", "Which", "How", "It", "Of"];

pub fn check(file: &TextFile) -> Vec<Violation> {
    let extension = file.path.rsplit('.').next().unwrap_or_default();
    if !EXTENSIONS.contains(&extension) {
        return Vec::new();
    }
    let mut violations = Vec::new();
    let mut previous = "";
    // Line 0 is the file name.
    for (line, text) in std::iter::once(file.path.as_str()).chain(file.text.lines()).enumerate() {
        let mut report = |message| {
            let path = file.path.clone();
            violations.push(Violation { path, line, rule: "vocabulary", message });
        };
        for (phrase, replacement) in find_paraphrases(text) {
            report(format!("replace \"{phrase}\" with: {replacement}"));
        }
        let opening = doc_comment(text).filter(|_| doc_comment(previous).is_none());
        let opening = opening.and_then(|comment| comment.split_whitespace().next());
        if let Some(word) = opening.filter(|word| VAGUE_OPENINGS.contains(word)) {
            report(format!("start a doc comment with a noun phrase or a verb, not \"{word}\""));
        }
        previous = text;
    }
    violations
}

fn doc_comment(line: &str) -> Option<&str> {
    let line = line.trim_start();
    line.strip_prefix("///").or_else(|| line.strip_prefix("//!"))
}

/// Returns the entries whose phrase occurs in `text`.
fn find_paraphrases(text: &str) -> Vec<Entry> {
    let normalized = normalize(text);
    let mut matches = Vec::new();
    let mut rest = normalized.as_str();
    while let Some((word, tail)) = rest.split_once(' ') {
        if let Some(entries) = word.bytes().next().and_then(|first| ENTRIES.get(usize::from(first)))
        {
            matches.extend(entries.iter().filter(|(phrase, _)| starts_with_phrase(rest, phrase)));
        }
        rest = tail;
    }
    matches
}

/// Converts text to lower-case words that each end with a space. Splits `snake_case` and
/// `CamelCase` identifiers.
fn normalize(text: &str) -> String {
    let mut normalized = String::new();
    let mut previous = b' ';
    for byte in text.bytes().chain(*b" ") {
        let is_boundary = !byte.is_ascii_alphanumeric()
            || byte.is_ascii_uppercase() && previous.is_ascii_lowercase();
        if is_boundary && previous.is_ascii_alphanumeric() {
            normalized.push(' ');
        }
        if byte.is_ascii_alphanumeric() {
            normalized.push(char::from(byte.to_ascii_lowercase()));
        }
        previous = byte;
    }
    normalized
}

fn starts_with_phrase(text: &str, phrase: &str) -> bool {
    text.strip_prefix(phrase).is_some_and(|rest| rest.starts_with(' ') || rest.starts_with("s "))
}

#[cfg(test)]
mod tests {
    use super::super::fixture::lines;
    use super::*;

    fn check_file(path: &str, text: &str) -> Vec<Violation> {
        check(&TextFile { path: path.into(), text: text.into() })
    }

    #[test]
    fn reports_paraphrases_in_names_and_text() {
        // The word is read from the list, because this file is checked too.
        let (word, _) = PARAPHRASES.split_once(": ").unwrap();
        let upper = word.to_uppercase();
        let text = format!("// a {word}\nMAX_{upper}S\nopen{upper}\n{word}ol un{word}\n");
        let violations = check_file(&format!("src/{word}.rs"), &text);
        assert_eq!(lines(&violations), [0, 1, 2, 3]);
        assert!(violations[0].message.ends_with("with: directory"), "{violations:?}");
        assert!(check_file("data.json", &text).is_empty());
    }

    #[test]
    fn checks_only_first_word_of_doc_comment() {
        let text = "/// What is sent.\nstruct A;\n/// A request.\n/// It is retried.\nstruct B;";
        assert_eq!(lines(&check_file("a.rs", text)), [1]);
    }

    #[test]
    fn every_entry_has_a_replacement() {
        for line in PARAPHRASES.lines() {
            let (phrase, _) = line.split_once(": ").unwrap();
            assert_eq!(normalize(phrase).trim(), phrase);
        }
    }
}
