//! PURE. What responses were like lately, key by key: requests for what cannot be shared go to the
//! origin at once, in parallel, instead of waiting for one another.
//!
//! Invariants: an entry only saves waiting; what may be stored or served is decided by each response
//! alone. The number of entries is bounded.

use shoal_proto::ObjectKey;

use crate::generations::Generations;

/// Most keys in one of two generations.
const KEYS_MAX: usize = 32_768;
/// How long a key is remembered at most, in milliseconds.
const REMEMBERED_MS: u64 = 120_000;

/// A hash of a request's cookies and credentials.
pub(super) type User = [u8; 32];

/// Stands for all users: two in a row got responses of their own.
const ALL_USERS: User = [0; 32];

/// What a key's last response from the origin was like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    /// No other request can use it.
    Unshared,
    /// It was for this user alone.
    Personal(User),
    /// It can be shared, but the client had a copy already: the next request fetches all of it.
    Shared,
}

/// The last response of each key.
#[derive(Default)]
pub(super) struct Recent(Generations<ObjectKey, (Use, u64), KEYS_MAX>);

impl Recent {
    /// Remembers what a response was like.
    pub(super) fn note(&mut self, now_ms: u64, key: ObjectKey, used: Use) {
        // One user's answer says nothing about others: an editor may be among many guests with cookies.
        let used = match (used, self.get(now_ms, &key)) {
            (Use::Personal(user), Some(Use::Personal(other))) if other != user => {
                Use::Personal(ALL_USERS)
            }
            (Use::Personal(_), Some(Use::Unshared)) => Use::Unshared,
            _ => used,
        };
        self.0.sweep(|(_, until_ms)| now_ms < *until_ms);
        self.0.insert(key, (used, now_ms + REMEMBERED_MS));
    }

    /// The key's response is stored: what was known of it has lost its use.
    pub(super) fn forget(&mut self, key: &ObjectKey) {
        self.0.remove(key);
    }

    /// Whether a request gets a response that is for it alone, as far as is known.
    pub(super) fn is_unshared(&self, now_ms: u64, key: &ObjectKey, user: Option<User>) -> bool {
        match self.get(now_ms, key) {
            Some(Use::Unshared) => true,
            Some(Use::Personal(known)) => {
                user.is_some_and(|user| [user, ALL_USERS].contains(&known))
            }
            Some(Use::Shared) | None => false,
        }
    }

    /// Whether the key's response can be shared, and is to be fetched whole although the client has it.
    pub(super) fn is_shared(&self, now_ms: u64, key: &ObjectKey) -> bool {
        self.get(now_ms, key) == Some(Use::Shared)
    }

    fn get(&self, now_ms: u64, key: &ObjectKey) -> Option<Use> {
        let known = self.0.get(key);
        known.filter(|(_, until_ms)| now_ms < *until_ms).map(|(used, _)| *used)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u64) -> ObjectKey {
        ObjectKey::new(*blake3::hash(&n.to_le_bytes()).as_bytes())
    }

    #[test]
    fn one_users_answer_concerns_nobody_else() {
        let mut recent = Recent::default();
        let [ann, bob, dan] = [[1; 32], [2; 32], [3; 32]];
        let unshared = |recent: &Recent, now_ms| {
            [Some(ann), Some(dan), None].map(|user| recent.is_unshared(now_ms, &key(1), user))
        };
        recent.note(0, key(1), Use::Personal(ann));
        assert_eq!(unshared(&recent, 1), [true, false, false]);
        recent.note(0, key(1), Use::Personal(bob));
        assert_eq!(unshared(&recent, 1), [true, true, false]);
        recent.note(0, key(1), Use::Unshared);
        assert_eq!(unshared(&recent, REMEMBERED_MS - 1), [true; 3]);
        assert_eq!(unshared(&recent, REMEMBERED_MS), [false; 3], "forgotten in time");
        recent.note(0, key(1), Use::Shared);
        assert!(recent.is_shared(1, &key(1)) && unshared(&recent, 1) == [false; 3]);
        recent.forget(&key(1));
        assert!(!recent.is_shared(1, &key(1)));
    }
}
