//! Valid and damaged files, whose content must never appear in a message.

use std::fs;

use rcgen::{CertifiedKey, generate_simple_self_signed};

use super::*;

/// Longest substring of a secret that a message may contain by chance.
const COMMON_CHARS_MAX: usize = 7;

fn generate_cert_and_key() -> (String, String) {
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed(["a.test".into()]).unwrap();
    (cert.pem(), signing_key.serialize_pem())
}

/// Whether `message` contains a substring of `text` that is long enough to reveal something.
fn leaks(message: &str, text: &str) -> bool {
    let base64: Vec<char> = text.chars().filter(|c| !c.is_whitespace() && *c != '-').collect();
    let plain = ["BEGIN", "END", "PRIVATE", "KEY", "CERTIFICATE"];
    base64.windows(COMMON_CHARS_MAX + 1).any(|part| {
        let part: String = part.iter().collect();
        message.contains(&part) && !plain.iter().any(|word| part.contains(word))
    })
}

/// Typical damage by editors, templates and copying, with the expected message.
fn damaged(pem: &str) -> Vec<(String, Vec<u8>, &'static str)> {
    let lines: Vec<&str> = pem.lines().collect();
    let body = lines[1..lines.len() - 1].concat();
    let case = |name: &str, text: String, expected| (name.to_owned(), text.into_bytes(), expected);
    let half = pem.len() / 2;
    vec![
        case("line breaks lost", lines.concat(), "lost its line breaks"),
        case("line breaks as blanks", lines.join(" "), "lost its line breaks"),
        case("line breaks as \\n", lines.join("\\n"), "lost its line breaks"),
        case("cut short", pem[..half].to_owned(), "cut short"),
        case("END lost", lines[..lines.len() - 1].join("\n"), "cut short"),
        case("BEGIN lost", lines[1..].join("\n"), "not a PEM file"),
        case("indented", format!("  {}", lines.join("\n  ")), "at the start of its line"),
        case("quoted", format!("\"{pem}\""), "at the start of its line"),
        case("a character lost", pem.replacen(&body[4..9], &body[4..8], 1), "write the file again"),
        case("another character", pem.replacen(&body[4..9], "!", 1), "line 2, has damaged base64"),
        case("a line lost", [lines[0], lines[1], lines[lines.len() - 1]].join("\n"), "cut short"),
        case("the body alone", body.clone(), "not a PEM file"),
        case("nothing", String::new(), "is empty"),
        ("binary".to_owned(), vec![0x30, 0x82, 0, 1, 0xff], "is not text"),
    ]
}

#[test]
fn damaged_files_are_explained_and_never_quoted() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file.pem");
    let (cert, key) = generate_cert_and_key();
    for pem in [&cert, &key] {
        for (name, bytes, expected) in damaged(pem) {
            fs::write(&path, &bytes).unwrap();
            let file = SecretFile::read(&path).unwrap();
            let found = [
                file.certificates().err().map(|error| error.to_string()),
                file.private_key().err().map(|error| error.to_string()),
                file.single_word().err().map(|error| error.to_string()),
                Some(format!(
                    "{file:?} {:?} {:?}",
                    file.certificates().err(),
                    file.single_word().err()
                )),
            ];
            let messages: Vec<String> = found.into_iter().flatten().collect();
            assert!(messages.iter().any(|text| text.contains(expected)), "{name}: {messages:#?}");
            assert!(messages[0].contains("file.pem"), "{name}: {messages:#?}");
            assert!(!messages.iter().any(|text| leaks(text, pem)), "{name}: {messages:#?}");
        }
    }
}

#[test]
fn harmless_differences_are_read() {
    let (cert, key) = generate_cert_and_key();
    let path = Path::new("a");
    let folder = tempfile::tempdir().unwrap();
    let marked = folder.path().join("marked");
    fs::write(&marked, format!("\u{feff}{key}")).unwrap();
    assert!(SecretFile::read(&marked).unwrap().private_key().is_ok());
    let wide = "\u{feff}s3cret\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    fs::write(&marked, wide.collect::<Vec<_>>()).unwrap();
    assert_eq!(SecretFile::read(&marked).unwrap().single_word().unwrap(), "s3cret", "UTF-16");
    let read = |text: String| SecretFile::from_bytes(path, text.into_bytes());
    let expected = read(key.clone()).private_key().unwrap();
    let variants = [
        key.replace('\n', "\r\n"),
        key.replace('\n', "\r"),
        format!("Bag Attributes\n    friendlyName: a\n{key}"),
        format!("{cert}{key}"),
        format!(
            "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n{key}"
        ),
        format!("{key}{}", generate_cert_and_key().1),
    ];
    for text in variants {
        assert_eq!(read(text.clone()).private_key().unwrap(), expected, "{text}");
    }
    assert_eq!(read(format!("{cert}\n{cert}")).certificates().unwrap().len(), 2);
    assert_eq!(read(cert).private_key().unwrap_err().fault, SecretFault::NoKey);
    assert_eq!(read(key).certificates().unwrap_err().fault, SecretFault::NoCertificate);
    let locked = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----";
    assert_eq!(read(locked.to_owned()).private_key().unwrap_err().fault, SecretFault::Encrypted);
    assert_eq!(read(" word\r\n".to_owned()).single_word().unwrap(), "word");
}

#[test]
fn secret_given_instead_of_a_path_is_not_shown() {
    let folder = tempfile::tempdir().unwrap();
    let below = |name: &str| folder.path().join(name);
    for name in ["none", "missing.pem", "deeper/key.pem"] {
        assert_eq!(display_path(&below(name)), below(name).display().to_string());
    }
    let secret = "0123456789abcdef0123456789abcdef";
    for path in [below(secret), PathBuf::from(secret), below(&format!("ab/{secret}"))] {
        let message = SecretFile::read(&path).unwrap_err().to_string();
        assert!(!leaks(&message, secret), "{message}");
        assert!(message.contains("not shown"), "{message}");
    }
}

#[test]
fn a_token_is_one_word() {
    let header = |text: &str| {
        let variable = |_: &str| Some(text.to_owned());
        bearer(None, "SHOAL_TOKEN", variable)
    };
    assert_eq!(header("s3cret\n").unwrap().unwrap(), "Bearer s3cret");
    assert!(header("s3cret").unwrap().unwrap().is_sensitive());
    assert_eq!(header(" ").unwrap(), None);
    let message = header("s3cret\nmore").unwrap_err().to_string();
    assert!(message.contains("one word") && !message.contains("s3cret"), "{message}");
}

proptest::proptest! {
    #[test]
    fn any_bytes_are_read_or_refused(
        bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..300),
        label in "[A-Z ]{0,12}",
    ) {
        let mut text = format!("-----BEGIN {label}-----\n").into_bytes();
        text.extend(&bytes);
        for bytes in [bytes, text] {
            let file = SecretFile::from_bytes(Path::new("a"), bytes);
            let _ = (file.certificates(), file.private_key(), file.single_word().map(str::len));
        }
    }
}
