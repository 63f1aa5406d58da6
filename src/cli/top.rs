//! `top`: a full-screen overview of the cluster, refreshed every second.

use std::io;
use std::time::Duration;

use chickadee_base::types::{ByteSize, Instant};
use chickadee_overview::{Level, Overview, Present, Row as NodeRow, RowStats};
use chickadee_system::runtime::clock::{Clock, SystemClock};
use ratatui::Frame;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Row, Sparkline, Table};

use crate::cli::admin_client::AdminClient;
use crate::cli::failure::Failure;
use crate::cli::output::{COLUMN_GAP, Output, counted, in_utc, printable, short, span};

/// How often the node is polled.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How often the keyboard is polled.
const KEYBOARD_INTERVAL: Duration = Duration::from_millis(100);
/// The height of the history plot.
const PLOT_ROWS: u16 = 4;
/// The least width of a column.
const COLUMN_MIN: u16 = 6;
/// The greatest width of a column.
const COLUMN_MAX: u16 = 40;

/// The content of the screen.
#[derive(Default)]
struct Screen {
    overview: Overview,
    /// The error of the last poll, if it failed.
    poll_error: Option<String>,
    /// Whether to use colours.
    colour: bool,
}

/// Runs until `q`, Escape or Ctrl-C.
pub(super) async fn top(admin_client: &AdminClient, output: Output) -> Result<(), Failure> {
    if !output.terminal {
        let why = "top needs a terminal; `chickadee status --watch` does not";
        return Err(Failure::Usage(why.to_owned()));
    }
    // Query before taking over the screen, so that an error stays visible after the exit.
    let mut screen = fetch_screen(admin_client, output).await?;
    let mut terminal = ratatui::try_init().map_err(|error| broken(&error))?;
    let done = watch(admin_client, output, &mut terminal, &mut screen).await;
    ratatui::restore();
    done
}

/// Fetches the content of the screen from the node.
async fn fetch_screen(admin_client: &AdminClient, output: Output) -> Result<Screen, Failure> {
    let overview = admin_client.get("/v1/overview").await?;
    Ok(Screen { overview, poll_error: None, colour: output.colour })
}

fn broken(error: &io::Error) -> Failure {
    Failure::Failed(format!("cannot use the terminal: {error}"))
}

async fn watch(
    admin_client: &AdminClient,
    output: Output,
    terminal: &mut ratatui::DefaultTerminal,
    screen: &mut Screen,
) -> Result<(), Failure> {
    let clock = SystemClock::new();
    let mut next: Instant = clock.now();
    loop {
        if clock.now() >= next {
            next = clock.now() + REFRESH_INTERVAL;
            match fetch_screen(admin_client, output).await {
                Ok(next) => *screen = next,
                Err(failure) => {
                    screen.poll_error = Some(failure.message().unwrap_or("no answer").to_owned());
                }
            }
        }
        terminal.draw(|frame| draw(frame, screen)).map_err(|error| broken(&error))?;
        while event::poll(Duration::ZERO).map_err(|error| broken(&error))? {
            if let Event::Key(key) = event::read().map_err(|error| broken(&error))?
                && ends(key)
            {
                return Ok(());
            }
        }
        tokio::time::sleep(KEYBOARD_INTERVAL).await;
    }
}

fn ends(key: KeyEvent) -> bool {
    let control = key.modifiers.contains(KeyModifiers::CONTROL);
    matches!(key.code, KeyCode::Char('q') | KeyCode::Esc)
        || control && key.code == KeyCode::Char('c')
}

impl Screen {
    fn style(&self, level: Level) -> Style {
        let colour = match level {
            _ if !self.colour => return Style::default(),
            Level::Well => Color::Green,
            Level::Busy => Color::Blue,
            Level::Care => Color::Yellow,
            Level::Bad => Color::Red,
            Level::Soft => Color::DarkGray,
        };
        Style::default().fg(colour)
    }
}

fn draw(frame: &mut Frame<'_>, screen: &Screen) {
    let Overview { present, past } = &screen.overview;
    let rows = |count: usize| u16::try_from(count).unwrap_or(u16::MAX);
    let width = frame.area().width;
    let head_lines = wrapped(vec![title(screen)], width);
    let verdict_lines = wrapped(sentences(screen), width);
    let total_lines = wrapped(vec![Line::raw(totals(&screen.overview))], width);
    let [head, verdict, nodes, total, plot, rest] = Layout::vertical([
        Constraint::Length(rows(head_lines.len())),
        Constraint::Length(rows(verdict_lines.len() + 1)),
        Constraint::Length(rows(present.nodes.len() + 2)),
        Constraint::Length(rows(total_lines.len())),
        Constraint::Length(PLOT_ROWS + 1),
        Constraint::Min(0),
    ])
    .areas(frame.area());
    frame.render_widget(Paragraph::new(head_lines), head);
    frame.render_widget(Paragraph::new(verdict_lines), verdict);
    frame.render_widget(table(screen, nodes.width), nodes);
    frame.render_widget(Paragraph::new(total_lines), total);
    draw_past(frame, screen, Rect { height: plot.height.min(PLOT_ROWS), ..plot });
    let mut lines: Vec<Line<'_>> = present
        .moves
        .iter()
        .map(|it| {
            let how = format!("{}  {}  {}", it.said, in_utc(&it.how), it.left);
            Line::styled(printable(how.as_bytes()), screen.style(Level::Busy))
        })
        .collect();
    lines.extend(past.events.iter().map(|event| {
        let text = format!("{}  {}", clock(event.at), in_utc(&event.text));
        Line::styled(printable(text.as_bytes()), screen.style(event.level))
    }));
    frame.render_widget(Paragraph::new(wrapped(lines, width)), rest);
}

/// Breaks the lines that are wider than `width` between words. Their continuations are indented.
fn wrapped(lines: Vec<Line<'_>>, width: u16) -> Vec<Line<'_>> {
    let width = usize::from(width);
    let mut result = Vec::new();
    for line in lines {
        if line.width() <= width {
            result.push(line);
            continue;
        }
        let mut row = String::new();
        for word in line.to_string().split_inclusive(' ') {
            let is_full = Span::raw(&row).width() + Span::raw(word.trim_end()).width() > width;
            if is_full && !row.trim().is_empty() {
                result.push(Line::styled(std::mem::replace(&mut row, "  ".to_owned()), line.style));
            }
            row.push_str(word);
        }
        result.push(Line::styled(row, line.style));
    }
    result
}

/// Formats a time in milliseconds since 1970 as `HH:MM:SS`.
fn clock(millis: u64) -> String {
    let seconds = millis / 1_000;
    format!("{:02}:{:02}:{:02}", seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60)
}

fn title(screen: &Screen) -> Line<'static> {
    let Present { now, cluster, node, .. } = &screen.overview.present;
    let bold = Style::default().add_modifier(Modifier::BOLD);
    let seen = format!("  {} UTC, as {node} sees it; q ends", clock(*now));
    Line::from(vec![Span::styled(cluster.clone(), bold), Span::raw(seen)])
}

fn sentences(screen: &Screen) -> Vec<Line<'_>> {
    let verdict = &screen.overview.present.verdict;
    if let Some(why) = &screen.poll_error {
        let said = format!("{} does not answer any more.", screen.overview.present.node);
        let old = format!("What follows is from {} UTC.", clock(screen.overview.present.now));
        let style = screen.style(Level::Care).add_modifier(Modifier::BOLD);
        return vec![Line::styled(said, style), Line::raw(why.as_str()), Line::raw(old)];
    }
    let bold = screen.style(verdict.level).add_modifier(Modifier::BOLD);
    vec![
        Line::styled(in_utc(&verdict.said), bold),
        Line::raw(in_utc(&verdict.cost)),
        Line::styled(in_utc(&verdict.advice), Style::default().add_modifier(Modifier::BOLD)),
    ]
}

/// A column: its header, and the function that formats its cells.
type Column = (&'static str, fn(&NodeRow) -> String);

/// The columns, most important first. A narrow terminal shows only the first ones.
const COLUMNS: [Column; 11] = [
    ("NODE", |node| printable(node.name.as_bytes())),
    ("STATE", |node| match &node.why {
        Some(why) => format!("{}: {why}", node.state),
        None => node.state.clone(),
    }),
    ("CMD/S", |node| stat(node, |it| short(it.commands))),
    ("CPU", |node| stat(node, |it| it.cpu_cores.map_or_else(|| "-".to_owned(), percent))),
    ("P99", |node| stat(node, |it| it.p99_seconds.map_or_else(|| "-".to_owned(), span))),
    ("MEMORY", |node| {
        stat(node, |it| format!("{} of {}", ByteSize(it.used_bytes), ByteSize(it.limit_bytes)))
    }),
    ("SERVES", |node| node.serves.to_string()),
    ("ONLY HERE", |node| node.only.to_string()),
    ("COPIES", |node| node.copies.to_string()),
    ("CLIENTS", |node| stat(node, |it| it.clients.to_string())),
    ("KEYS", |node| {
        #[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
        stat(node, |it| short(it.keys as f64))
    }),
];

/// Formats one of a node's stats, or returns a dash if it reported none.
fn stat(node: &NodeRow, format_stat: impl Fn(&RowStats) -> String) -> String {
    node.figures.as_ref().map_or_else(|| "-".to_owned(), format_stat)
}

fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

fn table(screen: &Screen, width: u16) -> Table<'_> {
    let mut left = width;
    let widths = COLUMNS.iter().map_while(|(head, cell)| {
        let cells = screen.overview.present.nodes.iter().map(|node| Span::raw(cell(node)).width());
        let width = u16::try_from(cells.fold(head.len(), usize::max)).unwrap_or(u16::MAX);
        // Widths change in steps, so that the columns do not move with every new digit.
        let width = width.clamp(COLUMN_MIN, COLUMN_MAX).next_multiple_of(2);
        let fits = left >= width;
        left = left.saturating_sub(width + COLUMN_GAP);
        fits.then_some(Constraint::Length(width))
    });
    let widths: Vec<Constraint> = widths.collect();
    let fit = &COLUMNS[..widths.len()];
    let rows = screen.overview.present.nodes.iter().map(|node| {
        let is_well = node.level == Level::Well;
        let style = if is_well { Style::default() } else { screen.style(node.level) };
        Row::new(fit.iter().map(|(_, cell)| cell(node))).style(style)
    });
    let faint = Style::default().add_modifier(Modifier::DIM);
    let head = Row::new(fit.iter().map(|(head, ..)| *head)).style(faint);
    Table::new(rows, widths).header(head).column_spacing(COLUMN_GAP)
}

/// Returns the sentence with the stats of the whole cluster.
fn totals(Overview { present, past }: &Overview) -> String {
    let last = |values: &[Option<f64>]| values.iter().rev().flatten().next().copied();
    let rate = |values: &[Option<f64>]| last(values).map_or_else(|| "-".to_owned(), short);
    #[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
    let keys = present.keys.map_or_else(|| "-".to_owned(), |keys| short(keys as f64));
    let hits = last(&past.hits).map(|part| format!(", {:.1} % of reads hit", part * 100.0));
    format!(
        "{}{}; a second: {}, {}, {}",
        counted(&keys, "key"),
        hits.unwrap_or_default(),
        counted(&rate(&past.commands), "command"),
        counted(&rate(&past.evictions), "eviction"),
        counted(&rate(&past.failures), "error")
    )
}

fn draw_past(frame: &mut Frame<'_>, screen: &Screen, plot: Rect) {
    let past = &screen.overview.past;
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a rate")]
    let values: Vec<u64> = past.commands.iter().map(|rate| rate.unwrap_or(0.0) as u64).collect();
    // Keep the newest values if not all fit.
    let values = &values[values.len().saturating_sub(usize::from(plot.width))..];
    frame.render_widget(Sparkline::default().data(values).style(screen.style(Level::Busy)), plot);
}

#[cfg(test)]
mod tests {
    use chickadee_overview::{Event as JournalEvent, Kind};
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;

    #[test]
    fn the_screen_shows_the_verdict_and_the_events() {
        let mut overview = Overview::default();
        overview.present.node = "node1".to_owned();
        let verdict = &mut overview.present.verdict;
        verdict.level = Level::Care;
        verdict.said = "node3 died at 2026-11-18T11:06:40Z. All data is served.".to_owned();
        overview.past.events = vec![JournalEvent {
            at: 1_795_000_000_123,
            kind: Kind::Suspect,
            level: Level::Care,
            text: "node3 does not answer.".to_owned(),
        }];
        let mut screen = Screen { overview, colour: true, ..Screen::default() };
        let mut terminal = Terminal::new(TestBackend::new(90, 24)).unwrap();
        let mut shown = |screen: &Screen| {
            terminal.draw(|frame| draw(frame, screen)).unwrap();
            terminal.backend().to_string()
        };
        let text = shown(&screen);
        assert!(text.contains("node3 died at 11:06:40 UTC. All data is served."), "{text}");
        assert!(text.contains("11:06:40  node3 does not answer."), "{text}");
        screen.poll_error = Some("no node answers at a:1".to_owned());
        assert!(shown(&screen).contains("node1 does not answer any more."));
    }

    #[test]
    fn long_sentences_are_wrapped_at_80_columns() {
        let sentence = |word: &str| format!("{}the end of {word}.", "A long sentence. ".repeat(6));
        let mut overview = Overview::default();
        let [said, cost, advice, text] = ["said", "cost", "advice", "event"].map(sentence);
        let verdict = &mut overview.present.verdict;
        verdict.level = Level::Care;
        verdict.said = said;
        verdict.cost = cost;
        verdict.advice = advice;
        overview.past.events =
            vec![JournalEvent { at: 0, kind: Kind::Suspect, level: Level::Care, text }];
        let screen = Screen { overview, ..Screen::default() };
        let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
        terminal.draw(|frame| draw(frame, &screen)).unwrap();
        let text = terminal.backend().to_string();
        for word in ["said", "cost", "advice", "event"] {
            assert!(text.contains(&format!("the end of {word}.")), "{text}");
        }
        assert_eq!(text.matches("sentence.").count(), 24, "{text}");
    }

    #[test]
    fn titles_stand_apart_and_one_key_is_singular() {
        let mut screen = Screen::default();
        screen.overview.present.keys = Some(1);
        let mut terminal = Terminal::new(TestBackend::new(120, 24)).unwrap();
        terminal.draw(|frame| draw(frame, &screen)).unwrap();
        let text = terminal.backend().to_string();
        assert!(text.contains("SERVES  ONLY HERE") && text.contains("1 key; a second"), "{text}");
    }
}
