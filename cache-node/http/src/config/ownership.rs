//! PURE. Finds the site that loses clients when another site adds a host pattern.
//!
//! Invariant: patterns rank as in [`crate::site::Sites::find`]: an exact name, then the longest
//! wildcard, then `*`. A new pattern therefore takes clients from one site at most: the site with
//! the closest pattern that covers it.

use crate::uri::address::canonical;

/// Returns the entry of `patterns` that serves the hosts of `wanted` now. Of entries with the same
/// pattern, the last one is returned.
pub fn find_owner<'a, T>(
    wanted: &str,
    patterns: impl IntoIterator<Item = (T, &'a str)>,
) -> Option<(T, &'a str)> {
    let wanted = canonical(wanted);
    let ranked = patterns.into_iter().filter_map(|(owner, pattern)| {
        let rank = match canonical(pattern) {
            same if same == wanted => usize::MAX,
            other => other.strip_prefix('*').filter(|suffix| wanted.ends_with(suffix))?.len(),
        };
        Some((rank, (owner, pattern)))
    });
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, entry)| entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closest_covering_pattern_owns_a_host() {
        let patterns =
            [(1, "*.Example.com"), (2, "*.a.example.com"), (3, "x.a.example.com"), (4, "[::1]")];
        for (wanted, owner) in [
            ("b.EXAMPLE.com", Some(1)),
            ("a.example.com", Some(1)),
            ("*.b.example.com", Some(1)),
            ("*.example.com", Some(1)),
            ("y.a.example.com", Some(2)),
            ("*.x.a.example.com", Some(2)),
            ("X.a.example.com", Some(3)),
            ("0:0::1", Some(4)),
            ("example.com", None),
            ("badexample.com", None),
            ("*.com", None),
            ("*", None),
        ] {
            assert_eq!(find_owner(wanted, patterns).map(|it| it.0), owner, "{wanted}");
            let with_any = patterns.into_iter().chain([(0, "*")]);
            assert_eq!(find_owner(wanted, with_any).unwrap().0, owner.unwrap_or(0), "{wanted}");
        }
    }
}
