//! Some metrics of the last minutes, for the charts of the web console. The word `hist` shows them.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::process::resident_bytes;
use crate::context::ServerContext;
use crate::mutex::lock;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(3);
/// Three minutes.
const SAMPLES_MAX: usize = 60;
const HEADER: &str = "age_ms\treceived\tanswers\tlatency_sum_ms\tconnections\tmemory_bytes\n";

/// The time of each sample, and its values in the order of [`HEADER`]. The newest comes last.
#[derive(Debug, Default)]
pub(crate) struct RecentMetrics(Mutex<VecDeque<(Duration, [Option<u64>; 5])>>);

impl RecentMetrics {
    /// A line of column names, and then a line for each sample. Tabs separate the fields. The
    /// field of an unknown value is empty.
    pub(crate) fn render(&self, now: Duration) -> String {
        let mut text = HEADER.to_owned();
        for (time, values) in lock(&self.0).iter() {
            let values =
                values.map(|value| value.map(|known| known.to_string()).unwrap_or_default());
            let values = values.join("\t");
            _ = writeln!(text, "{}\t{values}", now.saturating_sub(*time).as_millis());
        }
        text
    }

    fn add(&self, now: Duration, values: [Option<u64>; 5]) {
        let mut samples = lock(&self.0);
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((now, values));
    }
}

/// Takes samples until the task is aborted.
pub(crate) async fn sample_forever(server: Arc<ServerContext>) {
    loop {
        let latency = server.stats.latency();
        let values = [
            Some(server.stats.packets_received.load(Relaxed)),
            Some(latency.count),
            Some(latency.sum),
            Some(server.registry.len() as u64),
            resident_bytes(),
        ];
        server.recent_metrics.add(server.clock.elapsed(), values);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_minutes_are_kept() {
        let recent = RecentMetrics::default();
        for second in 0..100 {
            recent.add(Duration::from_secs(second), [Some(second); 5]);
        }
        let text = recent.render(Duration::from_secs(100));
        assert_eq!(text.lines().count(), 1 + SAMPLES_MAX);
        assert!(text.ends_with("\n1000\t99\t99\t99\t99\t99\n"), "{text}");
    }
}
