//! PURE. Translates the origin's references to itself, such as the value of `Location`, if the origin
//! serves its content under another path or host than clients use.

use std::borrow::Cow;

use http::uri::Scheme;

use super::Site;
use crate::uri::reference::{split_reference, without_default_port};

impl Site {
    /// Replaces the origin's path in a reference with the client's, and `origin_host` with the
    /// origin's address. References to other hosts and relative paths stay as they are. `None` if
    /// the reference leads to a part of the origin that clients cannot request on this route.
    pub(crate) fn map_reference<'a>(
        &self,
        client_authority: &str,
        reference: &'a str,
    ) -> Option<Cow<'a, str>> {
        if !self.routing.maps_paths() && self.routing.host.is_none() {
            return Some(Cow::Borrowed(reference));
        }
        let (scheme, authority, target) = split_reference(reference);
        let is_public = authority.is_none_or(|named| named.eq_ignore_ascii_case(client_authority));
        if is_public && self.routing.has_stripped_prefix(target) {
            return Some(Cow::Borrowed(reference));
        }
        let fragment = reference.find('#').map_or("", |at| &reference[at..]);
        let start = match authority {
            Some(authority) => self.find_own_base(client_authority, scheme, authority),
            None => target.starts_with('/').then(String::new),
        };
        let Some(start) = start else { return Some(Cow::Borrowed(reference)) };
        Some(Cow::Owned(format!("{start}{}{fragment}", self.routing.map_to_client(target)?)))
    }

    /// The scheme and host for a translated URL, if the URL names the origin.
    fn find_own_base(
        &self,
        client_authority: &str,
        scheme: Option<&str>,
        authority: &str,
    ) -> Option<String> {
        let is_named = |it: &&Scheme| scheme.is_none_or(|s| s.eq_ignore_ascii_case(it.as_str()));
        let known = [self.scheme().clone(), Scheme::HTTP, Scheme::HTTPS];
        let used = known.iter().find(is_named)?;
        let named = without_default_port(authority, used);
        let is_same = |host: &str| named.eq_ignore_ascii_case(without_default_port(host, used));
        // A redirect to the `https` form of the name must keep that scheme, or it would loop.
        if used == self.scheme() && self.routing.host.as_deref().is_some_and(is_same) {
            return Some(self.origin());
        }
        let is_own = is_same(&self.host_for(client_authority))
            || self.origins().any(|origin| is_same(origin.authority.as_str()));
        let scheme = scheme.map(|scheme| format!("{scheme}:")).unwrap_or_default();
        is_own.then(|| format!("{scheme}//{authority}"))
    }
}
