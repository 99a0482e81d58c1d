//! PURE. Reads and writes W3C Trace Context: the headers `traceparent` and `tracestate`.
//!
//! Invariants: a malformed `traceparent` invalidates `tracestate` too; a `tracestate` beyond
//! [`STATE_BYTES_MAX`] or [`STATE_MEMBERS_MAX`] is dropped.

use std::str::FromStr;

use http::HeaderMap;
use opentelemetry::trace::{SpanContext, SpanId, TraceFlags, TraceId, TraceState};

use super::{TRACEPARENT, TRACESTATE};

/// Longest `tracestate` that is propagated, in bytes: the required minimum (section 3.3.1.5).
pub(super) const STATE_BYTES_MAX: usize = 512;
/// Most list members of a `tracestate` (section 3.3.1.1).
const STATE_MEMBERS_MAX: usize = 32;

/// Reads the context from headers; invalid if they have none.
pub(super) fn read(headers: &HeaderMap) -> SpanContext {
    let mut parents = headers.get_all(TRACEPARENT).iter();
    let (Some(parent), None) = (parents.next(), parents.next()) else { return SpanContext::NONE };
    // An unreadable line invalidates the whole list, just as the empty member "=" does.
    let states = headers.get_all(TRACESTATE).iter().map(|line| line.to_str().unwrap_or("="));
    parse(parent.to_str().unwrap_or_default(), &states.collect::<Vec<_>>().join(","))
}

/// Parses a context from the values of `traceparent` and `tracestate`.
pub(super) fn parse(parent: &str, state: &str) -> SpanContext {
    let Some((trace, span, flags)) = parse_parent(parent) else { return SpanContext::NONE };
    let context = SpanContext::new(trace, span, flags, true, parse_state(state));
    if context.is_valid() { context } else { SpanContext::NONE }
}

/// Parses `version-trace-span-flags`.
fn parse_parent(parent: &str) -> Option<(TraceId, SpanId, TraceFlags)> {
    let mut fields = parent.split('-');
    let mut hex = |length: usize| {
        let digits = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        fields.next().filter(|field| field.len() == length && field.bytes().all(digits))
    };
    let version = hex(2)?;
    let trace = hex(32)?;
    let span = hex(16)?;
    let flags = hex(2)?;
    // Later versions may append fields.
    if version == "ff" || (version == "00" && fields.next().is_some()) {
        return None;
    }
    // Unknown flags are not propagated (section 3.2.2.5).
    let flags = TraceFlags::new(u8::from_str_radix(flags, 16).ok()?) & TraceFlags::SAMPLED;
    Some((TraceId::from_hex(trace).ok()?, SpanId::from_hex(span).ok()?, flags))
}

fn parse_state(state: &str) -> TraceState {
    let members = state.split(',').map(str::trim).filter(|member| !member.is_empty());
    let members: Vec<&str> = members.take(STATE_MEMBERS_MAX + 1).collect();
    let text = members.join(",");
    if members.len() > STATE_MEMBERS_MAX || text.len() > STATE_BYTES_MAX {
        return TraceState::default();
    }
    TraceState::from_str(&text).unwrap_or_default()
}

/// Formats a context as `traceparent` and `tracestate`; empty strings if it is invalid.
pub(super) fn format(context: &SpanContext) -> (String, String) {
    if !context.is_valid() {
        return (String::new(), String::new());
    }
    let trace = context.trace_id();
    let span = context.span_id();
    let flags = (context.trace_flags() & TraceFlags::SAMPLED).to_u8();
    (format!("00-{trace}-{span}-{flags:02x}"), context.trace_state().header())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const SPAN: &str = "00f067aa0ba902b7";

    #[test]
    fn traceparent_is_parsed_by_the_w3c_grammar() {
        for (parent, forwarded_flags) in [
            (format!("00-{TRACE}-{SPAN}-01"), Some("01")),
            (format!("00-{TRACE}-{SPAN}-00"), Some("00")),
            (format!("00-{TRACE}-{SPAN}-03"), Some("01")),
            (format!("cc-{TRACE}-{SPAN}-01-what-comes"), Some("01")),
            (format!("cc-{TRACE}-{SPAN}-01.x"), None),
            (format!("00-{TRACE}-{SPAN}-01-x"), None),
            (format!("ff-{TRACE}-{SPAN}-01"), None),
            (format!("00-{}-{SPAN}-01", TRACE.to_uppercase()), None),
            (format!("00-{}-{SPAN}-01", "0".repeat(32)), None),
            (format!("00-{TRACE}-{}-01", "0".repeat(16)), None),
            (format!("00-{TRACE}-{SPAN}-1"), None),
            (format!("00_{TRACE}-{SPAN}-01"), None),
            (format!("00-{TRACE}-{SPAN}-0é"), None),
            (String::new(), None),
        ] {
            let (text, _) = format(&parse(&parent, ""));
            let expected = forwarded_flags.map(|flags| format!("00-{TRACE}-{SPAN}-{flags}"));
            assert_eq!(text, expected.unwrap_or_default(), "{parent}");
        }
    }

    #[test]
    fn invalid_or_oversized_tracestate_is_dropped() {
        let parent = format!("00-{TRACE}-{SPAN}-01");
        let state = |state: &str| format(&parse(&parent, state)).1;
        assert_eq!(state("a=1, b=2,,"), "a=1,b=2");
        assert_eq!(state("no member"), "");
        let members =
            |count: usize| (0..count).map(|at| format!("k{at}=v")).collect::<Vec<_>>().join(",");
        assert_eq!(state(&members(32)), members(32));
        assert_eq!(state(&members(33)), "");
        assert_eq!(state(&format!("a={}", "x".repeat(600))), "");
    }

    #[test]
    fn duplicate_traceparent_is_ignored_and_tracestate_is_joined() {
        let parent = format!("00-{TRACE}-{SPAN}-01");
        let mut headers = HeaderMap::new();
        headers.append(TRACEPARENT, parent.parse().unwrap());
        headers.append(TRACESTATE, "a=1".parse().unwrap());
        headers.append(TRACESTATE, "b=2".parse().unwrap());
        assert_eq!(format(&read(&headers)), (parent.clone(), "a=1,b=2".to_owned()));
        headers.append(TRACEPARENT, parent.parse().unwrap());
        assert!(!read(&headers).is_valid());
    }
}
