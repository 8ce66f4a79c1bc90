//! Arranges cells in columns. A pipe gets one line for each row, and a terminal gets lines that fit it.
//!
//! No cell is shortened, because operators copy names from these tables into other commands.

use std::io;

use terminal_size::terminal_size_of;
use textwrap::core::display_width;
use textwrap::{Options, WordSplitter, wrap};

/// The spaces between two columns.
const GAP: usize = 2;

/// The last column is not wrapped to less than this, which is the length of a timestamp.
const MIN_WRAPPED: usize = 20;

/// Formats a header and its rows for standard output.
pub(crate) fn columns<const N: usize>(rows: impl Iterator<Item = [String; N]>) -> String {
    arrange(&Vec::from_iter(rows), line_width())
}

/// Like [`columns`], but returns `None` if a row would need more than one line.
pub(crate) fn unwrapped<const N: usize>(rows: impl Iterator<Item = [String; N]>) -> Option<String> {
    let text = arrange(&Vec::from_iter(rows), usize::MAX);
    let widest = text.lines().map(display_width).max();
    (widest <= Some(line_width())).then_some(text)
}

fn line_width() -> usize {
    terminal_size_of(io::stdout()).map_or(usize::MAX, |(width, _)| width.0.into())
}

/// The last column is wrapped between words. If that is not enough, the longest cells of the other columns overflow,
/// and their rows continue on the next line, as in the output of `df`.
fn arrange<const N: usize>(rows: &[[String; N]], line_width: usize) -> String {
    let widths = leading_widths(rows, line_width);
    let mut text = String::new();
    for (last, cells) in rows.iter().filter_map(|row| row.split_last()) {
        let (mut line, mut indent) = (String::new(), String::new());
        for (cell, width) in cells.iter().zip(&widths) {
            indent.push_str(&" ".repeat(width + GAP));
            line.push_str(cell);
            match width.checked_sub(display_width(cell)) {
                Some(padding) => line.push_str(&" ".repeat(padding + GAP)),
                None => line.push_str(&format!("\n{indent}")),
            }
        }
        let options = Options::new(line_width.saturating_sub(indent.len()).max(MIN_WRAPPED));
        let parts = wrap(last, options.word_splitter(WordSplitter::NoHyphenation));
        line.push_str(&parts.join(&format!("\n{indent}")));
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// The widths of all columns but the last.
fn leading_widths<const N: usize>(rows: &[[String; N]], line_width: usize) -> Vec<usize> {
    let cells = |column: usize| rows.iter().map(move |row| display_width(&row[column]));
    let mut widths: Vec<_> = (0..N).filter_map(|column| cells(column).max()).collect();
    let words = rows.iter().flat_map(|row| row[N - 1].split(' '));
    let longest_word = words.map(display_width).max().unwrap_or(0);
    let wrapped = longest_word.min(line_width / 2).max(MIN_WRAPPED);
    let last = widths.pop().unwrap_or(0).min(wrapped);
    while widths.iter().map(|width| width + GAP).sum::<usize>() + last > line_width {
        // The column of the widest cell shrinks to its next widest cell.
        let narrower = widths.iter().enumerate().filter_map(|(column, &width)| {
            let next = cells(column).filter(|cell| *cell < width).max()?;
            Some((column, next))
        });
        let Some((column, next)) = narrower.max_by_key(|&(column, _)| {
            // A long name gives way before a column of timestamps does.
            if widths[column] > MIN_WRAPPED {
                widths[column]
            } else {
                N - column
            }
        }) else {
            break;
        };
        widths[column] = next;
    }
    widths
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(rows: &[[&str; 2]], width: usize) -> String {
        let rows: Vec<_> = rows.iter().map(|row| row.map(str::to_owned)).collect();
        arrange(&rows, width)
    }

    #[test]
    fn wide_characters_keep_columns_aligned() {
        let rows = [["name", "state"], ["在庫表", "held"]];
        assert_eq!(table(&rows, usize::MAX), "name    state\n在庫表  held\n");
    }

    #[test]
    fn narrow_table_loses_no_text() {
        let rows = [
            ["name", "state"],
            ["a-name-that-is-rather-long", "free"],
            ["short", "held by a service on web-3 for 5s"],
        ];
        let lines = [
            "name   state",
            "a-name-that-is-rather-long",
            "       free",
            "short  held by a service on",
            "       web-3 for 5s",
        ];
        assert_eq!(table(&rows, 32), lines.join("\n") + "\n");
        for width in 0..70 {
            let text = table(&rows, width);
            let words = rows.as_flattened().iter().flat_map(|cell| cell.split(' '));
            assert!(text.split_whitespace().eq(words), "{text}");
        }
    }
}
