//! Aligns text in columns, for every command that prints a table.

use unicode_width::UnicodeWidthStr;

/// The text at one row and column.
pub(crate) struct Field {
    /// What is printed. It may have escape sequences for colours, which take no room.
    pub shown: String,
    pub width: usize,
    pub is_right_aligned: bool,
}

impl From<String> for Field {
    fn from(shown: String) -> Field {
        Field { width: shown.width(), shown, is_right_aligned: false }
    }
}

/// One line for each row, with two spaces between the columns. All rows must have the same length.
pub(crate) fn lines(rows: &[Vec<Field>]) -> Vec<String> {
    let mut lines = vec![String::new(); rows.len()];
    for column in 0..rows.first().map_or(0, Vec::len) {
        let width = rows.iter().map(|row| row[column].width).max().unwrap_or(0);
        for (line, field) in lines.iter_mut().zip(rows.iter().map(|row| &row[column])) {
            let (gap, text) = (" ".repeat(width - field.width), &*field.shown);
            line.extend(if field.is_right_aligned { [&*gap, text, "  "] } else { [text, &*gap, "  "] });
        }
    }
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_is_as_wide_as_its_widest_field_on_the_screen() {
        let row = |name: &str, count: &str| {
            let count = Field { is_right_aligned: true, ..count.to_owned().into() };
            vec![name.to_owned().into(), count, String::new().into()]
        };
        assert_eq!(lines(&[row("日本", "1"), row("a", "100")]), ["日本    1", "a     100"]);
    }
}
