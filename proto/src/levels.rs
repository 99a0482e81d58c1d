//! PURE. Parses the names of log levels, for all programs. Without this check, `tracing`'s filter
//! would treat an unknown word as a module name, and log nothing else.

/// Level names as users write them, each with the name that the filter expects.
const LEVELS: [(&str, &str); 15] = [
    ("off", "off"),
    ("none", "off"),
    ("error", "error"),
    ("err", "error"),
    ("warn", "warn"),
    ("warning", "warn"),
    ("info", "info"),
    ("debug", "debug"),
    ("trace", "trace"),
    ("0", "off"),
    ("1", "error"),
    ("2", "warn"),
    ("3", "info"),
    ("4", "debug"),
    ("5", "trace"),
];

/// Modules that log and whose names look like plain words.
const MODULES: [&str; 8] = ["h2", "hyper", "kube", "openraft", "rustls", "shoal", "tonic", "tower"];

/// The format of a log level, for messages.
pub const LEVEL_EXPECTED: &str =
    "error, warn, info, debug, trace or off, or directives such as \"info,shoal_node=debug\"";

/// Translates a level, or directives for modules such as `info,h2=warning`, for `tracing`'s filter.
/// `None` if a word is neither a level nor a module.
pub fn parse_levels(text: &str) -> Option<String> {
    let directives = text.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let read = directives.map(parse_directive).collect::<Option<Vec<_>>>()?;
    (!read.is_empty()).then(|| read.join(","))
}

fn parse_directive(directive: &str) -> Option<String> {
    // Span filters have their own grammar.
    if directive.contains('[') {
        return Some(directive.to_owned());
    }
    if let Some((module, level)) = directive.split_once('=') {
        return Some(format!("{}={}", module.trim(), find_level(level.trim())?));
    }
    let is_module = MODULES.contains(&directive) || directive.contains(['_', ':']);
    find_level(directive).or(is_module.then_some(directive)).map(str::to_owned)
}

fn find_level(word: &str) -> Option<&'static str> {
    LEVELS.iter().find(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, level)| *level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_known_by_their_usual_names() {
        for (written, applied) in [
            ("warning", "warn"),
            ("Warning", "warn"),
            ("WARN", "warn"),
            (" info ", "info"),
            ("err", "error"),
            ("none", "off"),
            ("5", "trace"),
            ("info,openraft=warning", "info,openraft=warn"),
            ("info, h2 = off,", "info,h2=off"),
            ("info,shoal_node", "info,shoal_node"),
            ("info,h2", "info,h2"),
            ("warn,shoal_node::fetch=trace", "warn,shoal_node::fetch=trace"),
            ("info,[request{id=7}]=trace", "info,[request{id=7}]=trace"),
        ] {
            assert_eq!(parse_levels(written).as_deref(), Some(applied), "{written}");
        }
    }

    #[test]
    fn an_unknown_word_is_refused() {
        for wrong in
            ["", ",", "warnin", "verbose", "quiet", "loud=noise", "info,h2=lots", "info=", "6"]
        {
            assert_eq!(parse_levels(wrong), None, "{wrong}");
        }
    }
}
