//! What has become of one call of a handler.

/// The result of one call of a handler, as the recipe has recorded it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HandlerResult {
    Done,
    /// The handler has failed, and the work is retried.
    Failed,
    /// The handler of a job or a scheduled run has failed, and the work is not retried.
    Dead,
    Snoozed,
    /// A shutdown or a rebalance has stopped the handler.
    Interrupted,
    /// The guard was lost, or the recipe could not record the result.
    Lost,
}

#[cfg(feature = "metrics")]
impl HandlerResult {
    /// The value of the label `result` in the metrics.
    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Dead => "dead",
            Self::Snoozed => "snoozed",
            Self::Interrupted => "interrupted",
            Self::Lost => "lost",
        }
    }
}
