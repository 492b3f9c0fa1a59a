//! Detects invalid indentation, which the YAML parser only reports indirectly as a missing token.

/// Returns the starting column of line `line_number` if its indentation is inconsistent with the
/// preceding lines. Lines and columns start at 1.
pub fn find_invalid_indent(text: &str, line_number: usize) -> Option<usize> {
    // Starting columns of the open maps and lists, outermost first.
    let mut open_columns: Vec<usize> = Vec::new();
    // Column of the key that introduces the current block scalar.
    let mut block_scalar_column: Option<usize> = None;
    let mut previous_has_value = false;

    for (index, line) in text.lines().enumerate().take(line_number) {
        let content = line.trim_start_matches(' ');
        let column = line.len() - content.len();
        let in_block_scalar = block_scalar_column.is_some_and(|key| column > key);
        if content.trim().is_empty() || content.starts_with('#') || in_block_scalar {
            continue;
        }

        let closes_block = open_columns.last().is_some_and(|last| *last > column);
        open_columns.retain(|start| *start <= column);
        if open_columns.last() != Some(&column) {
            // A new column is valid only as the first child of a key that has no value yet.
            if index + 1 == line_number && (closes_block || previous_has_value) {
                return Some(column + 1);
            }
            open_columns.push(column);
        }

        open_columns.extend(item_offsets(content).map(|offset| column + offset));
        block_scalar_column = starts_block_scalar(content).then_some(column);
        previous_has_value = has_value(content);
    }
    None
}

/// Returns the offset of the item after each leading dash. Nested lists can start on the same line.
fn item_offsets(content: &str) -> impl Iterator<Item = usize> {
    let mut rest = content;
    std::iter::from_fn(move || {
        let item = rest.strip_prefix("- ")?.trim_start_matches(' ');
        rest = item;
        Some(content.len() - item.len())
    })
}

/// Returns whether the line ends with a block scalar header: `|` or `>` with optional indicators.
fn starts_block_scalar(content: &str) -> bool {
    let last = content.split_whitespace().next_back().unwrap_or_default();
    last.len() <= 3 && last.starts_with(['|', '>'])
}

/// Returns whether the line is a key with a plain value, which cannot have children.
fn has_value(content: &str) -> bool {
    let value = content.split_once(": ").map(|(_, value)| value.trim_start());
    value.and_then(|value| value.chars().next()).is_some_and(char::is_alphanumeric)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indentation_must_match_enclosing_block() {
        let check_last_line = |text: &str| find_invalid_indent(text, text.lines().count());
        assert_eq!(check_last_line("a:\n  b:\n    c: 1\n   d: 2\n"), Some(4));
        assert_eq!(check_last_line("a:\n  b: 1\n    c: 2\n"), Some(5));
        assert_eq!(check_last_line("a:\n  - b: 1\n    c: 1\n   d: 2\n"), Some(4));
        for text in [
            "a:\n  b:\n    c: 1\n  d: 2\n",
            "a:\n  - b:\n      c: 1\n    d: 2\n",
            "a:\n  - - b:\n        c: 1\n      d: 2\n",
            "a:\n- b\n- c\nd: 1\n",
            "a: |\n    b\n   c\nd: 1\n",
            "a:\n    b: 1\n  # c\n\n    d: 2\n",
        ] {
            assert_eq!(check_last_line(text), None, "{text}");
        }
    }
}
