//! The monitor's terminal view.

use std::io;
use std::time::Duration;

use indicatif::HumanBytes;
use parking_lot::Mutex;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Block, Borders, Paragraph, Wrap};
use ratatui::{DefaultTerminal, Frame};
use rsl_core::types::Escaped;

use super::advice::{Advice, Urgency, advice};
use super::health::{State, health};
use super::history::{History, PRIMARY, SECONDARY};
use super::swap::reasons_against_swap;
use crate::tool::ask::{first_decree, marked_role, role};

/// The interval between redraws and keyboard polls.
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);

const HEADINGS: [&str; 8] = ["replica", "id", "role", "decree", "lag", "protocol", "log from", "checkpoint"];
/// The number of columns that even a narrow terminal shows.
const ESSENTIAL_COLUMNS: usize = 3;
/// The spaces between two columns.
const NARROW_GAP: usize = 1;
const WIDE_GAP: usize = 2;
/// The width that plain text aims at.
const PLAIN_WIDTH: usize = 80;

/// Shows the set until `q`, Escape or Ctrl-C is typed.
pub(super) fn show(history: &Mutex<History>) -> io::Result<()> {
    let mut terminal = ratatui::try_init()?;
    let result = redraw_until_quit(&mut terminal, history);
    // The terminal is restored after an error too.
    ratatui::try_restore()?;
    result
}

fn redraw_until_quit(terminal: &mut DefaultTerminal, history: &Mutex<History>) -> io::Result<()> {
    loop {
        terminal.draw(|frame| draw(frame, &history.lock()))?;
        let has_event = event::poll(REDRAW_INTERVAL)?;
        if has_event && asks_to_quit(&event::read()?) {
            return Ok(());
        }
    }
}

fn asks_to_quit(event: &Event) -> bool {
    let Event::Key(key) = event else { return false };
    let is_ctrl_c = key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
    let is_quit_key = is_ctrl_c || matches!(key.code, KeyCode::Char('q' | 'Q') | KeyCode::Esc);
    key.kind == KeyEventKind::Press && is_quit_key
}

/// The table of replicas. The first row has the headings.
struct Cells {
    /// The cells of each row, and the replica's role number if it has answered.
    rows: Vec<(Vec<String>, Option<u32>)>,
}

impl Cells {
    fn of(history: &History) -> Cells {
        let mut rows = vec![(HEADINGS.map(str::to_owned).to_vec(), None)];
        let Some(latest) = history.last() else { return Cells { rows } };
        for ((address, id), replica) in history.addresses.iter().zip(&history.ids).zip(&latest.replicas) {
            let mut cells = vec![address.clone(), id.clone().unwrap_or_else(|| "?".to_owned())];
            match replica {
                // The advice says why.
                Err(_) => cells.push("no answer".to_owned()),
                Ok(status) => cells.extend([
                    marked_role(&role(status.role), status.is_witness),
                    status.decree.to_string(),
                    status.lag.to_string(),
                    format!("{}{}", status.version, if status.is_legacy { ", legacy" } else { "" }),
                    first_decree(status.log_from),
                    status.checkpoint.map_or_else(
                        || "none".to_owned(),
                        |(decree, size)| format!("{decree} ({})", HumanBytes(size)),
                    ),
                ]),
            }
            let cells = cells.iter().map(|cell| Escaped(cell).to_string()).collect();
            rows.push((cells, replica.as_ref().ok().map(|status| status.role)));
        }
        Cells { rows }
    }

    /// The width of each column.
    fn widths(&self) -> Vec<usize> {
        let width = |column| {
            self.rows
                .iter()
                .filter_map(|(cells, _)| cells.get(column))
                .map(|cell: &String| Line::raw(cell).width())
                .max()
        };
        (0..).map_while(width).collect()
    }

    /// The width of the table with `gap` between its columns.
    fn width(&self, gap: usize) -> usize {
        self.widths().iter().map(|width| width + gap).sum::<usize>() - gap
    }

    /// Leaves out what matters least until the table fits: the size of the checkpoint, then whole columns
    /// from the right. A number that is cut off would read as another one.
    fn shorten(&mut self, width: usize) {
        if self.width(NARROW_GAP) > width {
            for cell in self.rows.iter_mut().filter_map(|(cells, _)| cells.get_mut(HEADINGS.len() - 1)) {
                cell.truncate(cell.find(" (").unwrap_or(cell.len()));
            }
        }
        for columns in (ESSENTIAL_COLUMNS..HEADINGS.len()).rev() {
            if self.width(NARROW_GAP) > width {
                for (cells, _) in &mut self.rows {
                    cells.truncate(columns);
                }
            }
        }
    }

    /// The rows as text, with wide gaps if they fit into `width`.
    fn lines(&self, width: usize) -> impl Iterator<Item = (String, Option<u32>)> {
        let widths = self.widths();
        let gap = if self.width(WIDE_GAP) <= width { WIDE_GAP } else { NARROW_GAP };
        self.rows.iter().map(move |(cells, role)| {
            let padded = |(cell, width): (&String, &usize)| {
                cell.clone() + &" ".repeat(width + gap - Line::raw(cell).width())
            };
            (cells.iter().zip(&widths).map(padded).collect::<String>().trim_end().to_owned(), *role)
        })
    }
}

fn swap_verdict(history: &History) -> String {
    match reasons_against_swap(history).first() {
        None => "one replica may be stopped and swapped".to_owned(),
        Some(reason) => format!("do not stop a replica now: {}", Escaped(reason)),
    }
}

fn draw(frame: &mut Frame<'_>, history: &History) {
    let health = health(history);
    let (foreground, background) = match health.state {
        State::Healthy => (Color::Black, Color::Green),
        State::Degraded => (Color::Black, Color::Yellow),
        State::Down => (Color::White, Color::Red),
    };
    let style = Style::new().fg(foreground).bg(background).add_modifier(Modifier::BOLD);
    let headline = Paragraph::new(Escaped(&health.text).to_string()).style(style).wrap(Wrap { trim: true });
    let width = usize::from(frame.area().width).max(1);
    let mut cells = Cells::of(history);
    cells.shorten(width);
    let height = |lines: usize| Constraint::Length(u16::try_from(lines).unwrap_or(u16::MAX));
    let [top, _, table, list, keys] = Layout::vertical([
        height(health.text.len().div_ceil(width)),
        height(1),
        height(cells.rows.len() + 1),
        Constraint::Fill(1),
        height(1),
    ])
    .areas(frame.area());
    frame.render_widget(headline, top);

    let row = |(index, (text, role))| {
        let style = match role {
            _ if index == 0 => Style::new().add_modifier(Modifier::BOLD),
            Some(PRIMARY) => Style::new().fg(Color::Green),
            Some(SECONDARY) => Style::new(),
            Some(_) => Style::new().fg(Color::Yellow),
            None => Style::new().fg(Color::Red),
        };
        Line::styled::<String, _>(text, style)
    };
    frame.render_widget(Paragraph::new(cells.lines(width).enumerate().map(row).collect::<Vec<_>>()), table);

    let advice = advice(history);
    let mut lines: Vec<Line<'_>> = advice.iter().map(advice_line).collect();
    lines.push(Line::from(swap_verdict(history)));
    let block = Block::new().borders(Borders::TOP).title("advice ");
    frame.render_widget(Paragraph::new(lines).wrap(Wrap { trim: true }).block(block), list);
    frame.render_widget(Line::from("q ends"), keys);
}

fn advice_line(advice: &Advice) -> Line<'_> {
    let colour = match advice.urgency {
        Urgency::Alarm => Color::Red,
        Urgency::Warning => Color::Yellow,
        Urgency::Note => Color::Reset,
    };
    Line::styled(format!("{}: {}", advice.urgency, Escaped(&advice.text)), Style::new().fg(colour))
}

/// Renders the view as plain text, for output that is not a terminal. It has all columns, and no control
/// characters.
pub(super) fn plain(history: &History) -> String {
    let mut lines = vec![Escaped(&health(history).text).to_string(), String::new()];
    lines.extend(Cells::of(history).lines(PLAIN_WIDTH).map(|(text, _)| text));
    lines.push(String::new());
    lines.extend(advice(history).iter().map(|advice| advice_line(advice).to_string()));
    lines.push(swap_verdict(history));
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::super::advice::tests::{history, status};
    use super::*;

    #[test]
    fn five_members_of_which_two_are_down_fit_into_80_by_24() {
        let sample = |down: u32| {
            let replica = |id: u32| {
                let mut status =
                    status(&id.to_string(), if id == 101 { PRIMARY } else { SECONDARY }, 9_876_543_210)?;
                status.log_from = 9_876_000_000;
                status.checkpoint = Some((9_876_500_000, 5 << 30));
                if id > 105 - down { Err("Connection refused (os error 111)".to_owned()) } else { Ok(status) }
            };
            (101..=105).map(replica).collect()
        };
        let mut history = history(vec![sample(0), sample(2)]);
        history.addresses = (101..=105).map(|id| format!("192.168.100.{id}:20001")).collect();
        let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
        let screen = terminal.draw(|frame| draw(frame, &history)).unwrap().buffer.clone();
        assert_eq!(screen[(0, 0)].bg, Color::Yellow);
        let shown: String =
            (0..24).flat_map(|y| (0..80).map(move |x| (x, y))).map(|at| screen[at].symbol()).collect();
        for text in [shown, plain(&history)] {
            let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(
                text.starts_with(
                    "degraded: 3 of 5 members up, primary is 101; one more failure stops the set"
                ),
                "{text}"
            );
            for part in [
                "192.168.100.103:20001 103 secondary 9876543210 0 6, legacy 9876000000",
                "192.168.100.105:20001 105 no answer",
                "105 at 192.168.100.105:20001 does not answer (Connection refused (os error 111)): start it again, or check its learn port",
                "do not stop a replica now",
            ] {
                assert!(text.contains(part), "{part}: {text}");
            }
        }
    }
}
