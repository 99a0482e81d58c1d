//! `shoal top`: a cluster's figures in a terminal, again and again.

mod rates;
mod screen;

use std::io::{self, IsTerminal};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use clap::Args;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

use super::control::{self, AdminArgs};
use super::exit::Failure;
use super::on_small_runtime;
use super::status::{gather, unreachable};
use crate::admin::Report;
use crate::tasks;
use rates::Watched;
use screen::{ORDERS, Shown};

/// How long to wait for a key before looking for a new report.
const KEY_WAIT: Duration = Duration::from_millis(100);

/// `shoal top`'s flags.
#[derive(Debug, Args)]
#[command(after_help = "\
Keys: q quits, s changes the order of the members, arrows scroll.

Examples:
  shoal top --admin 127.0.0.1:18180
  shoal status --watch 2s     the same statistics without a terminal")]
pub(super) struct TopArgs {
    #[command(flatten)]
    whom: AdminArgs,
    /// Time between refreshes
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = control::timeout)]
    interval: Duration,
    /// How long to wait for each member
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = control::timeout)]
    timeout: Duration,
}

/// Shows figures until somebody quits.
pub(super) fn run(args: &TopArgs) -> Result<(), Failure> {
    let (address, trust) = args.whom.listener()?;
    if !(io::stdout().is_terminal() && io::stdin().is_terminal()) {
        let message = "shoal top needs a terminal; use `shoal status --watch 2s` or `shoal status --json` instead";
        return Err(Failure::run(message));
    }
    let (interval, timeout) = (args.interval, args.timeout);
    let query = move || on_small_runtime(async { Ok(gather((&address, &trust), timeout).await) });
    // A member that cannot be reached at all is reported before the screen is taken.
    let first = query()?.map_err(|why| unreachable(&args.whom.admin, &why))?;
    let (sender, reports) = mpsc::sync_channel(1);
    let admin = args.whom.admin.clone();
    // On a thread of its own, since a silent member must not keep a key waiting. It ends with the process.
    tasks::thread("ask", move || {
        loop {
            std::thread::sleep(interval);
            let report = query().unwrap_or_else(|failure| Err(failure.text()));
            let report = report.map_err(|why| format!("no status from {admin}: {}", why.trim()));
            if sender.send(report).is_err() {
                return;
            }
        }
    })?;
    let mut terminal = ratatui::try_init()?;
    let shown = watch(&mut terminal, &reports, first);
    ratatui::restore();
    Ok(shown?)
}

fn watch(
    terminal: &mut DefaultTerminal,
    reports: &Receiver<Result<Report, String>>,
    first: Report,
) -> io::Result<()> {
    let (mut watched, mut shown) = (Watched::default(), Shown::default());
    watched.take(first);
    loop {
        terminal.draw(|frame| screen::draw(frame, &watched, &shown))?;
        let members = watched.last.as_ref().map_or(0, |report| report.members.len());
        if event::poll(KEY_WAIT)? && quits(&mut shown, &event::read()?, members) {
            return Ok(());
        }
        match reports.try_recv() {
            Ok(Ok(report)) => {
                shown.trouble = None;
                watched.take(report);
            }
            Ok(Err(why)) => shown.trouble = Some(why),
            Err(_) => {}
        }
    }
}

/// Does what a key says; true when it says to quit.
fn quits(shown: &mut Shown, event: &Event, members: usize) -> bool {
    let Event::Key(KeyEvent { code, modifiers, kind: KeyEventKind::Press, .. }) = event else {
        return false;
    };
    match code {
        KeyCode::Char('q') | KeyCode::Esc => return true,
        KeyCode::Char('c') if modifiers.contains(KeyModifiers::CONTROL) => return true,
        KeyCode::Char('s') => (shown.order, shown.skipped) = ((shown.order + 1) % ORDERS.len(), 0),
        KeyCode::Down | KeyCode::Char('j') => {
            shown.skipped = (shown.skipped + 1).min(members.saturating_sub(1));
        }
        KeyCode::Up | KeyCode::Char('k') => shown.skipped = shown.skipped.saturating_sub(1),
        _ => {}
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn press(shown: &mut Shown, code: KeyCode, modifiers: KeyModifiers) -> bool {
        quits(shown, &Event::Key(KeyEvent::new(code, modifiers)), 3)
    }

    #[test]
    fn keys_sort_scroll_and_quit() {
        let mut shown = Shown::default();
        assert!(!press(&mut shown, KeyCode::Char('s'), KeyModifiers::NONE));
        assert_eq!(ORDERS[shown.order].0, "requests");
        for _ in 0..9 {
            assert!(!press(&mut shown, KeyCode::Down, KeyModifiers::NONE));
        }
        assert_eq!(shown.skipped, 2, "the last member stays");
        assert!(!press(&mut shown, KeyCode::Char('c'), KeyModifiers::NONE));
        assert!(press(&mut shown, KeyCode::Char('c'), KeyModifiers::CONTROL));
        assert!(press(&mut shown, KeyCode::Char('q'), KeyModifiers::NONE));
    }

    #[test]
    fn without_a_terminal_it_names_what_works_there() {
        let args = TopArgs {
            whom: AdminArgs { admin: "127.0.0.1:1".into(), admin_ca: None },
            interval: Duration::from_secs(2),
            timeout: Duration::from_secs(1),
        };
        let refused = run(&args).unwrap_err();
        assert!(refused.text().contains("status --watch") || refused.text().contains("--admin"));
    }
}
