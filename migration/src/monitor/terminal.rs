//! The monitor's terminal view.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use ratatui::Frame;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Block, Paragraph, Row, Table, Wrap};
use rsl_core::types::Escaped;

use super::advice::{Advice, Urgency, advice, against_swap};
use super::history::{History, PRIMARY, SECONDARY};
use crate::ask::role;

/// The interval between redraws and keyboard polls.
const FRAME: Duration = Duration::from_millis(250);

const HEADINGS: [&str; 8] = ["replica", "id", "role", "decree", "lag", "version", "log from", "checkpoint"];

/// Shows the set until `q`, Escape or Ctrl-C is typed.
pub(super) fn show(history: &Mutex<History>) -> io::Result<()> {
    let mut terminal = ratatui::try_init()?;
    let ended = loop {
        if let Err(error) = terminal.draw(|frame| draw(frame, &history.lock())) {
            break Err(error);
        }
        match event::poll(FRAME).and_then(|typed| if typed { event::read().map(Some) } else { Ok(None) }) {
            Ok(Some(Event::Key(key))) if key.kind == KeyEventKind::Press => {
                let interrupt =
                    key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
                if interrupt || matches!(key.code, KeyCode::Char('q' | 'Q') | KeyCode::Esc) {
                    break Ok(());
                }
            }
            Ok(_) => {}
            Err(error) => break Err(error),
        }
    };
    ratatui::try_restore()?;
    ended
}

/// Returns each replica's table cells and role number.
fn rows(history: &History) -> Vec<(Vec<String>, Option<u32>)> {
    let Some(now) = history.last() else { return Vec::new() };
    let row = |(address, replica): (&String, &Result<super::history::Said, String>)| match replica {
        Err(why) => (vec![address.clone(), String::new(), why.clone()], None),
        Ok(said) => {
            let cells = vec![
                address.clone(),
                said.member.clone(),
                role(said.role),
                said.decree.to_string(),
                (now.newest() - said.decree).to_string(),
                format!("{}{}", said.version, if said.is_legacy { ", legacy" } else { "" }),
                said.log_from.to_string(),
                said.checkpoint
                    .map_or_else(|| "none".to_owned(), |(decree, size)| format!("{decree} ({size} bytes)")),
            ];
            (cells, Some(said.role))
        }
    };
    let escaped = |cells: Vec<String>| cells.iter().map(|cell| Escaped(cell).to_string()).collect();
    history.addresses.iter().zip(&now.replicas).map(row).map(|(cells, role)| (escaped(cells), role)).collect()
}

fn verdict(history: &History) -> (bool, String) {
    match against_swap(history).first() {
        None => (true, "one replica may be stopped and swapped".to_owned()),
        Some(reason) => (false, format!("do not stop a replica now: {}", Escaped(reason))),
    }
}

fn draw(frame: &mut Frame<'_>, history: &History) {
    let advice = advice(history);
    let rows = rows(history);
    let height = |lines: usize| Constraint::Length(u16::try_from(lines + 3).unwrap_or(u16::MAX));
    let [table, swap, list, keys] = Layout::vertical([
        height(rows.len()),
        Constraint::Length(1),
        Constraint::Min(3),
        Constraint::Length(1),
    ])
    .areas(frame.area());
    let shown = rows.into_iter().map(|(cells, role)| {
        let colour = match role {
            Some(PRIMARY) => Color::Green,
            Some(SECONDARY) => Color::Reset,
            Some(_) => Color::Yellow,
            None => Color::Red,
        };
        Row::new(cells).style(Style::new().fg(colour))
    });
    let widths = [24, 8, 14, 12, 8, 10, 10, 24].map(Constraint::Max);
    let heading = Row::new(HEADINGS).style(Style::new().add_modifier(Modifier::BOLD));
    frame.render_widget(
        Table::new(shown, widths).header(heading).block(Block::bordered().title("replicas")),
        table,
    );
    let (ready, text) = verdict(history);
    frame.render_widget(
        Line::styled(text, Style::new().fg(if ready { Color::Green } else { Color::Yellow })),
        swap,
    );
    let lines: Vec<Line<'_>> = advice.iter().map(line).collect();
    let lines = if lines.is_empty() { vec![Line::from("nothing to do")] } else { lines };
    let list_of_advice =
        Paragraph::new(lines).wrap(Wrap { trim: true }).block(Block::bordered().title("advice"));
    frame.render_widget(list_of_advice, list);
    frame.render_widget(Line::from("q ends"), keys);
}

fn line(advice: &Advice) -> Line<'_> {
    let colour = match advice.urgency {
        Urgency::Alarm => Color::Red,
        Urgency::Warning => Color::Yellow,
        Urgency::Note => Color::Reset,
    };
    Line::styled(format!("{}: {}", advice.urgency, Escaped(&advice.text)), Style::new().fg(colour))
}

/// Renders the view as plain text, for output that is not a terminal.
pub(super) fn plain(history: &History) -> String {
    let mut table = comfy_table::Table::new();
    table.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
    table.set_header(HEADINGS);
    for (cells, _) in rows(history) {
        table.add_row(cells);
    }
    let mut text = format!("{table}\n{}\n", verdict(history).1);
    for advice in advice(history) {
        text += &format!("{}: {}\n", advice.urgency, Escaped(&advice.text));
    }
    text
}
