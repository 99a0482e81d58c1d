//! PURE. Lists of host names and wildcards that a site allows.

use std::collections::BTreeMap;

use http::uri::{Authority, Scheme};

use super::errors::InvalidSetting;
use super::lists::read_list;
use crate::uri::address::{canonical, host_is_valid, host_of};

/// Most hosts in one list.
const HOSTS_MAX: usize = 64;

/// Host names in lower case: exact, or `*.example.com` for all subdomains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostList(Vec<String>);

impl HostList {
    /// Validates the names of a list.
    ///
    /// # Errors
    /// If a name is invalid, or there are too many. The error has the value and the remedy.
    pub fn read(hosts: &[String]) -> Result<Self, InvalidSetting> {
        if hosts.len() > HOSTS_MAX {
            return Err((format!("{} hosts", hosts.len()), "name at most 64 hosts"));
        }
        let write = "write a host name without port, or \"*.example.com\"";
        let is_valid = |host: &str| host != "*" && host_is_valid(host);
        let read = |host: &str| is_valid(host).then(|| canonical(host).into_owned());
        read_list(hosts, HOSTS_MAX, "hosts", write, read).map(Self)
    }

    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the host of an authority is listed; port and letter case are ignored.
    pub fn contains(&self, authority: &str) -> bool {
        let host = canonical(host_of(authority));
        self.0.iter().any(|pattern| match pattern.strip_prefix('*') {
            Some(below) => host.len() > below.len() && host.ends_with(below),
            None => host == pattern.as_str(),
        })
    }
}

/// The hosts to which links may lead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkHosts {
    /// Hosts by port; without one, the port is that of the link's scheme.
    by_port: BTreeMap<Option<u16>, HostList>,
    /// A string that changes whenever the list does.
    pub(crate) version: String,
}

impl LinkHosts {
    pub(crate) fn read(hosts: &[String]) -> Result<Self, InvalidSetting> {
        const WRITE: &str = "write a host name, \"*.example.com\" or \"HOST:PORT\"";
        let mut by_port: BTreeMap<Option<u16>, Vec<String>> = BTreeMap::new();
        for host in hosts {
            let (name, port) = match host.rsplit_once(':') {
                Some((name, port)) => (name, port.parse().ok().filter(|port| *port > 0)),
                None => (host.as_str(), None),
            };
            if name.starts_with('[') || port.is_none() && host.contains(':') {
                return Err((host.clone(), WRITE));
            }
            by_port.entry(port).or_default().push(name.to_owned());
        }
        let read = |(port, hosts): (_, Vec<String>)| match HostList::read(&hosts) {
            Ok(list) => Ok((port, list)),
            Err((wrong, _)) if hosts.contains(&wrong) => Err((wrong, WRITE)),
            Err(wrong) => Err(wrong),
        };
        let by_port = by_port.into_iter().map(read).collect::<Result<_, _>>()?;
        Ok(Self { by_port, version: hosts.join(" ") })
    }

    /// Whether links are left as they are.
    pub fn is_empty(&self) -> bool {
        self.by_port.is_empty()
    }

    pub(crate) fn contains(&self, scheme: &Scheme, authority: &Authority) -> bool {
        let usual = if *scheme == Scheme::HTTPS { 443 } else { 80 };
        let port = authority.port_u16();
        let has =
            |port| self.by_port.get(&port).is_some_and(|list| list.contains(authority.host()));
        has(port) || has(Some(port.unwrap_or(usual)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(hosts: &[&str]) -> Result<HostList, InvalidSetting> {
        HostList::read(&hosts.iter().map(|host| (*host).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn hosts_match_by_name_or_wildcard() {
        let hosts = list(&["cdn.test", "*.Store.test", "[2001:DB8:0::1]"]).unwrap();
        for listed in
            ["cdn.test", "CDN.test:443", "a.store.test", "a.b.store.test.", "[2001:db8::1]:80"]
        {
            assert!(hosts.contains(listed), "{listed}");
        }
        for other in ["a.cdn.test", "store.test", "evilstore.test", "cdn.test.evil", ""] {
            assert!(!hosts.contains(other), "{other}");
        }
    }

    #[test]
    fn invalid_hosts_are_refused() {
        for wrong in ["*", "http://cdn.test", "cdn.test:443", "", "*cdn.test"] {
            assert_eq!(list(&[wrong]).unwrap_err().0, wrong);
        }
        assert!(list(&["a.test"; HOSTS_MAX + 1]).is_err());
    }
}
