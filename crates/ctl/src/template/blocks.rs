//! Checks that template blocks are balanced. `gotmpl` accepts unclosed blocks and ignores an extra `end`.

/// Scans the actions and reports the first block error that Go would reject.
pub fn check_balanced(source: &str) -> Result<(), String> {
    let (mut rest, mut line, mut open_blocks) = (source, 1, Vec::new());
    while let Some(start) = rest.find("{{") {
        let (before, action) = rest.split_at(start);
        line += before.matches('\n').count();
        let length = action_len(&action[2..]);
        let text = &action[2..2 + length];
        let keyword = text.trim_start_matches(['-', ' ', '\t', '\n']);
        let keyword = keyword.split(|c: char| !c.is_ascii_lowercase()).next().unwrap_or_default();
        let is_expected = match keyword {
            "if" | "range" | "with" | "define" | "block" => {
                open_blocks.push(keyword);
                true
            }
            "end" => open_blocks.pop().is_some(),
            "else" => matches!(open_blocks.last(), Some(&("if" | "range" | "with"))),
            _ => true,
        };
        if !is_expected {
            return Err(format!("{line}: unexpected {{{{{keyword}}}}}"));
        }
        line += text.matches('\n').count();
        rest = action.get(2 + length..).unwrap_or_default();
    }
    match open_blocks.last() {
        Some(keyword) => Err(format!("{line}: missing {{{{end}}}} for {{{{{keyword}}}}}")),
        None => Ok(()),
    }
}

/// Returns the length in bytes of an action up to its closing braces, skipping braces in strings and comments.
fn action_len(action: &str) -> usize {
    if action.trim_start_matches(['-', ' ']).starts_with("/*") {
        return action.find("*/").map_or(action.len(), |end| end + 2);
    }
    let (mut quote, mut is_escaped) = (None, false);
    for (offset, ch) in action.char_indices() {
        match quote {
            Some(_) if is_escaped => is_escaped = false,
            Some(delimiter) if ch == '\\' && delimiter != '`' => is_escaped = true,
            Some(delimiter) if ch == delimiter => quote = None,
            Some(_) => {}
            None if matches!(ch, '"' | '\'' | '`') => quote = Some(ch),
            None if action[offset..].starts_with("}}") => return offset,
            None => {}
        }
    }
    action.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_unbalanced_blocks() {
        for valid in [
            "{{if .A}}x{{else if .B}}y{{else}}z{{end}}",
            "{{- range .A -}}{{\"{{end}}\"}}{{`}}`}}{{end}}",
            "{{/* {{end}} */}}{{define \"x\"}}{{end}}",
            "}} {{.A",
        ] {
            assert_eq!(check_balanced(valid), Ok(()), "{valid}");
        }
        assert_eq!(check_balanced("a\n{{end}}"), Err("2: unexpected {{end}}".into()));
        assert_eq!(check_balanced("{{range .A}}"), Err("1: missing {{end}} for {{range}}".into()));
        assert!(check_balanced("{{define \"x\"}}{{else}}{{end}}").is_err());
    }
}
