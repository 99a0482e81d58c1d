//! PURE. Carries tracking parameters over a redirect whose origin has not seen them, so that the scripts
//! of the final page still learn the campaign.
//!
//! Invariant: only a redirect within the client's host changes, and never one with a signature.

use http::header::LOCATION;
use http::{HeaderMap, StatusCode};

use crate::config::known_names::find_tracking_pattern;
use crate::message::hop;
use crate::site::Site;
use crate::uri::reference::split_reference;

/// Adds the tracking parameters of the client's `target` to a redirect, if the site strips `@tracking`.
pub fn restore_parameters(
    site: &Site,
    (authority, target): (&str, &str),
    status: StatusCode,
    headers: &mut HeaderMap,
) {
    let is_stripped = site.key.strip && site.key.ignores_tracking();
    if !status.is_redirection() || !is_stripped {
        return;
    }
    let Some(location) = headers.get(LOCATION).and_then(|it| it.to_str().ok()) else { return };
    let (url, fragment) = location.split_at(location.find('#').unwrap_or(location.len()));
    let campaign = list_tracking(target);
    if !campaign.is_empty()
        && split_reference(url).1.is_none_or(|host| host.eq_ignore_ascii_case(authority))
        && list_tracking(url).is_empty()
        && !site.identity.is_signed(url)
    {
        let separator = if url.contains('?') { '&' } else { '?' };
        let location = format!("{url}{separator}{}{fragment}", campaign.join("&"));
        hop::set(headers, LOCATION, location);
    }
}

fn list_tracking(target: &str) -> Vec<&str> {
    let is_tracking =
        |pair: &&str| pair.split('=').next().and_then(find_tracking_pattern).is_some();
    target.split_once('?').map_or("", |(_, query)| query).split('&').filter(is_tracking).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;
    use crate::site::Sites;

    #[test]
    fn only_a_plain_redirect_within_the_host_gets_the_campaign() {
        let text = "name = 'a'\nhosts = ['a']\norigin = 'http://o'\n\
                    key = { ignore = ['@tracking'], strip = true }";
        let site = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
        for (sent, expected) in [
            ("/b/", "/b/?utm_id=1"),
            ("https://a/b?v=2#top", "https://a/b?v=2&utm_id=1#top"),
            ("https://other/b", "https://other/b"),
            ("/b?utm_id=2", "/b?utm_id=2"),
            ("/b?signature=2", "/b?signature=2"),
        ] {
            let mut response = headers(&format!("location: {sent}"));
            restore_parameters(&site, ("a", "/b?v=2&utm_id=1"), StatusCode::FOUND, &mut response);
            assert_eq!(response[LOCATION], expected);
        }
    }
}
