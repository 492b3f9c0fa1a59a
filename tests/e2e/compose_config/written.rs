//! Parses `cases.txt`. `== TITLE` starts a case, `FIELD: VALUE` lines set its fields, and `-- PATH`
//! starts a file.

use super::Case;

pub fn cases() -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    for line in include_str!("cases.txt").lines() {
        if let Some(title) = line.strip_prefix("== ") {
            cases.push(Case { title: title.to_owned(), ..Case::default() });
            continue;
        }
        let case = cases.last_mut().unwrap();
        if let Some(name) = line.strip_prefix("-- ") {
            case.files.push((name.to_owned(), String::new()));
        } else if let Some((_, text)) = case.files.last_mut() {
            text.extend([line, "\n"]);
        } else {
            match line.split_once(": ") {
                Some(("args", value)) => case.args = value.to_owned(),
                Some(("env", value)) => case.env = value.to_owned(),
                Some(("cwd", value)) => case.cwd = value.to_owned(),
                Some(("error", value)) => case.error = Some(value.to_owned()),
                _ => panic!("{}: invalid line: {line}", case.title),
            }
        }
    }
    cases
}
