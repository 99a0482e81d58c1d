//! Checks a program's shell completions, its man pages and the examples in them. The tests of all
//! three programs share this file.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The exit code and output of a finished command.
pub(crate) struct CommandOutput {
    pub(crate) code: Option<i32>,
    pub(crate) output: String,
    pub(crate) errors: String,
}

/// Builds a command for the program at `path`, without the caller's `SHOAL_` variables.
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

pub(crate) fn run_to_completion(command: &mut Command) -> CommandOutput {
    let output = command.output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    CommandOutput {
        code: output.status.code(),
        output: text(output.stdout),
        errors: text(output.stderr),
    }
}

/// Returns what bash offers for the last word of `line`, using the program's completion script.
pub(crate) fn bash_completions(path: &str, line: &[&str]) -> Vec<String> {
    let script = run_to_completion(&mut program(path, &["completion", "bash"]));
    assert_eq!(script.code, Some(0), "{}", script.errors);
    let (_, declaration) = script.output.split_once("complete -F ").unwrap();
    let function = declaration.split_whitespace().next().unwrap();
    let last = line.len() - 1;
    let before = line[line.len() - 2];
    let words: Vec<String> = line.iter().map(|word| format!("'{word}'")).collect();
    let query = format!(
        "{}\nCOMP_WORDS=({})\nCOMP_CWORD={last}\n{function} '{}' '{}' '{before}'\n\
         printf '%s\\n' \"${{COMPREPLY[@]}}\"\n",
        script.output,
        words.join(" "),
        line[0],
        line[last],
    );
    let result =
        run_to_completion(Command::new("bash").args(["--norc", "--noprofile", "-c", &query]));
    assert_eq!((result.code, result.errors.as_str()), (Some(0), ""), "{line:?}");
    result.output.lines().map(str::to_owned).collect()
}

/// Generates the program's man pages, and checks that each can be formatted and has examples that
/// the program accepts. Returns the names of the pages, without their section.
pub(crate) fn check_man_pages(path: &str) -> BTreeSet<String> {
    let folder = tempfile::tempdir().unwrap();
    let generated = run_to_completion(program(path, &["man"]).arg(folder.path()));
    assert_eq!(generated.code, Some(0), "{}", generated.errors);
    let name = Path::new(path).file_name().unwrap().to_str().unwrap();
    let can_format = Command::new("groff").arg("--version").output().is_ok();
    if !can_format {
        crate::skip::skip("groff is missing, so man pages are not formatted: ci/deps.sh");
    }
    let mut pages = BTreeSet::new();
    for page in fs::read_dir(folder.path()).unwrap().map(|page| page.unwrap().path()) {
        let page_name = page.file_stem().unwrap().to_str().unwrap().to_owned();
        let examples = extract_examples(name, &fs::read_to_string(&page).unwrap());
        assert!(page_name == name || !examples.is_empty(), "{page_name} has no examples");
        for words in examples {
            let words: Vec<_> = words.iter().map(String::as_str).collect();
            // With `--help` last, the program parses all other arguments but runs nothing.
            let parsed = run_to_completion(program(path, &words).arg("--help"));
            assert_eq!(parsed.code, Some(0), "{page_name}: {words:?}: {}", parsed.errors);
        }
        if can_format {
            let mut groff = Command::new("groff");
            let formatted =
                run_to_completion(groff.args(["-ww", "-man", "-Tutf8", "-P-cbou"]).arg(&page));
            assert_eq!((formatted.code, formatted.errors.as_str()), (Some(0), ""), "{page_name}");
            assert!(formatted.output.contains("SYNOPSIS"), "{page_name}: {}", formatted.output);
        }
        pages.insert(page_name);
    }
    pages
}

/// Extracts the example lines that call the program, each as a list of arguments.
fn extract_examples(name: &str, page: &str) -> Vec<Vec<String>> {
    let plain = page.replace("\\-", "-").replace("\\&", "").replace("\\e", "\\");
    let joined: String = plain.split("\\\n").map(str::trim_start).collect();
    let lines = joined.lines().filter_map(|line| {
        let line = line.strip_prefix("  ")?.trim_start_matches("source <(").trim_end_matches(')');
        line.strip_prefix(name)?.strip_prefix(' ')
    });
    lines.map(split_shell_words).collect()
}

/// Splits a line into shell words, up to the first pipe, redirection or `&`.
fn split_shell_words(line: &str) -> Vec<String> {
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
