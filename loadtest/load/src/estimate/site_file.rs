//! Reads the sites of `--site`: one site, a list, a member's configuration, or the output of
//! `shoal site list --json`. The nodes' own code expands presets and validates each site.

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use serde_json::Value;
use shoal_base::input;
use shoal_definition::definition;
use shoal_http::site::{SiteConfig, Sites};

/// Largest file, in bytes.
const FILE_BYTES_MAX: u64 = 8 << 20;

pub(super) fn read_sites(path: &Path) -> Result<Sites> {
    let read = || parse_sites(&input::read_text(path, FILE_BYTES_MAX)?);
    read().with_context(|| format!("--site {}", path.display()))
}

pub(super) fn parse_sites(text: &str) -> Result<Sites> {
    // The error's `Display` quotes the line, and a configuration file may hold secrets.
    let document: Value =
        serde_json::from_str(text).or_else(|_| toml::from_str(text)).map_err(|error| {
            let before = text.get(..error.span().map_or(0, |span| span.start)).unwrap_or_default();
            anyhow!(
                "line {}: neither JSON nor TOML: {}",
                before.split('\n').count(),
                error.message()
            )
        })?;
    let sites = document.get("site").or(document.get("sites")).unwrap_or(&document);
    let sites = sites.as_array().map_or(std::slice::from_ref(sites), Vec::as_slice);
    Sites::new(sites.iter().map(parse_site).collect::<Result<_>>()?).map_err(|errors| {
        anyhow!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
    })
}

fn parse_site(site: &Value) -> Result<SiteConfig> {
    let mut keys = site.as_object().cloned().unwrap_or_default();
    let Some(Value::String(name)) = keys.remove("name") else {
        bail!("a site has no name; write name = \"...\"");
    };
    keys.retain(|key, _| !matches!(key.as_str(), "revision" | "source"));
    definition::read(&name, &Value::Object(keys)).map_err(|faults| {
        let lines = faults.iter().map(|it| format!("site {name:?}: {}: {}", it.field, it.remedy));
        anyhow!(lines.collect::<Vec<_>>().join("\n"))
    })
}
