//! Describes the hardware and operating system that affect the results. Host names and addresses
//! are left out, because reports get shared.

use std::{env::consts::ARCH, fs, num::NonZero, thread};

use procfs::{Current, Meminfo};
use schemars::JsonSchema;
use serde::Serialize;

/// The hardware and operating system that affect the results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Machine {
    /// The CPU model; null if the kernel does not report it.
    pub cpu: Option<String>,
    /// Processors that this process may use.
    pub cpus: usize,
    /// Total memory; null if the kernel does not report it.
    pub memory_bytes: Option<u64>,
    /// The kernel's name and release.
    pub kernel: String,
    /// The operating system's name; null if unknown.
    pub system: Option<String>,
}

/// Describes this machine.
pub fn describe() -> Machine {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let of_kernel = |name: &str| read(&format!("/proc/sys/kernel/{name}")).trim().to_owned();
    Machine {
        cpu: field(&read("/proc/cpuinfo"), "model name", ':'),
        cpus: thread::available_parallelism().map_or(1, NonZero::get),
        memory_bytes: Meminfo::current().ok().map(|memory| memory.mem_total),
        kernel: format!("{} {} {ARCH}", of_kernel("ostype"), of_kernel("osrelease")),
        system: field(&read("/etc/os-release"), "PRETTY_NAME", '='),
    }
}

/// The value of the first line `name SEPARATOR value`.
fn field(text: &str, name: &str, separator: char) -> Option<String> {
    let value = text.lines().find_map(|line| {
        let (key, value) = line.split_once(separator)?;
        (key.trim() == name).then(|| value.trim().trim_matches('"').to_owned())
    });
    value.filter(|value| !value.is_empty())
}

/// Joins arguments into a command line, quoted for a POSIX shell.
pub fn shell_quote(words: impl Iterator<Item = String>) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:,@%+".contains(c);
    let quoted = words.map(|word| {
        if !word.is_empty() && word.chars().all(plain) {
            word
        } else {
            format!("'{}'", word.replace('\'', "'\\''"))
        }
    });
    quoted.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_returns_the_named_value_unless_empty() {
        let text = "processor : 0\nmodel name\t: A CPU\nNAME=\"x\"\nempty :\n";
        assert_eq!(field(text, "model name", ':').as_deref(), Some("A CPU"));
        assert_eq!(field(text, "NAME", '=').as_deref(), Some("x"));
        assert_eq!((field(text, "empty", ':'), field(text, "none", ':')), (None, None));
    }

    #[test]
    fn this_machine_reports_cpus_kernel_and_memory() {
        let machine = describe();
        assert!(machine.cpus > 0 && machine.kernel.starts_with("Linux"), "{machine:?}");
        assert!(machine.memory_bytes.is_some_and(|bytes| bytes > 1 << 20), "{machine:?}");
    }

    #[test]
    fn shell_quote_escapes_spaces_quotes_and_empty_arguments() {
        let words = ["run", "--edge=http://a:1", "two words", "it's", ""].map(str::to_owned);
        assert_eq!(
            shell_quote(words.into_iter()),
            "run --edge=http://a:1 'two words' 'it'\\''s' ''"
        );
    }
}
