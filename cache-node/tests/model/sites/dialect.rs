//! How web servers and frameworks read a request. They disagree on edge cases, and a cache must be safe
//! in front of each.

use crate::wire::{HeaderLines, parameters_in};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Nginx,
    Express,
    Django,
    /// With encoded slashes and backslashes allowed.
    Tomcat,
}

impl Dialect {
    pub(super) const ALL: [Self; 4] = [Self::Nginx, Self::Express, Self::Django, Self::Tomcat];

    /// The path by which the server selects a page.
    pub(super) fn read_path(self, path: &str) -> String {
        match self {
            Self::Nginx => resolve_segments(&decode_percent(path)),
            // Routes ignore case and a final slash. An encoded slash stays within its segment.
            Self::Express => {
                let segments = path.strip_suffix('/').unwrap_or(path).split('/');
                let decode = |segment| decode_percent(segment).replace('/', "%2f").to_lowercase();
                segments.map(decode).collect::<Vec<_>>().join("/")
            }
            Self::Django => decode_percent(path),
            Self::Tomcat => {
                let segments = path.split('/').map(|it| it.split(';').next().unwrap_or(it));
                let bare = segments.collect::<Vec<_>>().join("/");
                resolve_segments(&decode_percent(&bare).replace('\\', "/"))
            }
        }
    }

    /// The value of a header, whose name is in lower case.
    pub(super) fn read_header(self, headers: &HeaderLines, name: &str) -> Option<String> {
        // WSGI spells `-` as `_`, and so cannot tell the two apart.
        let is_named =
            |own: &str| own == name || (self == Self::Django && own.replace('_', "-") == name);
        let lines = headers.0.iter().filter(|(own, _)| is_named(own));
        let values: Vec<_> = lines.map(|(_, value)| value.as_str()).collect();
        let first = values.first()?;
        Some(match self {
            Self::Nginx | Self::Tomcat => (*first).to_owned(),
            Self::Express | Self::Django => values.join(", "),
        })
    }

    pub(super) fn read_cookie(self, headers: &HeaderLines, name: &str) -> Option<String> {
        let lines = headers.0.iter().filter(|(own, _)| own == "cookie");
        // nginx before 1.23 also splits at commas.
        let separators: &[char] = if self == Self::Nginx { &[';', ','] } else { &[';'] };
        let pairs = lines.flat_map(|(_, line)| line.split(separators));
        let mut values = pairs.filter_map(|pair| {
            let (own, value) = pair.trim_start().split_once('=')?;
            let is_named = match self {
                Self::Nginx => own.trim_end().eq_ignore_ascii_case(name),
                Self::Express | Self::Django => own.trim_end() == name,
                Self::Tomcat => own == name,
            };
            is_named.then(|| value.trim())
        });
        let value = if self == Self::Django { values.next_back() } else { values.next() }?;
        Some(match self {
            Self::Nginx => value.to_owned(),
            Self::Express => decode_percent(value.trim_matches('"')),
            Self::Django | Self::Tomcat => value.trim_matches('"').to_owned(),
        })
    }

    pub(super) fn read_parameter(self, target: &str, name: &str) -> Option<String> {
        let is_named = |own: &str| {
            if self == Self::Nginx {
                own.eq_ignore_ascii_case(name)
            } else {
                decode_percent(own) == name
            }
        };
        let named = parameters_in(target).filter(|(own, _)| is_named(own));
        let values: Vec<_> = named.map(|(_, value)| value).collect();
        let (first, last) = values.first().zip(values.last())?;
        Some(match self {
            Self::Nginx | Self::Tomcat => (*first).to_owned(),
            Self::Express => values.join(","),
            Self::Django => (*last).to_owned(),
        })
    }

    /// The host that a proxy states. Express takes the first of a list, and the others the last.
    pub(super) fn read_forwarded_host(self, headers: &HeaderLines) -> Option<String> {
        let Some(list) = self.read_header(headers, "x-forwarded-host") else {
            // Java servers take the first element that names a host.
            let mut pairs = headers.get("forwarded")?.split([',', ';']);
            let first = pairs.find_map(|pair| pair.trim().strip_prefix("host="))?;
            let first =
                if self == Self::Tomcat { Some(first.trim_matches('"').to_owned()) } else { None };
            return first.or_else(|| read_forwarded(headers, "host"));
        };
        let mut hosts = list.split(',').map(|host| host.trim().to_owned());
        if self == Self::Express { hosts.next() } else { hosts.next_back() }
    }
}

/// A parameter of the last element of `Forwarded`.
pub(super) fn read_forwarded(headers: &HeaderLines, name: &str) -> Option<String> {
    let element = headers.get("forwarded")?.rsplit(',').next()?;
    let mut pairs = element.split(';').filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(own, _)| *own == name).map(|(_, value)| value.trim_matches('"').to_owned())
}

fn decode_percent(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut at = 0;
    while let Some(&byte) = text.as_bytes().get(at) {
        let digits = if byte == b'%' { text.get(at + 1..at + 3) } else { None };
        let decoded = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(decoded.unwrap_or(byte));
        at += if decoded.is_some() { 3 } else { 1 };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Merges slashes, and resolves `.` and `..`.
fn resolve_segments(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(kept.pop()),
            name => kept.push(name),
        }
    }
    format!("/{}{}", kept.join("/"), if path.ends_with('/') { "/" } else { "" })
}

#[test]
fn dialects_read_odd_paths_differently() {
    let read = |path| Dialect::ALL.map(|dialect| dialect.read_path(path));
    assert_eq!(read("/a/..%2Fb"), ["/b", "/a/..%2fb", "/a/../b", "/b"]);
    assert_eq!(read("/a/..;/b"), ["/a/..;/b", "/a/..;/b", "/a/..;/b", "/b"]);
    assert_eq!(read("//A/b/"), ["/A/b/", "//a/b", "//A/b/", "/A/b/"]);
}

#[test]
fn dialects_read_odd_cookies_differently() {
    let read = |line: &str| {
        let headers = HeaderLines(vec![("cookie".to_owned(), line.to_owned())]);
        Dialect::ALL.map(|dialect| dialect.read_cookie(&headers, "a").unwrap_or_default())
    };
    assert_eq!(read("a=1; a=2"), ["1", "1", "2", "1"]);
    assert_eq!(read("a =1"), ["1", "1", "1", ""]);
    assert_eq!(read("A=1"), ["1", "", "", ""]);
}
