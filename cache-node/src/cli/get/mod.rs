//! `shoal get`: requests a URL from an edge like any client and writes the response. With -v it
//! also explains the response: site, rule, key, whether it was stored, and otherwise why not.
//!
//! The body goes to standard output or a file, everything else to standard error; with --json one
//! document goes to standard output, and the body only to a file.

mod explanation;
mod redirect;
mod request;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use http::header::{HOST, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};
use shoal_base::clock;
use shoal_base::text::cache_status::{self, CacheStatusEntry};
use shoal_base::trace::REQUEST_ID;
use shoal_server::{EXPLAINED_ID_PREFIX, EXPLANATION};

use super::control::ControlArgs;
use super::exit::CliError;
use super::output::{json_line, print, print_note};
use super::run_on_current_thread;

/// Most attempts to get the explanation of an object that was just filled.
const EXPLAIN_ATTEMPTS_MAX: u32 = 10;
/// Pause between these queries.
const EXPLAIN_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// `shoal get`'s flags.
#[derive(Debug, Args)]
pub(super) struct GetArgs {
    /// The URL, as clients request it
    url: String,
    /// Explain whether the response is cached, and otherwise why not; the full explanation needs a
    /// node's admin listener and a token
    #[arg(long, short)]
    verbose: bool,
    /// Write the body to a file
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// A request header; can be repeated
    #[arg(long = "header", short = 'H', value_name = "NAME: VALUE")]
    headers: Vec<String>,
    /// Send a HEAD request, and print the response's head
    #[arg(long, short = 'I')]
    head: bool,
    /// Print the response's head before its body
    #[arg(long, short)]
    include: bool,
    /// Fail when the status is 400 or more, and write no body
    #[arg(long, short)]
    fail: bool,
    /// Like --fail, but only for these statuses
    #[arg(long, env = "SHOAL_GET_FAIL_ON", value_name = "STATUS,STATUS", value_delimiter = ',')]
    fail_on: Vec<u16>,
    /// Fail when a request that used HTTPS is redirected to its own URL with HTTPS
    #[arg(long, env = "SHOAL_GET_FAIL_ON_LOOP")]
    fail_on_loop: bool,
    /// Show no progress
    #[arg(long, short)]
    silent: bool,
    /// Connect to this address instead of the URL's host
    #[arg(long, value_name = "HOST:PORT")]
    connect_to: Option<String>,
    /// Trust only the CAs in this PEM file
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    #[command(flatten)]
    control: ControlArgs,
}

/// What `shoal get --json` prints.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "GetReport")]
pub(super) struct GetReport {
    /// The URL.
    url: String,
    /// The response's HTTP version, such as `HTTP/1.1`.
    version: String,
    /// The response's status.
    status: u16,
    /// The response's headers, each with name and value.
    headers: Vec<(String, String)>,
    /// Body bytes received.
    bytes: u64,
    /// Milliseconds to the response's head.
    first_byte_ms: f64,
    /// Milliseconds to the end of the body.
    took_ms: f64,
    /// The header `Cache-Status` (RFC 9211), decoded; the cache nearest to the client comes last.
    cache_status: Vec<CacheStatusEntry>,
    /// With `-v`: the answer of `POST /v1/explain`.
    explained: Option<Value>,
    /// With `-v`: why there is no such answer.
    unexplained: Option<String>,
    /// With `-v`: where a redirect leads, and whether visitors loop.
    redirect: Option<redirect::ExplainedRedirect>,
}

/// Sends the request, writes the response, and explains it.
pub(super) fn run(args: &GetArgs) -> Result<(), CliError> {
    let headers = build_headers(args)?;
    let uri: Uri = args.url.parse().ok().filter(is_url).ok_or_else(|| {
        CliError::usage(format!("the URL is {:?}; expected http:// or https://, a host", args.url))
    })?;
    run_on_current_thread(async {
        let begun = clock::monotonic();
        let (head, body) =
            request::send(args, uri, &headers, request::IDLE_TIMEOUT).await?.into_parts();
        let first_byte_ms = millis(clock::since(begun));
        let is_refused = args.fail_on.contains(&head.status.as_u16())
            || (args.fail && (head.status.is_client_error() || head.status.is_server_error()));
        let bytes = if is_refused { 0 } else { request::write(args, &head, body).await? };
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let cache_status: Vec<_> = head.headers.get_all("cache-status").iter().map(text).collect();
        let mut report = GetReport {
            url: args.url.clone(),
            version: format!("{:?}", head.version),
            status: head.status.as_u16(),
            headers: head.headers.iter().map(|(name, v)| (name.to_string(), text(v))).collect(),
            bytes,
            first_byte_ms,
            took_ms: millis(clock::since(begun)),
            cache_status: cache_status::read(&cache_status.join(", ")),
            explained: None,
            unexplained: None,
            redirect: None,
        };
        if args.verbose {
            match explain(args, &headers, &report).await {
                Ok(explained) => report.explained = Some(explained),
                Err(failure) => report.unexplained = Some(failure.text().trim_end().to_owned()),
            }
            add_redirect(&mut report, &headers);
        }
        if args.control.json {
            print(&json_line(&report)?)?;
        } else if args.verbose {
            print_note(explanation::format_explanation(&report).trim_end());
        }
        if is_refused {
            return Err(CliError::run(format!("{}: {}", args.url, head.status)));
        }
        let url = find_requested_url(&args.url, &headers);
        match redirect::find_loop(&url, &headers, &report).filter(|_| args.fail_on_loop) {
            Some((cause, remedy)) => {
                Err(CliError::run(format!("{}: {}. {cause} {remedy}", args.url, head.status)))
            }
            None => Ok(()),
        }
    })
}

/// Explains a redirect. Its remedy replaces the node's advice on caching it, which would make a loop
/// outlast its cause.
fn add_redirect(report: &mut GetReport, sent: &HeaderMap) {
    let url = find_requested_url(&report.url, sent);
    report.redirect = redirect::explain_redirect(&url, sent, report);
    if report.redirect.as_ref().is_some_and(|it| it.remedy.is_some())
        && let Some(explained) = &mut report.explained
    {
        for pointer in ["/decision/cause", "/decision/remedy"] {
            if let Some(advice) = explained.pointer_mut(pointer) {
                *advice = Value::Null;
            }
        }
    }
}

fn is_url(uri: &Uri) -> bool {
    let scheme = uri.scheme_str().is_some_and(|scheme| scheme == "http" || scheme == "https");
    scheme && uri.host().is_some_and(|host| !host.is_empty())
}

/// The headers of `-H`, completed by the command's own.
fn build_headers(args: &GetArgs) -> Result<HeaderMap, CliError> {
    let mut headers = parse_headers(&args.headers)?;
    let agent = HeaderValue::from_static(concat!("shoal/", env!("CARGO_PKG_VERSION")));
    headers.entry(USER_AGENT).or_insert(agent);
    let id = format!("{EXPLAINED_ID_PREFIX}{}", clock::wall_ms());
    if args.verbose
        && let Ok(id) = HeaderValue::from_str(&id)
    {
        headers.entry(REQUEST_ID).or_insert(id);
    }
    Ok(headers)
}

/// The URL that the edge has seen: `Host` replaces its host, and `X-Forwarded-Proto: https` its scheme.
fn find_requested_url(url: &str, headers: &HeaderMap) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (host, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let read = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let had_tls = read("x-forwarded-proto").is_some_and(|it| it.eq_ignore_ascii_case("https"));
    let scheme = if had_tls { "https" } else { scheme };
    format!("{scheme}://{}{target}", read(HOST.as_str()).unwrap_or(host))
}

fn parse_headers(lines: &[String]) -> Result<HeaderMap, CliError> {
    let mut headers = HeaderMap::new();
    for line in lines {
        let wrong = || CliError::usage(format!("-H is {line:?}; expected \"NAME: VALUE\""));
        let (name, value) = line.split_once(':').ok_or_else(wrong)?;
        let name: HeaderName = name.trim().parse().map_err(|_| wrong())?;
        headers
            .append(name, HeaderValue::from_bytes(value.trim().as_bytes()).map_err(|_| wrong())?);
    }
    Ok(headers)
}

/// Queries a member for what it knows about the URL.
async fn explain(
    args: &GetArgs,
    headers: &HeaderMap,
    report: &GetReport,
) -> Result<Value, CliError> {
    let sent =
        headers.iter().filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
    let received = report.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let wanted = EXPLANATION;
    let pairs: Vec<_> = sent.chain(received.filter(|(name, _)| *name == wanted.as_str())).collect();
    let body = json!({ "url": find_requested_url(&args.url, headers), "headers": pairs });
    let is_stored = report.cache_status.iter().any(|handled| handled.stored);
    let mut attempts = 0;
    loop {
        attempts += 1;
        let explained: Value = args.control.call(Method::POST, "/v1/explain", body.clone()).await?;
        if !explained["here"].is_null() || !is_stored || attempts == EXPLAIN_ATTEMPTS_MAX {
            return Ok(explained);
        }
        // A response reaches the store shortly after its last byte was sent.
        tokio::time::sleep(EXPLAIN_RETRY_PAUSE).await;
    }
}

fn millis(took: Duration) -> f64 {
    (took.as_secs_f64() * 1e6).round() / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read_as_curl_reads_them() {
        let read = parse_headers(&["X-A: b: c".to_owned(), "accept:text/html".to_owned()]).unwrap();
        assert_eq!(
            (&read["x-a"], &read["accept"]),
            (&"b: c".parse().unwrap(), &"text/html".parse().unwrap())
        );
        for wrong in ["", "no colon", "bad name: x", ": x"] {
            let refused = parse_headers(&[wrong.to_owned()]).unwrap_err();
            assert_eq!(refused.code(), crate::cli::exit::USAGE, "{wrong}");
        }
    }

    #[tokio::test]
    async fn unreachable_edge_error_names_url_and_remedy() {
        let bind = || {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket
        };
        let refusing = bind();
        let silent = bind().listen(1).unwrap();
        for address in [refusing.local_addr().unwrap(), silent.local_addr().unwrap()] {
            let url = format!("http://{address}/");
            let flags = GetArgs::augment_args(clap::Command::new("get"));
            let matches = flags.get_matches_from(["get", &url]);
            let args = <GetArgs as clap::FromArgMatches>::from_arg_matches(&matches).unwrap();
            let uri = url.parse().unwrap();
            let limit = Duration::from_secs(1);
            let sent = request::send(&args, uri, &HeaderMap::new(), limit).await;
            let text = sent.unwrap_err().text();
            assert!(text.contains(&url) && text.contains("`edge.listen`"), "{text}");
        }
    }

    #[test]
    fn headers_change_the_explained_url() {
        for (line, expected) in [
            ("Accept: */*", "http://a.test/x?y"),
            ("Host: b.test", "http://b.test/x?y"),
            ("X-Forwarded-Proto: https", "https://a.test/x?y"),
        ] {
            let headers = parse_headers(&[line.to_owned()]).unwrap();
            assert_eq!(find_requested_url("http://a.test/x?y", &headers), expected);
        }
    }

    #[test]
    fn urls_have_a_scheme_and_a_host() {
        for (text, right) in [
            ("http://a.test/x", true),
            ("https://a.test", true),
            ("ftp://a.test/x", false),
            ("/x", false),
            ("a.test", false),
        ] {
            assert_eq!(text.parse::<Uri>().is_ok_and(|uri| is_url(&uri)), right, "{text}");
        }
    }
}
