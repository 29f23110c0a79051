//! R1: never more holders than allowed, one holder for each token, and growing tokens.

use std::collections::BTreeMap;

use crate::apps::HeldResource;
use crate::schedule::ClientIndex;

#[derive(Debug, Clone, Default)]
pub(super) struct HolderChecker {
    /// The number of reports so far. It orders the reports in time.
    report_count: u64,
    holders: BTreeMap<String, Vec<HoldInterval>>,
}

/// A holder, from its first report to its last one.
#[derive(Debug, Clone)]
struct HoldInterval {
    app: ClientIndex,
    token: i64,
    permits: u32,
    first_report: u64,
    last_report: u64,
}

impl HolderChecker {
    pub(super) fn on_holding(
        &mut self,
        app: ClientIndex,
        resource: HeldResource,
    ) -> Result<(), String> {
        let HeldResource {
            name,
            permits,
            limit,
            token,
        } = resource;
        self.report_count += 1;
        let order = self.report_count;
        let holders = self.holders.entry(name.clone()).or_default();
        if let Some(newer) = holders
            .last()
            .filter(|last| limit == 1 && last.token > token)
        {
            let newer = newer.token;
            return Err(format!(
                "app {app} holds {name} with token {token:#x}, after {newer:#x}"
            ));
        }
        let before = match holders.iter_mut().rfind(|holder| holder.token == token) {
            Some(holder) if holder.app != app => {
                let other = holder.app;
                return Err(format!(
                    "apps {other} and {app} hold {name} with token {token:#x}"
                ));
            }
            // An upgrade or a downgrade keeps the token, and begins another interval.
            Some(holder) if holder.permits == permits => {
                std::mem::replace(&mut holder.last_report, order)
            }
            _ => {
                holders.push(HoldInterval {
                    app,
                    token,
                    permits,
                    first_report: order,
                    last_report: order,
                });
                order
            }
        };
        // The application has held the resource without a break since its last report. So it shares
        // the resource with all holders that began since then.
        for moment in holders
            .iter()
            .map(|holder| holder.first_report)
            .filter(|first| *first > before)
        {
            let at_once = holders
                .iter()
                .filter(|holder| (holder.first_report..=holder.last_report).contains(&moment));
            if at_once.clone().map(|holder| holder.permits).sum::<u32>() > limit {
                let at_once =
                    at_once.map(|holder| format!("app {} with {:#x}", holder.app, holder.token));
                let at_once = at_once.collect::<Vec<_>>().join(" and ");
                return Err(format!("{at_once} hold {name} at the same time"));
            }
        }
        Ok(())
    }
}
