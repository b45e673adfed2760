//! `top`: a live view of connector, task and worker activity.

mod screen;
#[cfg(test)]
mod tests;
mod view;

use std::io::{self, IsTerminal};
use std::pin::Pin;
use std::time::Duration;

use clap::Args;
use crossterm::event::{Event, EventStream, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use futures::StreamExt as _;
use tokio::signal::unix::{SignalKind, signal};
use towpath_rest::load::Load;

use self::screen::Screen;
use self::view::{SortBy, View};
use crate::api::ApiError;
use crate::args::{OutputArgs, durations};
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::session::Session;
use crate::style::Style;
use crate::untrusted_text::sanitize_line;

/// Lines above the rows: the cluster summary, a blank line and the column headers.
const LINES_ABOVE: usize = 3;
/// Lines below the rows: a blank line and the key help.
const LINES_BELOW: usize = 2;
/// The interval between the two samples from which a one-off table computes its rates.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Only these connectors, or these workers with --workers
    #[arg(value_name = "CONNECTOR OR WORKER NAME")]
    pub(crate) names: Vec<String>,
    /// Show tasks
    #[arg(long, conflicts_with = "workers")]
    pub(crate) tasks: bool,
    /// Show workers with their memory and CPU time, including those of their JVMs and other plugin processes
    #[arg(long)]
    pub(crate) workers: bool,
    /// Sort by this column; numbers are sorted in descending order
    #[arg(long, value_name = "COLUMN", ignore_case = true, default_value = "name")]
    pub(crate) sort: SortBy,
    /// Refresh interval
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = durations::parse)]
    pub(crate) interval: Duration,
    /// Print one table and exit; implied by -o and when standard output is not a terminal
    #[arg(long)]
    pub(crate) once: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

pub(super) async fn run(session: &Session<'_>, args: &TopArgs) -> Result<(), CommandError> {
    let view = match (args.tasks, args.workers) {
        (true, _) => View::Tasks,
        (_, true) => View::Workers,
        _ => View::Connectors,
    };
    if !view.orders().any(|order| order == args.sort) {
        return Err(CommandError::NoSuchColumn);
    }

    let load = session.cluster.load().await?;
    check_names(view, &load, &args.names)?;
    let format = args.output.output;
    if args.once || format.is_some() || !io::stdout().is_terminal() {
        // Take a second sample. One alone has no current CPU usage, and release 0.1.7 averages its rates over a minute.
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let now = session.cluster.load().await?;
        let mut table = view.table(&now, Some(&load), &args.names);
        table.sort(args.sort);
        print(session, &table, format.unwrap_or_default());
        return Ok(());
    }

    // Suppress the progress message: the full-screen view shows its own status.
    session.printer.waiting_for("");
    let live = Live {
        url: session.url.clone(),
        view,
        sort: args.sort,
        names: args.names.clone(),
        load,
        before: None,
        problem: None,
        first_line: 0,
        style: session.printer.style(),
    };
    live.run(session, args.interval)
        .await
        .map_err(CommandError::Terminal)
}

fn check_names(view: View, load: &Load, names: &[String]) -> Result<(), CommandError> {
    let is_known = |name: &&String| match view {
        View::Connectors | View::Tasks => load.connectors.iter().any(|connector| connector.name == **name),
        View::Workers => load.workers.iter().any(|worker| worker.name == **name),
    };
    match names.iter().find(|name| !is_known(name)) {
        Some(name) => {
            let kind = if view == View::Workers {
                "Worker"
            } else {
                "Connector"
            };
            Err(ApiError::refused(404, &format!("{kind} {name} not found")).into())
        }
        None => Ok(()),
    }
}

fn print(session: &Session<'_>, table: &view::Table, format: Format) {
    if format == Format::Table {
        let lines = table.lines().join("\n");
        super::get::print_table(session, &session.printer.style().states(&lines));
    } else {
        output::print(session.printer, format, &table.documents());
    }
}

/// The state of the interactive view.
struct Live {
    url: String,
    view: View,
    sort: SortBy,
    names: Vec<String>,
    load: Load,
    before: Option<Load>,
    /// The error of the last request, if it failed.
    problem: Option<String>,
    /// The index of the first visible row.
    first_line: usize,
    style: Style,
}

type Answer<'a> = Pin<Box<dyn Future<Output = Result<Load, ApiError>> + 'a>>;

impl Live {
    /// Runs the view until the user quits or the process receives SIGTERM.
    async fn run(mut self, session: &Session<'_>, interval: Duration) -> io::Result<()> {
        let mut terminated = signal(SignalKind::terminate())?;
        let _screen = Screen::open()?;
        let mut events = EventStream::new();

        let ask = || -> Answer<'_> {
            Box::pin(async move {
                tokio::time::sleep(interval).await;
                session.cluster.load().await
            })
        };
        let mut answer = ask();

        loop {
            Screen::draw(&self.lines(Screen::size()))?;
            tokio::select! {
                event = events.next() => match event {
                    Some(Ok(Event::Key(key))) if key.kind != KeyEventKind::Release => {
                        if self.handle_key(key) {
                            return Ok(());
                        }
                    }
                    // Ignore other events, such as a resize. The next iteration redraws the screen.
                    Some(Ok(_)) => {}
                    Some(Err(error)) => return Err(error),
                    None => return Ok(()),
                },
                _ = terminated.recv() => return Ok(()),
                load = &mut answer => {
                    self.take(load);
                    answer = ask();
                }
            }
        }
    }

    fn take(&mut self, load: Result<Load, ApiError>) {
        match load {
            Ok(load) => {
                self.before = Some(std::mem::replace(&mut self.load, load));
                self.problem = None;
            }
            Err(error) => self.problem = Some(sanitize_line(&error.to_string())),
        }
    }

    /// Handles a key press. Returns `true` if the user wants to quit.
    fn handle_key(&mut self, key: KeyEvent) -> bool {
        let page = Screen::size().1.saturating_sub(LINES_ABOVE + LINES_BELOW).max(1);
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return true,
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return true,
            KeyCode::Char('c') => self.show(View::Connectors),
            KeyCode::Char('t') => self.show(View::Tasks),
            KeyCode::Char('w') => self.show(View::Workers),
            KeyCode::Char('s') => {
                let mut orders = self.view.orders().skip_while(|order| *order != self.sort).skip(1);
                self.sort = orders.next().unwrap_or(SortBy::Name);
            }
            KeyCode::Up => self.first_line = self.first_line.saturating_sub(1),
            KeyCode::Down => self.first_line += 1,
            KeyCode::PageUp => self.first_line = self.first_line.saturating_sub(page),
            KeyCode::PageDown => self.first_line += page,
            KeyCode::Home => self.first_line = 0,
            _ => {}
        }
        false
    }

    fn show(&mut self, view: View) {
        if (self.view == View::Workers) != (view == View::Workers) {
            // The name filter does not carry over between workers and connectors.
            self.names.clear();
        }
        self.view = view;
        self.first_line = 0;
        if !view.orders().any(|order| order == self.sort) {
            self.sort = SortBy::Name;
        }
    }

    /// Renders the screen, cropped to the terminal size.
    fn lines(&mut self, (columns, height): (usize, usize)) -> Vec<String> {
        let mut table = self.view.table(&self.load, self.before.as_ref(), &self.names);
        table.sort(self.sort);
        let rows = table.rows.len();
        let room = height.saturating_sub(LINES_ABOVE + LINES_BELOW).max(1);
        self.first_line = self.first_line.min(rows.saturating_sub(room));
        let last = rows.min(self.first_line + room);
        let mut shown = table.lines().into_iter();
        let headers = shown.next().unwrap_or_default();
        let mut lines = vec![self.summary(), String::new(), headers];
        lines.extend(shown.skip(self.first_line).take(room));
        lines.push(String::new());
        let sort = format!("{:?}", self.sort).to_lowercase();
        lines.push(format!(
            " {}-{last} of {rows}, by {sort}   q quit  c connectors  t tasks  w workers  s sort  arrows scroll",
            rows.min(self.first_line + 1)
        ));
        let fitting = |line: &String| self.style.states(&line.chars().take(columns).collect::<String>());
        lines.iter().take(height).map(fitting).collect()
    }

    fn summary(&self) -> String {
        if let Some(problem) = &self.problem {
            return format!(" NO ANSWER, showing stale data: {problem}");
        }
        let load = &self.load;
        let tasks = load.connectors.iter().flat_map(|connector| &connector.tasks);
        let failed = tasks.clone().filter(|task| task.state == "FAILED").count();
        format!(
            " {}: {} connectors, {} tasks ({failed} FAILED), {} workers",
            self.url,
            load.connectors.len(),
            tasks.count(),
            load.workers.len()
        )
    }
}
