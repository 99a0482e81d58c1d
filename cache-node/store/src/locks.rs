//! Takes locks without regard to poisoning, since no holder panics while its data is inconsistent.

use std::sync::{
    Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError,
    TryLockResult,
};

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    #[cfg(test)]
    taken::record(mutex, true);
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn read<T>(locked: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    #[cfg(test)]
    taken::record(locked, false);
    locked.read().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn write<T>(locked: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    #[cfg(test)]
    taken::record(locked, true);
    locked.write().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn try_lock<T>(mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    ignore_poison(mutex.try_lock())
}

pub(super) fn try_read<T>(locked: &RwLock<T>) -> Option<RwLockReadGuard<'_, T>> {
    ignore_poison(locked.try_read())
}

pub(super) fn try_write<T>(locked: &RwLock<T>) -> Option<RwLockWriteGuard<'_, T>> {
    ignore_poison(locked.try_write())
}

fn ignore_poison<G>(tried: TryLockResult<G>) -> Option<G> {
    match tried {
        Ok(guard) => Some(guard),
        Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    }
}

/// Lists the locks for which a thread may have to wait.
#[cfg(test)]
pub(super) mod taken {
    use std::cell::RefCell;

    /// A lock's address, and whether it was taken exclusively.
    pub(crate) type TakenLock = (usize, bool);

    thread_local! {
        static TAKEN: RefCell<Option<Vec<TakenLock>>> = const { RefCell::new(None) };
    }

    pub(super) fn record<L>(lock: &L, is_exclusive: bool) {
        let taken = (std::ptr::from_ref(lock).addr(), is_exclusive);
        TAKEN.with_borrow_mut(|list| list.iter_mut().for_each(|list| list.push(taken)));
    }

    pub(crate) fn list_during(work: impl FnOnce()) -> Vec<TakenLock> {
        TAKEN.set(Some(Vec::new()));
        work();
        TAKEN.take().unwrap()
    }
}
