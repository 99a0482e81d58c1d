//! Tests how origins may interpret a client's path.

use proptest::prelude::*;

use super::*;

fn is_public(target: &str) -> bool {
    PathReadings::new(target).is_under(["/pub/"])
}

#[test]
fn ordinary_names_stay_in_their_folder() {
    for name in [
        "a.css?back=/../x",
        "Qu%C3%A9%20pasa%3F.html",
        "%E4%B8%BA%E4%BB%80%E4%B9%88%EF%BC%9F.html",
        "入力／出力.html",
        "compare/main...feature%2Fx",
        "caf%E9%20%231%20(50%25%3B%20a%2Bb).jpg",
        "a;jsessionid=1",
        "a//b/./c/../d",
        "..a/b../c++",
        "time=10%253A30",
    ] {
        assert!(is_public(&format!("/pub/{name}")), "{name}");
    }
}

#[test]
fn no_spelling_of_a_parent_folder_stays_inside() {
    for name in [
        "..",
        "../x",
        "%2e%2E/x",
        "..%2fx",
        "%252e%252e%252fx",
        "%25252525252e./x",
        "..\\x",
        "..%5Cx",
        "..;a/x",
        "..%3Ba/x",
        "..%20/x",
        "..+/x",
        ".%09./x",
        "..%00/x",
        "%c0%ae%c0%ae/x",
        ".%ff./x",
        "%u002e%u002e/x",
        "\u{ff0e}\u{ff0e}\u{ff0f}x",
        "\u{2025}/x",
        "/../x",
        ";a/../x",
        "a%2Fb/../../x",
        "a/..%2F..%2Fx",
        "../../pub/x",
    ] {
        assert!(!is_public(&format!("/pub/{name}")), "{name}");
    }
}

#[test]
fn a_suffix_must_survive_every_truncation() {
    let images = [PathPattern::Glob("*.jpg".to_owned())];
    assert!(PathReadings::new("/a%20b.jpg").all(&images));
    for target in ["/me;.jpg", "/me%3F.jpg", "/me%23.jpg", "/me%00.jpg", "/me%0A.jpg"] {
        assert!(!PathReadings::new(target).all(&images), "{target}");
    }
}

#[test]
fn an_encoded_prefix_covers_its_decoded_readings() {
    assert!(PathReadings::new("/caf%c3%a9%201/a%2Fb/c").is_under(["/café%201/a%2Fb/"]));
}

#[test]
fn a_folder_with_several_readings_covers_its_files() {
    for folder in ["/動画（1）/", "/R.E.M./", "/C%23/", "/proxy/https://example.com/"] {
        let is_inside = |name| PathReadings::new(&format!("{folder}{name}")).is_under([folder]);
        assert!(is_inside("a.ts") && !is_inside("..%2FCa.ts"), "{folder}");
    }
}

#[test]
fn a_path_with_too_many_readings_satisfies_no_rule() {
    let target = format!("/pub/{}", "a%3F".repeat(2_000));
    assert!(!is_public(&target) && PathReadings::new(&target).may_leave_root());
}

proptest! {
    /// The shortcut for plain paths skips no reading.
    #[test]
    fn a_plain_path_has_one_reading(path in "(/[a.+;%2 \\\\]{0,3}){1,3}") {
        let mut readings = PathReadings::new(&path);
        let count = readings.others.len();
        readings.add_all();
        prop_assert!(readings.is_incomplete || readings.others.len() == count);
    }
}
