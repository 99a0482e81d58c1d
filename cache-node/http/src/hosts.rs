//! PURE. Lists of host names and wildcards that a site allows.

use super::address::{canonical, host_is_valid};
use super::options::{InvalidSetting, read_list};
use super::site::host_of;

/// Most hosts in one list.
const HOSTS_MAX: usize = 64;

/// Host names in lower case: exact, or `*.example.com` for all names below.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostList(Vec<String>);

impl HostList {
    /// Validates the names of a list.
    ///
    /// # Errors
    /// When one is invalid, or there are too many: the name, and the remedy.
    pub fn read(hosts: &[String]) -> Result<Self, InvalidSetting> {
        if hosts.len() > HOSTS_MAX {
            return Err((format!("{} hosts", hosts.len()), "name at most 64 hosts"));
        }
        let write = "write a host name without port, or \"*.example.com\"";
        let is_valid = |host: &str| host != "*" && host_is_valid(host);
        let read = |host: &str| is_valid(host).then(|| canonical(host).into_owned());
        read_list(hosts, (HOSTS_MAX, "hosts"), write, read).map(Self)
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
