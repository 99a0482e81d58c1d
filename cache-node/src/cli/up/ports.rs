//! Whether every port of a plan is free: found by taking each for a moment.

use std::net::TcpListener;

use super::plan::Plan;
use crate::cli::exit::Failure;

/// Most taken ports that are named.
const NAMED_MAX: usize = 2;

/// Checks all listeners of `plan`.
///
/// # Errors
/// Names the ports that are taken, and whose they were to be.
pub(super) fn all_free(plan: &Plan) -> Result<(), Failure> {
    let mut held = Vec::new();
    let mut taken = Vec::new();
    for (address, whose) in plan.listeners() {
        match TcpListener::bind(address) {
            Ok(listener) => held.push(listener),
            Err(error) => taken.push(format!("port {} ({whose}): {error}", address.port())),
        }
    }
    if taken.is_empty() {
        return Ok(());
    }
    let more = taken.len().saturating_sub(NAMED_MAX);
    taken.truncate(NAMED_MAX);
    let rest = if more == 0 { String::new() } else { format!("; and {more} more ports") };
    Err(Failure::run(format!(
        "{}{rest}\nDoes another `shoal up` run? Stop it, or give this one another --base-port \
         (now {}).",
        taken.join("; "),
        plan.base_port
    )))
}

#[cfg(test)]
mod tests {
    use super::super::UpArgs;
    use super::*;

    #[test]
    fn a_taken_port_is_named_with_its_use() {
        // Below the ports that the system gives to connections, and where nobody else has one.
        let refused = (17_200..17_500).step_by(10).find_map(|base_port| {
            let holder = TcpListener::bind(("127.0.0.1", base_port)).ok()?;
            let options = UpArgs { base_port: Some(base_port), ..UpArgs::default() };
            let refused = all_free(&Plan::new(&options, None).unwrap()).unwrap_err();
            drop(holder);
            (!refused.text().contains(';')).then_some((base_port, refused))
        });
        let (base_port, refused) = refused.unwrap();
        assert_eq!(refused.code(), crate::cli::exit::FAILED);
        let text = refused.text();
        assert!(text.contains(&format!("port {base_port} (edge of node-0)")), "{text}");
        assert!(text.contains("--base-port"), "{text}");
    }
}
