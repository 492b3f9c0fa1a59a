//! Natural sort order, in which `web2` precedes `web10`.

use std::cmp::Ordering;

/// Compares two strings, treating sequences of digits as numbers.
pub fn natural_cmp(mut a: &str, mut b: &str) -> Ordering {
    while let (Some(first_a), Some(first_b)) = (a.chars().next(), b.chars().next()) {
        if first_a.is_ascii_digit() && first_b.is_ascii_digit() {
            let (number_a, rest_a) = split_digits(a);
            let (number_b, rest_b) = split_digits(b);
            let ordering = numeric_key(number_a).cmp(&numeric_key(number_b));
            if ordering.is_ne() {
                return ordering;
            }
            a = rest_a;
            b = rest_b;
        } else if first_a == first_b {
            a = &a[first_a.len_utf8()..];
            b = &b[first_b.len_utf8()..];
        } else {
            return first_a.cmp(&first_b);
        }
    }
    a.len().cmp(&b.len())
}

fn split_digits(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    text.split_at(end)
}

/// Returns a key that orders numbers of any length. Without leading zeros, the longer number is
/// larger. Equal numbers are ordered by their count of leading zeros.
fn numeric_key(digits: &str) -> (usize, &str, usize) {
    let significant = digits.trim_start_matches('0');
    (significant.len(), significant, digits.len())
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
