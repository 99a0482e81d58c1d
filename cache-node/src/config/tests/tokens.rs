//! Tests the admin tokens in configuration files.

use std::fs;

use super::*;

#[test]
fn tokens_are_hashes_with_scopes() {
    let written = ConfigFixture::new();
    let secret = "0123456789abcdef0123456789abcdef";
    fs::write(written.file().with_file_name("token"), format!("{secret}\n")).unwrap();
    let tables = "[[admin.tokens]]\nname = \"ci\"\nfile = \"token\"\n\
                  scopes = [\"purge:site=docs\", \"read\"]\n[[admin.tokens]]\nname = \"hash\"\n\
                  sha256 = \"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad\"\n\
                  scopes = [\"*\"]\n[[site]]";
    let config = written.with("[[site]]", tables).load(&[]).unwrap();
    let tokens = config.admin.tokens;
    assert_eq!(tokens.caller(secret.as_bytes()).unwrap().name, "ci");
    assert_eq!(tokens.caller(b"abc").unwrap().name, "hash");
    assert!(ConfigFixture::new().load(&[]).unwrap().admin.tokens.is_empty());
}

#[test]
fn token_errors_do_not_show_secrets() {
    let table = [
        ("name = \"a\"\nscopes = [\"*\"]", "\"a\" has neither sha256 nor file"),
        (
            "name = \"a\"\nsha256 = \"s3cret\"\nscopes = [\"*\"]",
            "admin.tokens.sha256 is not a hash",
        ),
        ("name = \"a\"\nfile = \"none\"\nscopes = [\"*\"]", "a readable file"),
        ("name = \"a\"\nfile = \"shoal.toml\"\nscopes = [\"*\"]", "one word of 32 to 512 bytes"),
        ("name = \"a\"\nfiel = \"x\"\nscopes = [\"*\"]", "did you mean admin.tokens.file?"),
        ("name = \"a\"\nscopes = \"*\"", "admin.tokens.scopes has the wrong type"),
    ];
    for (token, expected) in table {
        let tables = format!("[[admin.tokens]]\n{token}\n[[site]]");
        let faults = ConfigFixture::new().with("[[site]]", &tables).faults();
        assert!(faults.iter().any(|fault| fault.contains(expected)), "{expected}\n{faults:#?}");
        assert!(!faults.iter().any(|fault| fault.contains("s3cret")), "{faults:#?}");
    }
    let hash = "0".repeat(64);
    let with_scope = |scope: &str| {
        let token = format!("name = \"a\"\nsha256 = \"{hash}\"\nscopes = [{scope:?}]\n");
        ConfigFixture::new().with("[[site]]", &format!("[[admin.tokens]]\n{token}[[site]]"))
    };
    assert!(
        with_scope("purg").faults()[0].contains("admin.tokens.scopes has \"purg\"; did you mean")
    );
    let twice = with_scope("read");
    let table =
        format!("[[admin.tokens]]\nname = \"a\"\nsha256 = \"{hash}\"\nscopes = []\n[[site]]");
    assert!(twice.with("[[site]]", &table).faults()[0].contains("a unique name"));
}
