//! The summary as bars in SVG. Each group has its own scale, which begins at zero.

use crate::rounds::Values;
use crate::summary::{Figure, number};

/// Titles, with the column of each.
const PANELS: [(&str, usize); 3] = [
    ("Durable writes per second (longer is better)", 0),
    ("Linearizable reads per second (longer is better)", 1),
    ("Pause in ms after the leader ... (shorter is better)", 1),
];
const LEGEND: &str = "Each group has a linear scale of its own, from zero. A bar and its number are the median of the rounds. The line \
                      runs from the lowest round to the highest.";
const COLUMN: usize = 460;
const LINE: usize = 17;
/// The length of the longest bar of a group.
const BAR: f64 = 190.0;

pub fn draw(figures: &[Figure], values: &Values) -> String {
    // `bottoms` holds the y coordinate down to which each column is filled.
    let (mut parts, mut bottoms) = (Vec::new(), [0; 2]);
    for (panel, (title, column)) in PANELS.into_iter().enumerate() {
        let (x, y) = (16 + column * COLUMN, &mut bottoms[column]);
        *y += 26;
        parts.push(format!(r#"<text x="{x}" y="{y}" font-weight="bold" font-size="14">{title}</text>"#));
        for figure in figures {
            let Some((_, label)) = figure.drawn.as_ref().filter(|(at, _)| *at == panel) else { continue };
            *y += 8;
            parts.push(format!(r#"<text x="{x}" y="{}">{label}</text>"#, *y + LINE));
            let ranges = values.ranges(figure);
            let most = ranges.iter().map(|(_, [.., high])| *high).fold(f64::MIN_POSITIVE, f64::max);
            for (who, range) in ranges {
                *y += LINE;
                parts.push(bar(x + 170, *y, who, range, BAR / most));
            }
        }
    }
    let (width, height) = (2 * COLUMN, bottoms[0].max(bottoms[1]) + 44);
    parts.push(format!(r##"<text x="16" y="{}" fill="#555">{LEGEND}</text>"##, height - 14));
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" font-family=\"sans-serif\" \
         font-size=\"12\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{}\n</svg>\n",
        parts.join("\n")
    )
}

/// A bar to the median, and a line from the lowest round to the highest.
fn bar(x: usize, y: usize, who: &str, range: [f64; 3], scale: f64) -> String {
    let [low, median, high] = range.map(|value| (value * scale).max(1.0));
    let (color, value) = (if who == "rsl" { "#2b7bba" } else { "#b8bec5" }, number(range[1]));
    format!(
        "<g transform=\"translate({x} {y})\"><text x=\"-6\" text-anchor=\"end\">{who}</text>\
         <rect y=\"-11\" width=\"{median:.0}\" height=\"13\" fill=\"{color}\"/>\
         <path d=\"M{low:.0} -4.5H{high:.0}\" stroke=\"black\"/><text x=\"{:.0}\">{value}</text></g>",
        high + 6.0
    )
}
