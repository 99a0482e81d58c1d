//! The variables of nginx's and Apache's formats, and the fields that they hold (PURE).

use super::fields::LogField;
use super::template::{FormatPiece, FormatVariable, ValueShape};

const WORD: ValueShape = ValueShape::Spaces(0);

/// If a format has several variables for one field, the first in this table is used.
const VARIABLES: [(&str, LogField, ValueShape); 18] = [
    ("$msec %{usec}t %{msec}t", LogField::Time, ValueShape::Number),
    ("$time_iso8601", LogField::Time, WORD),
    ("$time_local %t", LogField::Time, ValueShape::Spaces(1)),
    ("%{sec}t", LogField::Time, ValueShape::Number),
    ("$request %r", LogField::Request, ValueShape::Text),
    ("$request_method %m", LogField::Method, WORD),
    ("$host $http_host %{host}i %V $server_name %v", LogField::Host, ValueShape::Host),
    ("$request_uri", LogField::Url, WORD),
    // Servers decode these, so they may contain spaces.
    ("%U $uri $document_uri", LogField::Path, ValueShape::Path),
    ("$args $query_string %q", LogField::Query, WORD),
    ("$status %>s %s", LogField::Status, ValueShape::Number),
    ("$body_bytes_sent %B %b $bytes_sent %O", LogField::Bytes, ValueShape::Number),
    ("$sent_http_content_range %{content-range}o", LogField::Range, ValueShape::Text),
    ("$http_range %{range}i", LogField::Range, ValueShape::Text),
    ("$sent_http_cache_control %{cache-control}o", LogField::CacheControl, ValueShape::Text),
    ("$upstream_http_cache_control", LogField::CacheControl, ValueShape::Text),
    ("$http_x_forwarded_for %{x-forwarded-for}i", LogField::Client, ValueShape::Text),
    ("$remote_addr %a %h", LogField::Client, WORD),
];

/// Describes the variable `name`, which the table spells as `known`.
fn describe_variable(name: &str, known: &str) -> FormatVariable {
    let mut rows = VARIABLES
        .iter()
        .flat_map(|(names, field, shape)| names.split(' ').map(move |name| (name, *field, *shape)));
    let found = rows.by_ref().enumerate().find(|(_, row)| row.0 == known);
    FormatVariable {
        name: name.to_owned(),
        field: found.map(|(rank, (_, field, _))| (field, rank)),
        shape: found.map_or(ValueShape::Text, |(_, (_, _, shape))| shape),
        ..FormatVariable::default()
    }
}

/// Splits a format of nginx. `escape` is the directive's parameter, or empty.
pub(super) fn split_nginx(format: &str, escape: &str) -> Vec<FormatPiece> {
    let mut parts = format.split('$');
    let mut pieces = vec![FormatPiece::Literal(parts.next().unwrap_or_default().to_owned())];
    for part in parts {
        let braced = part.strip_prefix('{').and_then(|it| it.split_once('}'));
        let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (name, literal) = braced.unwrap_or(part.split_at(end.unwrap_or(part.len())));
        let name = format!("${name}");
        let mut variable = describe_variable(&name, &name.to_ascii_lowercase());
        variable.is_dash_if_empty = matches!(escape, "" | "escape=default");
        pieces.extend([FormatPiece::Variable(variable), FormatPiece::Literal(literal.to_owned())]);
    }
    pieces
}

/// Splits a format of Apache.
pub(super) fn split_apache(mut format: &str) -> Vec<FormatPiece> {
    let mut pieces = Vec::new();
    while let Some(at) = format.find('%') {
        pieces.push(FormatPiece::Literal(format[..at].to_owned()));
        let (piece, rest) = split_directive(&format[at..]);
        pieces.push(piece);
        format = rest;
    }
    pieces.push(FormatPiece::Literal(format.to_owned()));
    pieces
}

/// Splits off a directive such as `%!200,304{Referer}i`.
fn split_directive(text: &str) -> (FormatPiece, &str) {
    let is_modifier = |c: char| c.is_ascii_digit() || "!,<>".contains(c);
    let rest = text[1..].trim_start_matches(is_modifier);
    let is_final = text[..text.len() - rest.len()].contains('>');
    let braced = rest.strip_prefix('{').and_then(|it| it.split_once('}'));
    let (argument, rest) = braced.unwrap_or(("", rest));
    let rest = rest.trim_start_matches(is_modifier);
    let length = if rest.starts_with('^') { 3 } else { 1 };
    let (letter, rest) = rest.split_at_checked(length).unwrap_or(("", rest));
    let name = &text[..text.len() - rest.len()];
    let time = argument.trim_start_matches("begin:").trim_start_matches("end:");
    let variable = match (letter, time) {
        ("%", _) => return (FormatPiece::Literal("%".to_owned()), rest),
        ("t", _) if time.contains('%') => FormatVariable {
            name: name.to_owned(),
            shape: ValueShape::Spaces(time.matches(' ').count()),
            strftime: Some(time.to_owned()),
            ..FormatVariable::default()
        },
        ("s", _) if is_final => describe_variable(name, "%>s"),
        (_, "") | ("a" | "h", _) => describe_variable(name, &format!("%{letter}")),
        _ => describe_variable(name, &format!("%{{{}}}{letter}", time.to_ascii_lowercase())),
    };
    (FormatPiece::Variable(variable), rest)
}
