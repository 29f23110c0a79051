//! Reports to the core how far another thread has read a view. Writes may wait for these reports.

use std::fmt;

use zk_server_core::{Input, SnapshotView, ViewId, ViewProgress};

/// Each report wakes the core, so a small tree sends fewer than a thousand.
const STEP_BYTES_MIN: usize = 64 << 10;

type InputSender = Box<dyn Fn(Input) + Send + Sync>;

/// Reports the end of its view when it is dropped, on whichever path the reader ends.
pub(crate) struct ProgressReporter {
    view: ViewId,
    znode_bytes: usize,
    step_bytes: usize,
    send: InputSender,
}

impl ProgressReporter {
    /// Returns `None` if the core does not count this view.
    pub(crate) fn new(view: &SnapshotView, send: InputSender) -> Option<Self> {
        let znode_bytes = view.tree.znode_bytes();
        Some(Self {
            view: view.id?,
            znode_bytes,
            step_bytes: STEP_BYTES_MIN.max(znode_bytes / 1_000),
            send,
        })
    }

    pub(crate) fn report_if_due(&self, walked_bytes: usize, reported_bytes: &mut usize) {
        if walked_bytes - *reported_bytes >= self.step_bytes {
            *reported_bytes = walked_bytes;
            let per_mille = walked_bytes as u64 * 1_000 / self.znode_bytes as u64;
            let per_mille = u16::try_from(per_mille).expect("a walk ends with its view");
            self.report(ViewProgress::Read { per_mille });
        }
    }

    fn report(&self, progress: ViewProgress) {
        let view = self.view;
        (self.send)(Input::SnapshotProgress { view, progress });
    }
}

impl Drop for ProgressReporter {
    fn drop(&mut self) {
        self.report(ViewProgress::Dropped);
    }
}

impl fmt::Debug for ProgressReporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ProgressReporter").field(&self.view).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use zk_server_core::tree::{LogReplay, TreeOptions};
    use zk_server_core::{Core, CoreConfig, InputTime};

    use super::*;

    #[test]
    fn a_reader_reports_each_step_once_and_its_end_also_if_it_gives_up() {
        let state = LogReplay::empty(TreeOptions::default()).finish();
        let now = InputTime {
            monotonic: Duration::ZERO,
            wall_ms: 0,
        };
        let view = Core::standalone(CoreConfig::default(), state, now).begin_backup();
        let (sender, inputs) = channel();
        let send = Box::new(move |input| sender.send(input).unwrap());
        let mut reporter = ProgressReporter::new(&view.unwrap(), send).unwrap();
        reporter.znode_bytes = 10 * STEP_BYTES_MIN;
        let mut reported_bytes = 0;
        for walked_bytes in 0..3 * STEP_BYTES_MIN {
            reporter.report_if_due(walked_bytes, &mut reported_bytes);
        }
        drop(reporter);
        let reports = inputs.iter().map(|input| match input {
            Input::SnapshotProgress { progress, .. } => progress,
            other => panic!("expected progress, got {other:?}"),
        });
        let read = |per_mille| ViewProgress::Read { per_mille };
        let expected = [read(100), read(200), ViewProgress::Dropped];
        assert_eq!(reports.collect::<Vec<_>>(), expected);
    }
}
