//! Renders a report as one self-contained HTML page (PURE) that follows the reader's light or dark
//! theme. The result comes first, then the details, then how to repeat the run.

use std::time::{Duration, SystemTime};

use super::sheet::{ReportSection, SectionVisibility, Sheet, WARNINGS_TITLE};
use crate::units::show_bytes;

/// The style of all pages.
const STYLE: &str = include_str!("report.css");
/// The last second that has an HTTP date: the end of the year 9999.
const DATE_MAX: Duration = Duration::from_secs(253_402_300_799);

impl Sheet<'_> {
    /// The whole page.
    pub fn page(&self) -> String {
        let title = escape(&self.title);
        let sections: String =
            self.sections.iter().filter(|it| !it.is_empty()).map(section).collect();
        let thresholds: String = self
            .thresholds
            .iter()
            .map(|(met, line)| paragraph(if *met { "dim" } else { "missed" }, line))
            .collect();
        let thresholds = if thresholds.is_empty() {
            thresholds
        } else {
            wrap_in_section("Thresholds", &thresholds)
        };
        format!(
            "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
             content=\"width=device-width,initial-scale=1\"><title>{title}</title><style>{STYLE}</style>\
             </head><body><main><h1>{title}</h1>{}{}{thresholds}{sections}{}</main></body></html>\n",
            self.summary(),
            self.contents(),
            self.repeat_section(),
        )
    }

    fn summary(&self) -> String {
        let verdict = self.verdict.map(|(good, label)| {
            if good {
                paragraph("verdict good", &format!("\u{2713} {label}"))
            } else {
                paragraph("verdict missed", &format!("\u{2717} {label}"))
            }
        });
        let ended = "The run ended early, so figures are missing.";
        let debug = "From a development build: a release build is faster.";
        let warnings = [(self.interrupted, ended), (self.environment.debug_build, debug)];
        let warnings =
            warnings.into_iter().filter(|(is, _)| *is).map(|(_, text)| paragraph("warn", text));
        let problems = self.problems.iter().map(|text| paragraph("missed", text));
        let findings: String =
            self.findings.iter().map(|text| format!("<li>{}</li>", escape(text))).collect();
        let tile = |(name, value): &(&str, String)| {
            format!("<div class=\"tile\"><dt>{name}</dt><dd>{}</dd></div>", escape(value))
        };
        let tiles: String = self.tiles.iter().map(tile).collect();
        let since = Duration::from_millis(self.made_at_unix_ms);
        // A time after `DATE_MAX` is shown as the epoch.
        let since = if since > DATE_MAX { Duration::ZERO } else { since };
        let date = httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + since);
        let parts = [
            if self.about.is_empty() { None } else { Some(paragraph("lead", self.about)) },
            verdict,
        ];
        let top: String = parts.into_iter().flatten().chain(warnings).chain(problems).collect();
        format!(
            "{top}{}<ul class=\"says\">{findings}</ul><dl class=\"tiles\">{tiles}</dl>{}<p class=\"dim\">Made at \
             <time>{date}</time> by shoal-loadtest {}</p>",
            self.list_warnings(),
            paragraph("dim", &self.setting),
            env!("CARGO_PKG_VERSION"),
        )
    }

    fn list_warnings(&self) -> String {
        if self.warnings.is_empty() {
            return String::new();
        }
        let items: String =
            self.warnings.iter().map(|text| format!("<li>{}</li>", escape(text))).collect();
        format!(
            "<div class=\"warnings\">{}<ol>{items}</ol></div>",
            paragraph("warn", WARNINGS_TITLE)
        )
    }

    fn contents(&self) -> String {
        let listed =
            |it: &&ReportSection| !it.is_empty() && it.visibility != SectionVisibility::Folded;
        let thresholds = (!self.thresholds.is_empty()).then_some("Thresholds");
        let titles = self.sections.iter().filter(listed).map(|section| section.title.as_str());
        let titles = thresholds.into_iter().chain(titles).chain(["How to repeat it"]);
        let link =
            |title| format!("<li><a href=\"#{}\">{}</a></li>", anchor_id(title), escape(title));
        format!(
            "<nav aria-label=\"Contents\"><ul>{}</ul></nav>",
            titles.map(link).collect::<String>()
        )
    }

    fn repeat_section(&self) -> String {
        let machine = &self.environment.machine;
        let unknown = || "unknown".to_owned();
        let debug = if self.environment.debug_build { ", a development build" } else { "" };
        let facts = [
            ("processor", machine.cpu.clone().unwrap_or_else(unknown)),
            ("processors for this process", machine.cpus.to_string()),
            ("memory", machine.memory_bytes.map_or_else(unknown, show_bytes)),
            ("kernel", machine.kernel.clone()),
            ("system", machine.system.clone().unwrap_or_else(unknown)),
            ("shoal-loadtest", format!("{}{debug}", env!("CARGO_PKG_VERSION"))),
        ];
        let facts = ReportSection::facts(
            "Environment",
            facts.into_iter().chain(self.facts.clone()).collect(),
        );
        let toml = self.toml.map_or_else(String::new, |toml| {
            let toml = escape(toml);
            format!("<details><summary>The scenario's file</summary><pre><code>{toml}</code></pre></details>")
        });
        let command = escape(&self.environment.command);
        let content = format!("<pre><code>{command}</code></pre>{}{toml}", table(&facts));
        wrap_in_section("How to repeat it", &content)
    }
}

fn wrap_in_section(title: &str, content: &str) -> String {
    format!("<section id=\"{}\"><h2>{}</h2>{content}</section>\n", anchor_id(title), escape(title))
}

fn section(section: &ReportSection) -> String {
    let table = table(section);
    if section.visibility == SectionVisibility::Folded {
        return format!(
            "<details><summary>{}</summary>{table}</details>\n",
            escape(&section.title)
        );
    }
    let notes: String = section.notes.iter().map(|note| paragraph("dim", note)).collect();
    wrap_in_section(&section.title, &format!("{notes}{}{table}", section.charts))
}

/// Renders a keyboard-scrollable table; empty if the section has no rows.
fn table(section: &ReportSection) -> String {
    if section.rows.is_empty() {
        return String::new();
    }
    let is_text: Vec<bool> =
        (0..section.heading.len()).map(|at| at > 0 && section.is_text(at)).collect();
    let cell = |(column, text): (usize, &String)| {
        let class = match text.as_str() {
            "better" | "aim reached" => " class=\"good\"",
            "worse" | "MISSED" => " class=\"missed\"",
            _ if is_text.get(column) == Some(&true) => " class=\"text\"",
            _ => "",
        };
        format!("<td{class}>{}</td>", escape(text))
    };
    let row = |row: &Vec<String>| {
        format!("<tr>{}</tr>\n", row.iter().enumerate().map(cell).collect::<String>())
    };
    let rows: String = section.rows.iter().map(row).collect();
    let heading =
        section.heading.iter().map(|name| format!("<th scope=\"col\">{}</th>", escape(name)));
    let class = if section.heading.iter().all(String::is_empty) { " class=\"facts\"" } else { "" };
    format!(
        "<div class=\"scroll\" role=\"region\" tabindex=\"0\" aria-label=\"{}\"><table{class}><thead><tr>{}\
         </tr></thead><tbody>{rows}</tbody></table></div>",
        escape(&section.title),
        heading.collect::<String>(),
    )
}

fn paragraph(class: &str, text: &str) -> String {
    format!("<p class=\"{class}\">{}</p>", escape(text))
}

/// The anchor ID for a title.
pub(super) fn anchor_id(title: &str) -> String {
    let words = title.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
}

/// Escapes text for HTML.
pub(super) fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::environment::Environment;

    #[test]
    fn html_special_characters_are_escaped() {
        assert_eq!(
            escape("<script>\"a&b\"</script>"),
            "&lt;script&gt;&quot;a&amp;b&quot;&lt;/script&gt;"
        );
    }

    #[test]
    fn dates_never_panic() {
        let environment = Environment::current();
        for time in [0, u64::MAX] {
            let page = Sheet::new("", &environment, time).page();
            assert!(page.contains("Thu, 01 Jan 1970 00:00:00 GMT"), "{page}");
        }
    }
}
