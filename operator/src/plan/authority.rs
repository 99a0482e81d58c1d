//! Plans the rotation of the CA. Members first trust the old and the new CA, then get certificates
//! from the new one, and finally trust only the new one. No member ever refuses another.
//!
//! After each step, the metrics of all members must show a newer certificate, and no member is
//! restarted. A rotation takes some minutes, and waits for members that are not running.

use super::facts::DesiredTier;
use super::{Gate, Op, Plan, shut, supers};

/// The progress of a change of the CA.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CaRotationStage {
    /// There is one CA.
    #[default]
    Settled,
    /// Members are being made to trust the next CA too.
    Trusting,
    /// The next CA signs, and the old one is still trusted.
    Signing,
}

/// Plans the rotation of a cluster's CA. `current` is true if the newest CA is the one that the
/// spec requests. `behind` explains why some members have not applied the last step yet. One
/// rotation is completed before the next one begins.
pub fn plan(
    stage: CaRotationStage,
    current: bool,
    behind: Option<String>,
    wanted: &DesiredTier,
) -> Plan {
    let mut plan = Plan::default();
    let loaded = behind.map_or(Ok(()), |why| shut(Gate::CertificatesLoaded, why));
    match stage {
        CaRotationStage::Settled if current => {}
        CaRotationStage::Settled => plan.push_ready(Op::TrustNewCa, "spec.tls asks for another CA"),
        CaRotationStage::Trusting => {
            plan.push_gated(Op::UseNewCa, "all members must trust the new CA", loaded)
        }
        CaRotationStage::Signing => {
            let why = "all members must have certificates of the new CA";
            plan.push_gated(Op::RemoveOldCa, why, loaded);
        }
    }
    supers::hold(plan, wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_waits_for_all_members() {
        let plan = |stage, wanted: &str, behind: Option<&str>| {
            let behind = behind.map(str::to_owned);
            let plan = plan(stage, wanted == "revision 0", behind, &DesiredTier::default());
            let step = plan.steps.into_iter().next();
            step.map(|step| (step.op, step.blocked.map(|blocked| (blocked.by, blocked.detail))))
        };
        let late = || Some((Gate::CertificatesLoaded, "edge-x".to_owned()));
        for (stage, wanted, behind, step) in [
            (CaRotationStage::Settled, "revision 0", None, None),
            (CaRotationStage::Settled, "revision 0", Some("edge-x"), None),
            (CaRotationStage::Settled, "revision 1", None, Some((Op::TrustNewCa, None))),
            (CaRotationStage::Trusting, "revision 1", Some("edge-x"), Some((Op::UseNewCa, late()))),
            (CaRotationStage::Trusting, "revision 1", None, Some((Op::UseNewCa, None))),
            (
                CaRotationStage::Signing,
                "revision 1",
                Some("edge-x"),
                Some((Op::RemoveOldCa, late())),
            ),
            // A newer revision waits until this rotation is complete.
            (CaRotationStage::Signing, "revision 2", None, Some((Op::RemoveOldCa, None))),
        ] {
            assert_eq!(plan(stage, wanted, behind), step, "{stage:?} {wanted} {behind:?}");
        }
    }
}
