//! Columns for people, of texts that anybody may have written into a record.

use std::io::{self, Write};

use redrive_core::invisible::is_invisible;

/// Prints rows with their columns aligned.
pub(super) fn print(
    out: &mut dyn Write,
    rows: impl IntoIterator<Item = Vec<String>>,
) -> io::Result<()> {
    let rows: Vec<Vec<String>> = rows
        .into_iter()
        .map(|row| row.iter().map(|cell| harmless(cell)).collect())
        .collect();
    let mut widths: Vec<usize> = Vec::new();
    for row in &rows {
        widths.resize(widths.len().max(row.len()), 0);
        // Nothing stands behind the last, so it may be as long as it likes.
        for (width, cell) in widths.iter_mut().zip(row).take(row.len().saturating_sub(1)) {
            *width = cell.chars().count().max(*width);
        }
    }
    for row in &rows {
        let padded = |(cell, width): (&String, &usize)| {
            format!(
                "{cell}{}",
                " ".repeat(width.saturating_sub(cell.chars().count()) + 2)
            )
        };
        writeln!(
            out,
            "{}",
            row.iter()
                .zip(&widths)
                .map(padded)
                .collect::<String>()
                .trim_end()
        )?;
    }
    Ok(())
}

/// A row of words.
pub(super) fn row(cells: &[&str]) -> Vec<String> {
    cells.iter().map(|cell| (*cell).to_owned()).collect()
}

/// With escapes for whatever would steer a terminal, or turn the direction of the text.
pub(super) fn harmless(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        if letter.is_control() || is_invisible(letter) {
            shown.extend(letter.escape_default());
        } else {
            shown.push(letter);
        }
    }
    shown
}

/// At most so many letters, and `…` where there were more.
pub(super) fn cut(text: &str, most: usize) -> String {
    let mut letters = text.chars();
    let mut kept: String = letters.by_ref().take(most).collect();
    kept.extend(letters.next().map(|_| '…'));
    kept
}

/// The first `head` and the last `tail` letters, with `…` in place of the others.
pub(super) fn cut_middle(text: &str, head: usize, tail: usize) -> String {
    match text
        .chars()
        .count()
        .checked_sub(tail)
        .filter(|skipped| *skipped > head)
    {
        Some(skipped) => cut(text, head)
            .chars()
            .chain(text.chars().skip(skipped))
            .collect(),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_nothing_steers_the_terminal() {
        let mut out = Vec::new();
        print(
            &mut out,
            [
                row(&["KEY", "DETAIL"]),
                row(&["größer", "\u{1b}[2J\n\u{202e}"]),
                row(&["a", ""]),
            ],
        )
        .unwrap();
        assert_eq!(
            str::from_utf8(&out).unwrap(),
            "KEY     DETAIL\ngrößer  \\u{1b}[2J\\n\\u{202e}\na\n"
        );
    }

    #[test]
    fn a_text_is_cut_between_letters() {
        assert_eq!([cut("größer", 3), cut("größer", 6)], ["grö…", "größer"]);
        assert_eq!(
            [cut_middle("größer", 1, 3), cut_middle("größer", 3, 3)],
            ["g…ßer", "größer"]
        );
    }
}
