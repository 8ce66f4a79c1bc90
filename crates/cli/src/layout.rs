//! Lays out tables and messages. A pipe gets one line for each row or message, and a terminal gets lines that fit it.
//!
//! No cell is shortened, because operators copy names from these tables into other commands.

use std::io;
use std::os::fd::AsFd;

use terminal_size::terminal_size_of;
use textwrap::core::display_width;
use textwrap::{Options, WordSplitter, wrap};

/// The spaces between two columns.
const GAP: usize = 2;

/// The last column is not wrapped to less than this, which is the length of a timestamp.
const MIN_WRAPPED: usize = 20;

/// Formats a header and its rows for standard output.
pub(crate) fn columns<const N: usize>(rows: impl Iterator<Item = [String; N]>) -> String {
    arrange(&Vec::from_iter(rows), line_width(io::stdout()))
}

/// Like [`columns`], but returns `None` if a row would need more than one line.
pub(crate) fn unwrapped<const N: usize>(rows: impl Iterator<Item = [String; N]>) -> Option<String> {
    let text = arrange(&Vec::from_iter(rows), usize::MAX);
    let widest = text.lines().map(display_width).max();
    (widest <= Some(line_width(io::stdout()))).then_some(text)
}

/// Breaks the lines that are too long for `terminal` between words, and indents their continuations.
pub(crate) fn wrapped(text: &str, terminal: impl AsFd) -> String {
    let width = line_width(terminal);
    let options = Options::new(width)
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false)
        .subsequent_indent("  ");
    let lines = text.split('\n').flat_map(|line| {
        if display_width(line) > width {
            wrap(line, &options)
        } else {
            vec![line.into()]
        }
    });
    Vec::from_iter(lines).join("\n")
}

fn line_width(terminal: impl AsFd) -> usize {
    terminal_size_of(terminal).map_or(usize::MAX, |(width, _)| width.0.into())
}

/// If the rows do not fit, the last column is wrapped between words, and no other column gets more than a third of
/// the line. After a longer cell, the row continues on the next line, as in the output of `df`.
fn arrange<const N: usize>(rows: &[[String; N]], line_width: usize) -> String {
    let mut widths = column_widths(rows, usize::MAX);
    if widths.iter().sum::<usize>() + GAP * (N - 1) > line_width {
        widths = column_widths(rows, line_width / 3);
    }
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

/// The width of each column's widest cell, apart from cells that exceed `limit`.
fn column_widths<const N: usize>(rows: &[[String; N]], limit: usize) -> [usize; N] {
    std::array::from_fn(|column| {
        let cells = rows.iter().map(|row| display_width(&row[column]));
        cells.filter(|width| *width <= limit).max().unwrap_or(0)
    })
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
