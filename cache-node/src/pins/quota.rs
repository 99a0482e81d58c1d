//! PURE. Checks that the nodes could keep a pin if it were the only one. The index checks it
//! against the other pins.

use shoal_proto::limits::PINNED_OBJECTS_MAX;
use shoal_proto::units::format_size;

use crate::admin::ControlError;

/// The shares of the quota of the nodes that can keep pins now.
#[derive(Clone, Debug)]
pub(super) struct PinQuota {
    /// In bytes, the largest first; none is 0.
    shares: Vec<u64>,
}

impl PinQuota {
    pub(super) fn new(shares: impl IntoIterator<Item = u64>) -> Self {
        let mut shares: Vec<_> = shares.into_iter().filter(|bytes| *bytes > 0).collect();
        shares.sort_unstable_by(|left, right| right.cmp(left));
        Self { shares }
    }

    pub(super) fn count_nodes(&self) -> usize {
        self.shares.len()
    }

    pub(super) fn total_bytes(&self) -> u64 {
        self.shares.iter().sum()
    }

    /// Checks a pin of objects with these sizes, where 0 stands for an unknown size.
    pub(super) fn check_pin(&self, sizes: &[u64], copies: usize) -> Result<(), ControlError> {
        let objects = sizes.len();
        let nodes = self.count_nodes();
        if !(1..=PINNED_OBJECTS_MAX).contains(&(objects as u64)) {
            let remedy = format!("select 1 to {PINNED_OBJECTS_MAX} objects");
            return Err(ControlError::invalid(format!("the name has {objects} objects"), remedy));
        }
        if copies > nodes {
            let message = format!("copies is {copies}, and {nodes} nodes can keep pins");
            let remedy = "use fewer copies, or add nodes; nodes that are down, draining, of \
                          release 0.1, or have store.pin_percent = 0 do not count";
            return Err(ControlError::invalid(message, remedy));
        }
        // A node keeps at most one copy, however large its share is.
        let bytes = sizes.iter().fold(0_u64, |sum, bytes| sum.saturating_add(*bytes));
        let usable_bytes: u64 = self.shares.iter().map(|share| bytes.min(*share)).sum();
        let needed_bytes = bytes.saturating_mul(copies as u64);
        if needed_bytes > usable_bytes {
            let needed = format_size(needed_bytes);
            let usable = format_size(usable_bytes);
            let message = format!(
                "the pin needs {needed} for all its copies, and the quota has room for {usable}"
            );
            let remedy = "pin less or with fewer copies, add nodes, or raise store.pin_percent";
            return Err(ControlError::conflict(message, remedy));
        }
        self.check_object(sizes.iter().copied().max().unwrap_or(0), copies)
    }

    /// Checks that enough nodes could keep an object: it is not divided among nodes.
    pub(super) fn check_object(&self, bytes: u64, copies: usize) -> Result<(), ControlError> {
        let bytes_max = self.shares.get(copies.saturating_sub(1)).copied().unwrap_or(0);
        if bytes <= bytes_max {
            return Ok(());
        }
        let size = format_size(bytes);
        let size_max = format_size(bytes_max);
        let message = format!(
            "an object has {size}, and with copies = {copies} a pinned object may have {size_max}"
        );
        let remedy = "raise store.budget or store.pin_percent, or leave the object out";
        Err(ControlError::conflict(message, remedy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unpinning_is_no_remedy_for_a_pin_that_does_not_fit_alone() {
        let error = PinQuota::new([10]).check_pin(&[6, 6], 1).unwrap_err();
        assert!(!error.remedy.contains("unpin"), "{error:?}");
    }

    fn check(sizes: &[u64], copies: usize, shares: &[u64]) -> Result<(), String> {
        PinQuota::new(shares.to_vec()).check_pin(sizes, copies).map_err(|error| error.message)
    }

    #[test]
    fn one_large_node_cannot_keep_several_copies() {
        assert_eq!(check(&[20; 5], 2, &[100, 50, 50]), Ok(()));
        let refused = check(&[20; 5], 2, &[1_000, 50]).unwrap_err();
        assert!(refused.contains("needs 200 B") && refused.ends_with("150 B"), "{refused}");
        assert!(check(&[20; 5], 3, &[1_000, 1_000, 0]).unwrap_err().contains("2 nodes"));
        assert!(check(&[], 1, &[1_000]).is_err());
    }

    #[test]
    fn every_copy_of_an_object_must_fit_one_node() {
        assert_eq!(check(&[1, 60], 1, &[50, 100, 50]), Ok(()));
        let refused = check(&[1, 60], 2, &[50, 100, 50]).unwrap_err();
        assert!(refused.contains("has 60 B") && refused.ends_with("50 B"), "{refused}");
    }
}
