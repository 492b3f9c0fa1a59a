//! Forbids markers for unfinished work. Unsupported features must be rejected with a clear error instead.

use crate::tidy::tree::TextFile;
use crate::tidy::violation::Violation;

/// Forbidden markers, split in two because this file is also checked.
const MARKERS: [&str; 3] = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("HA", "CK:")];

pub fn check(file: &TextFile) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (index, line) in file.text.lines().enumerate() {
        for marker in MARKERS.into_iter().filter(|marker| has_word(line, marker)) {
            violations.push(Violation {
                path: file.path.clone(),
                line: index + 1,
                rule: "markers",
                message: format!("found {marker}: finish the work or open an issue"),
            });
        }
    }
    violations
}

fn has_word(line: &str, word: &str) -> bool {
    let is_word_char = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(start, _)| {
        let before = line[..start].chars().next_back();
        let after = line[start + word.len()..].chars().next();
        !before.is_some_and(is_word_char) && !after.is_some_and(is_word_char)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_whole_words_only() {
        let [todo, fixme, _] = MARKERS;
        let text = format!("// {todo}: later\nlet {todo}S = 1;\n# {fixme} x\n");
        let violations = check(&TextFile { path: "a.sh".into(), text });
        assert_eq!(super::super::fixture::lines(&violations), [1, 3]);
    }
}
