//! Docker-style column alignment: minimum width 10, 3 spaces of padding, and no padding after the
//! last column.

use unicode_width::UnicodeWidthStr;

/// Minimum column width, including padding.
const MIN_WIDTH: usize = 10;
/// Spaces between the widest cell of a column and the next column.
const PADDING: usize = 3;

/// Aligns tab-separated lines into columns.
pub fn align(lines: &[String]) -> String {
    let rows: Vec<Vec<&str>> = lines.iter().map(|line| line.split('\t').collect()).collect();

    // The last cell of a row is not padded, so it does not widen its column.
    let mut widths: Vec<usize> = Vec::new();
    for row in &rows {
        for (column, cell) in row.iter().take(row.len() - 1).enumerate() {
            if widths.len() <= column {
                widths.push(MIN_WIDTH);
            }
            widths[column] = widths[column].max(cell.width() + PADDING);
        }
    }

    rows.iter().map(|row| format_row(row, &widths)).collect()
}

fn format_row(row: &[&str], widths: &[usize]) -> String {
    let mut out = String::new();
    for (column, cell) in row.iter().enumerate() {
        out.push_str(cell);
        if column + 1 < row.len() {
            let gap = widths[column].saturating_sub(cell.width());
            out.extend(std::iter::repeat_n(' ', gap));
        }
    }
    out.push('\n');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligns_columns_with_minimum_width_and_padding() {
        let lines = ["ID\tNAME\tX", "1\tlonger-than-ten\ty"].map(String::from);
        let expected = "ID        NAME              X\n1         longer-than-ten   y\n";
        assert_eq!(align(&lines), expected);
    }

    #[test]
    fn wide_characters_take_two_columns() {
        assert_eq!(align(&["名前\tx".to_owned()]), "名前      x\n");
    }

    #[test]
    fn empty_input_produces_empty_output() {
        assert_eq!(align(&[]), "");
    }
}
