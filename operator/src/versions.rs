//! PURE. Compares the versions of the operator and of members. They work together if they are at
//! most one minor version apart, as during an upgrade. A larger skew is reported but not refused,
//! because the operator must be able to finish a half-done upgrade by two minor versions.

/// This version: that of the crates, unless the build sets `SHOAL_VERSION`.
pub const VERSION: &str = match option_env!("SHOAL_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

/// The maximum difference in minor versions between the operator and members.
const MINOR_SKEW_MAX: u64 = 1;

/// Describes a member whose version is too far from the operator's version `own`, and the remedy.
/// Versions that are not `MAJOR.MINOR...` are ignored.
pub fn skew<'a>(
    own: &str,
    members: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Option<String> {
    let (major, minor) = parse(own)?;
    let is_far = |(m, n): (u64, u64)| m != major || n.abs_diff(minor) > MINOR_SKEW_MAX;
    let (name, version) =
        members.into_iter().find(|(_, version)| parse(version).is_some_and(is_far))?;
    let first = if parse(version) < parse(own) { "the members" } else { "the operator" };
    Some(format!(
        "{name} is of version {version} and the operator of {own}: only neighbouring minor versions \
         are tested together; upgrade {first} first, one minor version at a time"
    ))
}

/// The lowest version. One that is not `MAJOR.MINOR...` is lower than all others.
pub fn lowest<'a>(versions: impl Iterator<Item = &'a String>) -> Option<&'a String> {
    versions.min_by_key(|version| {
        // Build metadata after `+` does not affect the order.
        let plain = version.split('+').next().unwrap_or_default();
        let (release, early) = plain.split_once('-').unwrap_or((plain, ""));
        let patch = release.split('.').nth(2).and_then(|patch| patch.parse::<u64>().ok());
        (parse(version), patch, early.is_empty(), early.to_owned())
    })
}

fn parse(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.trim_start_matches('v').split(['.', '-', '+']);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn skew_message(own: &str, member: &str) -> Option<String> {
        let name = "edge-x".to_owned();
        let version = member.to_owned();
        skew(own, [(&name, &version)])
    }

    #[test]
    fn versions_are_compared_numerically() {
        let lowest_of = |all: &[&str]| {
            let all: Vec<String> = all.iter().map(|&it| it.to_owned()).collect();
            lowest(all.iter()).cloned()
        };
        assert_eq!(lowest_of(&["0.10.0", "0.9.1", "0.9.12"]).as_deref(), Some("0.9.1"));
        assert_eq!(lowest_of(&["1.0.0", "1.0.0-rc.1"]).as_deref(), Some("1.0.0-rc.1"));
        assert_eq!(lowest_of(&["0.1.12+1a2b", "0.1.2+3c4d"]).as_deref(), Some("0.1.2+3c4d"));
        assert_eq!(lowest_of(&[]), None);
    }

    #[test]
    fn skew_above_one_minor_version_is_reported_with_a_remedy() {
        for (own, member) in [("0.2.0", "0.1.9"), ("0.2.0", "0.3.0-rc.1"), ("1.4.0", "v1.4.7")] {
            assert_eq!(skew_message(own, member), None, "{own} {member}");
        }
        assert_eq!(skew_message("0.2.0", "latest"), None, "not a comparable version");
        let old = skew_message("0.3.0", "0.1.0").unwrap();
        assert!(old.contains("edge-x is of version 0.1.0") && old.contains("upgrade the members"));
        assert!(skew_message("0.1.0", "0.3.0").unwrap().contains("upgrade the operator"));
        assert!(skew_message("1.0.0", "0.9.0").is_some(), "another major version");
    }
}
