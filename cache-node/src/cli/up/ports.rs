//! Checks that all ports of a plan are free, by binding each briefly.

use std::net::TcpListener;

use super::plan::LocalClusterPlan;
use crate::cli::exit::CliError;

/// Most ports in use that the error lists.
const NAMED_MAX: usize = 2;

/// Checks all listeners of `plan`.
///
/// # Errors
/// Lists the ports that are in use, and what each is needed for.
pub(super) fn check_all_free(plan: &LocalClusterPlan) -> Result<(), CliError> {
    let mut held = Vec::new();
    let mut taken = Vec::new();
    for (address, purpose) in plan.listeners() {
        match TcpListener::bind(address) {
            Ok(listener) => held.push(listener),
            Err(error) => taken.push(format!("port {} ({purpose}): {error}", address.port())),
        }
    }
    if taken.is_empty() {
        return Ok(());
    }
    let more = taken.len().saturating_sub(NAMED_MAX);
    taken.truncate(NAMED_MAX);
    let rest = if more == 0 { String::new() } else { format!("; and {more} more ports") };
    Err(CliError::run(format!(
        "{}{rest}\nIs another `shoal up` running? Stop it, or give this one another --base-port \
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
        // Below the ephemeral ports, in a range that no other test uses.
        let refused = (17_200..17_500).step_by(10).find_map(|base_port| {
            let holder = TcpListener::bind(("127.0.0.1", base_port)).ok()?;
            let options = UpArgs { base_port: Some(base_port), ..UpArgs::default() };
            let refused =
                check_all_free(&LocalClusterPlan::new(&options, None).unwrap()).unwrap_err();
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
