//! Fits a table into the width of the terminal.
//!
//! A number must never be cut. A table that is too wide gets shorter names, and loses its least important columns.

use anstyle::Style;
use leasehold_command_io::output::sanitize;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::screen::Line;

const GAP: usize = 2;
/// Columns are dropped before names are shortened below this width.
const NAME_WIDTH_MIN: usize = 14;

pub(super) struct Table {
    /// The most important columns come first.
    header: Vec<String>,
    rows: Vec<(Vec<String>, Style)>,
    /// How many leading columns hold names, which may be shortened. The others hold numbers.
    name_columns: usize,
}

impl Table {
    pub(super) fn new<const N: usize>(
        header: [&str; N],
        name_columns: usize,
        rows: impl Iterator<Item = ([String; N], Style)>,
    ) -> Self {
        let rows = rows.map(|(cells, style)| (cells.iter().map(|cell| sanitize(cell)).collect(), style)).collect();
        Self { header: header.map(str::to_owned).into(), rows, name_columns }
    }

    pub(super) fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// Returns the header and the first `count` rows.
    pub(super) fn lines(&self, count: usize, width: usize) -> Vec<Line> {
        let rows = self.rows.iter().take(count).map(|(cells, style)| (cells, *style));
        let rows: Vec<_> = [(&self.header, Style::new().bold())].into_iter().chain(rows).collect();
        let widest = |column: usize| rows.iter().map(|(cells, _)| cells[column].width()).max().unwrap_or(0);
        let widths = self.fit_columns((0..self.header.len()).map(widest).collect(), width);
        let line = |(cells, style): &(&Vec<String>, Style)| {
            let pad = |(cell, width): (&String, &usize)| {
                let cell = shorten(cell, *width);
                format!("{cell}{}", " ".repeat((width + GAP).saturating_sub(cell.width())))
            };
            let text = cells.iter().zip(&widths).map(pad).collect::<String>().trim_end().to_owned();
            Line { text, style: *style }
        };
        rows.iter().map(line).collect()
    }

    /// Shortens the widest names first, and drops columns from the right if that is not enough.
    fn fit_columns(&self, mut needed: Vec<usize>, width: usize) -> Vec<usize> {
        loop {
            let name_width_min = if needed.len() > 1 { NAME_WIDTH_MIN } else { 0 };
            let names = self.name_columns.min(needed.len());
            for name_width in (name_width_min..=width).rev() {
                let mut widths = needed.clone();
                widths[..names].iter_mut().for_each(|column| *column = name_width.min(*column));
                if widths.iter().map(|column| column + GAP).sum::<usize>() <= width + GAP {
                    return widths;
                }
            }
            needed.pop();
        }
    }
}

/// Cuts out the middle, because names tend to differ at both ends.
pub(super) fn shorten(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let Some(kept) = width.checked_sub(1) else { return String::new() };
    let start: String = take_width(text.chars(), kept - kept / 2).collect();
    let end: Vec<char> = take_width(text.chars().rev(), kept / 2).collect();
    format!("{start}…{}", end.iter().rev().collect::<String>())
}

fn take_width(characters: impl Iterator<Item = char>, width: usize) -> impl Iterator<Item = char> {
    // Counting every character as at least one column covers a variation selector, which widens the one before it.
    characters.scan(width, |left, character| {
        *left = left.checked_sub(character.width().unwrap_or(0).max(1))?;
        Some(character)
    })
}
