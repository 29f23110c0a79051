//! The idempotency keys of a session, which its transactions use one after the other.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use zk_proto::Acl;

pub(crate) const IDLE_KEYS_MAX: usize = 64;

/// An idempotency key that no transaction uses. Its path is absolute.
#[derive(Debug)]
pub(crate) struct IdleKey {
    pub(crate) path: String,
    pub(crate) version: i32,
    pub(crate) acl: Vec<Acl>,
}

#[derive(Debug, Default)]
pub(crate) struct KeyPool {
    state: Mutex<PoolState>,
    loan_ended: Notify,
}

#[derive(Debug, Default)]
struct PoolState {
    /// The oldest key comes first.
    idle: Vec<IdleKey>,
    loan_count: usize,
}

/// Counts a key that a transaction uses.
pub(crate) struct KeyLoan(Arc<KeyPool>);

impl KeyPool {
    /// Takes the newest idle key with this ACL.
    pub(crate) fn take(self: &Arc<Self>, acl: &[Acl]) -> Option<(IdleKey, KeyLoan)> {
        self.take_from(&mut self.state(), acl)
    }

    pub(crate) fn has_idle_key(&self, acl: &[Acl]) -> bool {
        self.state().idle.iter().any(|key| key.acl == acl)
    }

    /// Like [`take`](Self::take), but waits for as long as other transactions use keys.
    pub(crate) async fn wait_for_key(self: &Arc<Self>, acl: &[Acl]) -> Option<(IdleKey, KeyLoan)> {
        loop {
            let loan_ended = self.loan_ended.notified();
            {
                let mut state = self.state();
                let taken = self.take_from(&mut state, acl);
                if taken.is_some() || state.loan_count == 0 {
                    return taken;
                }
            }
            loan_ended.await;
        }
    }

    /// Counts a key that a transaction has just created.
    pub(crate) fn lend_new_key(self: &Arc<Self>) -> KeyLoan {
        self.state().loan_count += 1;
        KeyLoan(Arc::clone(self))
    }

    fn take_from(
        self: &Arc<Self>,
        state: &mut PoolState,
        acl: &[Acl],
    ) -> Option<(IdleKey, KeyLoan)> {
        let index = state.idle.iter().rposition(|key| key.acl == acl)?;
        state.loan_count += 1;
        Some((state.idle.remove(index), KeyLoan(Arc::clone(self))))
    }

    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KeyLoan {
    /// Whether the session has no other key.
    pub(crate) fn is_only_key(&self) -> bool {
        let state = self.0.state();
        state.loan_count == 1 && state.idle.is_empty()
    }

    /// Makes the key idle. At the limit, this returns the oldest idle key for deletion.
    pub(crate) fn give_back(self, key: IdleKey) -> Option<IdleKey> {
        let idle = &mut self.0.state().idle;
        idle.push(key);
        (idle.len() > IDLE_KEYS_MAX).then(|| idle.remove(0))
    }
}

impl Drop for KeyLoan {
    fn drop(&mut self) {
        self.0.state().loan_count -= 1;
        self.0.loan_ended.notify_waiters();
    }
}
