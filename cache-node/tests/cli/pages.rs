//! What each program of the workspace has beside its commands: completions, man pages, and examples
//! that it understands. The tests of all three programs share this file.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

/// What a command said, and how it ended.
pub(crate) struct Done {
    pub(crate) code: Option<i32>,
    pub(crate) output: String,
    pub(crate) errors: String,
}

/// The program at `path`, with nothing of the caller's configuration in it.
pub(crate) fn program(path: &str, args: &[&str]) -> Command {
    let mut command = Command::new(path);
    for (variable, _) in std::env::vars_os() {
        if variable.to_string_lossy().starts_with("SHOAL_") {
            command.env_remove(variable);
        }
    }
    command.args(args);
    command
}

pub(crate) fn done(command: &mut Command) -> Done {
    let output = command.output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    Done { code: output.status.code(), output: text(output.stdout), errors: text(output.stderr) }
}

/// What bash offers for a line whose last word is being written, by the program's own script.
pub(crate) fn offered(path: &str, line: &[&str]) -> Vec<String> {
    let script = done(&mut program(path, &["completion", "bash"]));
    assert_eq!(script.code, Some(0), "{}", script.errors);
    let (_, named) = script.output.split_once("complete -F ").unwrap();
    let function = named.split_whitespace().next().unwrap();
    let (last, before) = (line.len() - 1, line[line.len() - 2]);
    let words: Vec<String> = line.iter().map(|word| format!("'{word}'")).collect();
    let ask = format!(
        "{}\nCOMP_WORDS=({})\nCOMP_CWORD={last}\n{function} '{}' '{}' '{before}'\n\
         printf '%s\\n' \"${{COMPREPLY[@]}}\"\n",
        script.output,
        words.join(" "),
        line[0],
        line[last],
    );
    let told = done(Command::new("bash").args(["--norc", "--noprofile", "-c", &ask]));
    assert_eq!((told.code, told.errors.as_str()), (Some(0), ""), "{line:?}");
    told.output.lines().map(str::to_owned).collect()
}

/// Has the program write its man pages, and fails unless each formats and has examples that the
/// program understands. The pages' names, without their section.
pub(crate) fn checked_pages(path: &str) -> BTreeSet<String> {
    let folder = tempfile::tempdir().unwrap();
    let made = done(program(path, &["man"]).arg(folder.path()));
    assert_eq!(made.code, Some(0), "{}", made.errors);
    let name = Path::new(path).file_name().unwrap().to_str().unwrap();
    let can_format = Command::new("groff").arg("--version").output().is_ok();
    if !can_format {
        crate::skip::skip("groff is missing, so man pages are not formatted: ci/deps.sh");
    }
    let mut pages = BTreeSet::new();
    for page in fs::read_dir(folder.path()).unwrap().map(|page| page.unwrap().path()) {
        let of = page.file_stem().unwrap().to_str().unwrap().to_owned();
        let examples = examples(name, &fs::read_to_string(&page).unwrap());
        assert!(of == name || !examples.is_empty(), "{of} has no examples");
        for words in examples {
            let words: Vec<_> = words.iter().map(String::as_str).collect();
            // Everything before that flag is read, and nothing is done.
            let understood = done(program(path, &words).arg("--help"));
            assert_eq!(understood.code, Some(0), "{of}: {words:?}: {}", understood.errors);
        }
        if can_format {
            let mut groff = Command::new("groff");
            let formatted = done(groff.args(["-ww", "-man", "-Tutf8", "-P-cbou"]).arg(&page));
            assert_eq!((formatted.code, formatted.errors.as_str()), (Some(0), ""), "{of}");
            assert!(formatted.output.contains("SYNOPSIS"), "{of}: {}", formatted.output);
        }
        pages.insert(of);
    }
    pages
}

/// The program's own lines among a page's examples, as words after its name.
fn examples(name: &str, page: &str) -> Vec<Vec<String>> {
    let plain = page.replace("\\-", "-").replace("\\&", "").replace("\\e", "\\");
    let joined: String = plain.split("\\\n").map(str::trim_start).collect();
    let lines = joined.lines().filter_map(|line| {
        let line = line.strip_prefix("  ")?.trim_start_matches("source <(").trim_end_matches(')');
        line.strip_prefix(name)?.strip_prefix(' ')
    });
    lines.map(words).collect()
}

/// A line's words as a shell has them, up to where it goes on with something else.
fn words(line: &str) -> Vec<String> {
    let plain = line.split("  ").next().unwrap_or(line);
    let mut words = Vec::new();
    for (at, part) in plain.split('\'').enumerate() {
        match at % 2 {
            1 => words.push(part.to_owned()),
            _ => words.extend(part.split_whitespace().map(str::to_owned)),
        }
    }
    words.into_iter().take_while(|word| !["|", ">", "&", "&&"].contains(&word.as_str())).collect()
}
