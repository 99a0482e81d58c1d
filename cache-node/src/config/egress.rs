//! The keys under `egress`, and the usual proxy variables.
//!
//! Invariants: the variables apply only with `egress.proxy = "environment"`, since they may be set for other
//! programs. No message contains a proxy's URL, which may have a password.

use shoal_http::config::egress::{Egress, Proxy, ProxyExemption};

use super::settings::{SettingValue, Settings, SettingsReader};

const PROXY: &str = "egress.proxy";
const PROXY_EXPECTED: &str = "http://[USER:PASSWORD@]HOST:PORT";
const EXEMPTION_EXPECTED: &str = "a domain, an address, an address range such as 10.0.0.0/8, or *";

/// Reads a variable of the environment.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The value of a variable, whose name may also be in lower case.
fn read_variable(variables: Variables<'_>, name: &str) -> Option<String> {
    let read = |name: &str| variables(name).filter(|value| !value.trim().is_empty());
    read(name).or_else(|| read(&name.to_ascii_lowercase()))
}

impl SettingsReader<'_> {
    pub(super) fn egress(&mut self, variables: Variables<'_>) -> Egress {
        let exemptions = self.list("egress.no_proxy", EXEMPTION_EXPECTED, ProxyExemption::parse);
        let mut egress = Egress { exemptions, ..Egress::default() };
        let text = match self.settings.get(PROXY).map(|setting| &setting.value) {
            None => "off",
            Some(SettingValue::Text(text)) => text,
            Some(SettingValue::List(_) | SettingValue::Table) => "",
        };
        match (text, if text.contains(':') { Proxy::parse(text) } else { None }) {
            ("off", _) => {}
            ("environment", _) => self.add_variables(variables, &mut egress),
            (_, Some(proxy)) => (egress.http, egress.https) = (Some(proxy.clone()), Some(proxy)),
            (_, None) => {
                let what = format!("is invalid; expected {PROXY_EXPECTED}, environment or off");
                self.report(PROXY, &what);
            }
        }
        egress
    }

    fn add_variables(&mut self, variables: Variables<'_>, egress: &mut Egress) {
        for (name, proxy) in [("HTTP_PROXY", &mut egress.http), ("HTTPS_PROXY", &mut egress.https)]
        {
            let Some(text) = read_variable(variables, name) else { continue };
            *proxy = Proxy::parse(text.trim());
            if proxy.is_none() {
                self.problems.push(format!("{name} is invalid; expected {PROXY_EXPECTED}"));
            }
        }
        let list = read_variable(variables, "NO_PROXY").unwrap_or_default();
        for entry in list.split([',', ' ']).filter(|entry| !entry.is_empty()) {
            match ProxyExemption::parse(entry) {
                Some(exemption) => egress.exemptions.push(exemption),
                None => self
                    .problems
                    .push(format!("NO_PROXY has {entry:?}; expected {EXEMPTION_EXPECTED}")),
            }
        }
    }
}

/// The warning for proxy variables that have no effect.
pub(super) fn unused_proxy_warning(
    settings: &Settings,
    variables: Variables<'_>,
) -> Option<String> {
    let is_set = |name: &&str| read_variable(variables, name).is_some();
    let name = ["HTTPS_PROXY", "HTTP_PROXY"].into_iter().find(is_set)?;
    settings.get(PROXY).is_none().then(|| {
        format!(
            "{name} is set, but origins are reached directly; set {PROXY} to \"environment\" to use \
             it, or to \"off\" to silence this warning"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::keys::by_path;
    use super::super::{Setting, SettingSource};
    use super::*;

    /// The configuration, and all problems and warnings.
    fn read(proxy: Option<&str>, variables: &[(&str, &str)]) -> (Egress, String) {
        let mut settings = Settings::default();
        let mut problems = Vec::new();
        if let Some(text) = proxy {
            let setting = Setting {
                value: SettingValue::Text(text.into()),
                source: SettingSource::Unset { path: PROXY },
            };
            settings.set(by_path(PROXY).unwrap(), setting);
        }
        let variables =
            |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        let mut reader =
            SettingsReader { settings: &settings, folder: Path::new(""), problems: &mut problems };
        let egress = reader.egress(&variables);
        problems.extend(unused_proxy_warning(&settings, &variables));
        (egress, problems.join("\n"))
    }

    #[test]
    fn proxy_variables_apply_only_with_environment() {
        let variables = [("https_proxy", "p.test:1"), ("NO_PROXY", "a.test, .svc,")];
        let (egress, warning) = read(None, &variables);
        assert!(egress == Egress::default() && warning.contains("HTTPS_PROXY is set"), "{warning}");
        assert_eq!(read(Some("off"), &variables), (Egress::default(), String::new()));
        let (egress, _) = read(Some("environment"), &variables);
        assert_eq!((egress.http, egress.https), (None, Proxy::parse("p.test:1")));
        assert_eq!(egress.exemptions.len(), 2);
        let (egress, _) = read(Some("http://q.test:2"), &variables);
        assert_eq!((egress.http, egress.exemptions), (Proxy::parse("q.test:2"), Vec::new()));
    }

    #[test]
    fn problems_never_show_a_password() {
        let wrong = "socks5://me:hunter2@p.test:1";
        for (proxy, variable, phrase) in [
            (wrong, "", "expected http://"),
            ("enviroment", "", "environment or off"),
            ("environment", wrong, "HTTP_PROXY is invalid"),
        ] {
            let (_, problems) = read(Some(proxy), &[("HTTP_PROXY", variable)]);
            assert!(problems.contains(phrase) && !problems.contains("hunter2"), "{problems}");
        }
    }
}
