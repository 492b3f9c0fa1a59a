//! Natural sort order, in which `web2` precedes `web10`.

use std::cmp::Ordering;

/// Compares two strings, treating sequences of digits as numbers.
pub fn natural_cmp(a: &str, b: &str) -> Ordering {
    let (mut a, mut b) = (a, b);
    loop {
        let (Some(x), Some(y)) = (a.chars().next(), b.chars().next()) else {
            return a.len().cmp(&b.len());
        };
        if x.is_ascii_digit() && y.is_ascii_digit() {
            let (left, rest_a) = split_digits(a);
            let (right, rest_b) = split_digits(b);
            match cmp_numeric(left, right) {
                Ordering::Equal => (a, b) = (rest_a, rest_b),
                ordering => return ordering,
            }
        } else if x == y {
            (a, b) = (&a[x.len_utf8()..], &b[y.len_utf8()..]);
        } else {
            return x.cmp(&y);
        }
    }
}

fn split_digits(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    text.split_at(end)
}

fn cmp_numeric(a: &str, b: &str) -> Ordering {
    let (x, y) = (a.trim_start_matches('0'), b.trim_start_matches('0'));
    // Without leading zeros, the longer number is larger. Equal numbers are ordered by their count of leading zeros.
    (x.len(), x, a.len()).cmp(&(y.len(), y, b.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_digits_numerically() {
        let mut names = vec!["web10", "web2", "db", "web2a", "web"];
        names.sort_by(|a, b| natural_cmp(a, b));
        assert_eq!(names, ["db", "web", "web2", "web2a", "web10"]);
    }
}
