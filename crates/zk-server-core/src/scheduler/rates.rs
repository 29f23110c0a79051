//! Limits the requests and bytes per second of each address and each identity, with the generic
//! cell rate algorithm (ITU-T I.371).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::num::NonZeroU32;
use core::time::Duration;

use zk_proto::Id;

use crate::Effect;
use crate::auth::user_name;

/// The rates that clients may use. The default has no limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RateLimits {
    /// The limit for all connections from one address together.
    pub per_address: RateLimit,
    /// The limit for all connections that have proved one identity together.
    pub per_identity: RateLimit,
    /// Whether the server only reports clients above a limit. Otherwise it also delays them.
    pub only_logs: bool,
}

/// A limit on traffic. After an idle time, a client may use the amount of one second at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RateLimit {
    /// Requests per second. `None` means no limit.
    pub requests: Option<NonZeroU32>,
    /// Bytes of requests, replies and events per second. `None` means no limit.
    pub bytes: Option<NonZeroU32>,
}

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    limits: RateLimits,
    usage: BTreeMap<Id, RateUsage>,
    /// The length of `usage` after idle identities were last removed.
    active_count: usize,
}

#[derive(Debug, Default)]
struct RateUsage {
    /// The times at which the requests and the bytes so far would have ended at the allowed rates.
    paid_until: [Duration; 2],
    /// The identity is reported at most once per minute.
    reported_until: Duration,
}

impl RateLimiter {
    pub(crate) fn new(limits: RateLimits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    pub(crate) fn has_limits(&self) -> bool {
        [self.limits.per_address, self.limits.per_identity] != [RateLimit::default(); 2]
    }

    /// Counts traffic of a client with these identities. Its address is one of them.
    pub(crate) fn charge(&mut self, ids: &[Id], requests: u32, bytes: usize, now: Duration) {
        let amounts = [requests, u32::try_from(bytes).unwrap_or(u32::MAX)];
        for id in ids {
            let limit = match id.scheme.as_str() {
                "ip" => self.limits.per_address,
                _ => self.limits.per_identity,
            };
            let usage = self.usage.entry(id.clone()).or_default();
            let rates = [limit.requests, limit.bytes].into_iter().zip(amounts);
            for (paid_until, (rate, amount)) in usage.paid_until.iter_mut().zip(rates) {
                let Some(rate) = rate else { continue };
                *paid_until = now.max(*paid_until) + SECOND * amount / rate.get();
                if self.limits.only_logs {
                    // Nothing slows this client down, so its debt would outlast its traffic.
                    *paid_until = (now + 2 * SECOND).min(*paid_until);
                }
            }
        }
        if self.usage.len() > 2 * self.active_count {
            let is_active = |usage: &RateUsage| now <= usage.last_paid().max(usage.reported_until);
            self.usage.retain(|_, usage| is_active(usage));
            self.active_count = self.usage.len();
        }
    }

    /// The time until which the client's next request has to wait, if it has to.
    pub(crate) fn check(
        &mut self,
        ids: &[Id],
        now: Duration,
        effects: &mut Vec<Effect>,
    ) -> Option<Duration> {
        let is_delayed = !self.limits.only_logs;
        let mut due = None;
        for id in ids {
            let usage = self.usage.get_mut(id);
            let Some(usage) = usage.filter(|usage| usage.last_paid() > now + SECOND) else {
                continue;
            };
            due = due.max(Some(usage.last_paid() - SECOND));
            if usage.reported_until <= now {
                usage.reported_until = now + Duration::from_mins(1);
                let client = user_name(id);
                effects.push(Effect::RateExceeded { client, is_delayed });
            }
        }
        due.filter(|_| is_delayed)
    }
}

impl RateUsage {
    fn last_paid(&self) -> Duration {
        let [requests, bytes] = self.paid_until;
        requests.max(bytes)
    }
}
