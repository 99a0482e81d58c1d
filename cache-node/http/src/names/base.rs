//! PURE. Finds the site that serves a name, and builds the URLs of its clients.
//!
//! Invariant: a site is never guessed. If none or several fit, or if keys depend on a host that the
//! caller has not given, that is an error: a wrong guess would fetch what no client requests.

use std::borrow::Cow;
use std::sync::Arc;

use super::grammar::{ContentName, canonical_registry};
use super::name_error;
use crate::keys::resolved_url::{self, ResolveError, ResolvedUrl};
use crate::site::{Site, Sites, host_of};
use crate::upstream::{self, UpstreamKind, find_host_bucket, ollama};
use crate::uri::address::canonical;

/// Longest path and query, in bytes. The edge accepts no longer ones.
const TARGET_BYTES_MAX: usize = 8 * 1024;

/// A site, and how its clients reach it.
#[derive(Clone, Debug)]
pub(super) struct NameBase {
    /// The site itself, not one of its variants.
    pub(super) site: Arc<Site>,
    pub(super) authority: String,
    pub(super) secure: bool,
}

impl NameBase {
    /// The base of `name`. `chosen` is the caller's choice: a site's name or URL.
    pub(super) fn find(
        sites: &Sites,
        name: &ContentName,
        chosen: Option<&str>,
    ) -> Result<Self, ResolveError> {
        if let ContentName::Url(url) | ContentName::Playlist(url) | ContentName::Sitemap(url) = name
        {
            return Self::from_url(sites, url);
        }
        let base = match chosen {
            Some(url) if url.contains("://") => Self::from_url(sites, url)?,
            Some(site) => Self::from_site(resolved_url::site(sites, site)?, name)?,
            None => Self::from_site(select_site(sites, name)?, name)?,
        };
        let is_registry = upstream::find_kind(&base.site) == UpstreamKind::Registry;
        let is_named_host =
            |registry: &str| is_registry && base.authority.eq_ignore_ascii_case(registry);
        match name {
            ContentName::Image(image) if is_named_host(&image.registry) => Ok(base),
            ContentName::Ollama(_) if is_registry => Ok(base),
            _ if rank_site(&base.site, name).is_some() => Ok(base),
            _ => Err(name_error(
                format!("site {:?} does not serve {name}", base.site.name()),
                describe_needed_site(name),
            )),
        }
    }

    fn from_url(sites: &Sites, url: &str) -> Result<Self, ResolveError> {
        if url.split('/').nth(2).is_some_and(|host| host.contains('@')) {
            return Err(name_error("the site's URL has a user name", "remove it"));
        }
        let ResolvedUrl { site, authority, secure, .. } = ResolvedUrl::resolve(sites, url)?;
        Ok(Self { site: resolved_url::site(sites, site.name())?, authority, secure })
    }

    fn from_site(site: Arc<Site>, name: &ContentName) -> Result<Self, ResolveError> {
        let authority = match name {
            ContentName::Image(image) if has_own_host(&site, &image.registry) => &image.registry,
            _ if site.host_in_keys("a") != site.host_in_keys("b") => {
                return Err(name_error(
                    format!(
                        "site {:?} stores objects under the host that clients use",
                        site.name()
                    ),
                    "give that address with --site or site, as in http://HOST:PORT",
                ));
            }
            _ => site.hosts.iter().find(|host| !host.contains('*')).unwrap_or(&site.name),
        };
        let authority = authority.clone();
        Ok(Self { site, authority, secure: false })
    }

    /// The URL of a client's request for `target`.
    pub(super) fn url(&self, target: String) -> Result<ResolvedUrl, ResolveError> {
        let is_valid = target.len() <= TARGET_BYTES_MAX
            && !target.contains(|c: char| c.is_ascii_control() || c == ' ')
            && upstream::refusal(&self.site, &target).is_none();
        let (site, target) = upstream::route(Arc::clone(&self.site), Cow::Owned(target));
        if !is_valid || site.refuses_path(&target) {
            return Err(name_error(
                format!("site {:?} refuses the path {target:.200}", site.name()),
                "leave it out with --exclude, or correct the document that lists it",
            ));
        }
        let authority = self.authority.clone();
        let secure = self.secure;
        Ok(ResolvedUrl { site, authority, target: target.into_owned(), secure })
    }
}

/// The only site that fits a name best.
fn select_site(sites: &Sites, name: &ContentName) -> Result<Arc<Site>, ResolveError> {
    let ranked = sites.iter().filter_map(|site| Some((rank_site(site, name)?, site)));
    let mut ranked: Vec<_> = ranked.collect();
    let best = ranked.iter().map(|(rank, _)| *rank).min();
    ranked.retain(|(rank, _)| Some(*rank) == best);
    match ranked[..] {
        [] => Err(name_error(format!("no site serves {name}"), describe_needed_site(name))),
        [(_, site)] => Ok(Arc::clone(site)),
        _ => {
            let mut names: Vec<_> = ranked.iter().map(|(_, site)| site.name()).collect();
            names.sort_unstable();
            let remedy = format!("choose one with --site or site: {}", names.join(", "));
            Err(name_error(format!("several sites serve {name}"), remedy))
        }
    }
}

/// How well a site fits a name, from 0 for the best; `None` if it does not serve the name.
fn rank_site(site: &Site, name: &ContentName) -> Option<u8> {
    match (upstream::find_kind(site), name) {
        (UpstreamKind::Hub, ContentName::Repository(_)) => Some(0),
        (UpstreamKind::ObjectStore, ContentName::Prefix(prefix)) => match find_host_bucket(site) {
            Some(bucket) => (bucket == prefix.bucket).then_some(0),
            None => Some(1),
        },
        (UpstreamKind::Registry, ContentName::Ollama(_)) if ollama::serves_models(site) => Some(0),
        (UpstreamKind::Registry, ContentName::Image(image)) => {
            let is_origin = canonical_registry(site.authority().as_str()) == image.registry;
            let fits = [lists_registry(site, &image.registry), is_origin];
            let rank = (0..).zip(fits).find_map(|(rank, fits)| fits.then_some(rank));
            rank.or(has_own_host(site, &image.registry).then_some(2))
        }
        _ => None,
    }
}

fn describe_needed_site(name: &ContentName) -> String {
    match name {
        ContentName::Image(image) => format!(
            "add {:?} to the registries of a site with the preset registry, or correct the image's \
             registry",
            image.registry
        ),
        ContentName::Ollama(_) => {
            "use a site with the preset ollama, or choose a registry with --site or site".to_owned()
        }
        ContentName::Repository(_) => "use a site with the preset huggingface".to_owned(),
        _ => "use a site with the preset s3, whose origin has that bucket; the origin \
              NAME.s3.DOMAIN has only the bucket NAME"
            .to_owned(),
    }
}

/// Whether clients may select `registry` at this site by `ns`.
pub(super) fn lists_registry(site: &Site, registry: &str) -> bool {
    upstream::routes_by_query(site) && !site.lacks_registry(&format!("/v2/?ns={registry}"))
}

/// Whether one of the site's `hosts`, other than `*`, matches the authority.
pub(super) fn has_own_host(site: &Site, authority: &str) -> bool {
    let host = canonical(host_of(authority));
    site.hosts.iter().any(|pattern| match canonical(pattern).strip_prefix('*') {
        Some(domain) => !domain.is_empty() && host.ends_with(domain),
        None => canonical(pattern) == host,
    })
}
