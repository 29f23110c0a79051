//! The transaction log, snapshots, and the start.

use std::sync::atomic::Ordering::Relaxed;

use super::{counter, gauge, percentiles, summary};
use crate::metrics::Metric;

pub(in crate::metrics) const METRICS: &[Metric] = &[
    summary("fsynctime", |stats| &stats.log.flush_time)
        .help("time to write and sync the transaction log, in ms"),
    counter("sync_processor_request_queued", |stats| &stats.log.txns)
        .help("transactions passed to the log thread"),
    summary("sync_processor_queue_size", |stats| &stats.log.queue_size)
        .help("transactions that the log thread found waiting"),
    summary("sync_processor_batch_size", |stats| &stats.log.batch_size)
        .help("transactions written with one sync"),
    summary("sync_process_time", |stats| &stats.log.process_time)
        .help("time from taking transactions until they are on disk, in ms"),
    percentiles("sync_processor_queue_time_ms", |stats| {
        &stats.log.queue_time
    })
    .help("time that transactions waited for the log thread, in ms"),
    percentiles("sync_processor_queue_flush_time_ms", |stats| {
        &stats.log.flush_time
    })
    .help("the values of `fsynctime`, in ms"),
    percentiles("sync_processor_queue_and_flush_time_ms", |stats| {
        &stats.log.queue_and_flush_time
    })
    .help("time to queue, write and sync a transaction, in ms"),
    summary("snapshottime", |stats| &stats.snapshot_time).help("time to write a snapshot, in ms"),
    counter("snapshot_error_count", |stats| &stats.snapshot_errors)
        .help("downloads of a snapshot that ended early"),
    counter("snapshot_rate_limited_count", |stats| {
        &stats.snapshots_rate_limited
    })
    .help("calls of the admin command `snapshot` that the rate limit rejected"),
    counter("restore_error_count", |stats| &stats.restore_errors)
        .help("uploads for `restore` that failed or were rejected"),
    counter("restore_rate_limited_count", |stats| {
        &stats.restores_rate_limited
    })
    .help("calls of the admin command `restore` that the rate limit rejected"),
    summary("restore_time", |stats| &stats.restore_time)
        .help("time to write an uploaded snapshot and to start on it, in ms"),
    summary("dbinittime", |stats| &stats.startup.total_time)
        .help("time to load all data at the start, in ms"),
    summary("startup_snap_load_time", |stats| {
        &stats.startup.snapshot_time
    })
    .help("time to load the snapshot at the start, in ms"),
    summary("startup_txns_load_time", |stats| &stats.startup.txns_time)
        .help("time to replay the transaction log at the start, in ms"),
    summary("startup_txns_loaded", |stats| &stats.startup.txns)
        .help("transactions replayed at the start"),
    gauge("quarantined_committed_copies", |view| {
        Some((&view.stats.quarantine.committed_copies).into())
    })
    .help("quarantined copies with commits that a leader lacked"),
    gauge("quarantined_corrupt_copies", |view| {
        Some((&view.stats.quarantine.corrupt_copies).into())
    })
    .help("quarantined copies of corrupt files"),
    gauge("quarantined_bytes", |view| {
        Some((&view.stats.quarantine.bytes).into())
    })
    .help("disk space of all quarantined copies, in bytes"),
    gauge("data_dir_free_bytes", |scrape| {
        Some(scrape.volumes.data?.free_bytes.into())
    })
    .help("free space on the volume of `dataDir`, in bytes"),
    gauge("data_dir_total_bytes", |scrape| {
        Some(scrape.volumes.data?.total_bytes.into())
    })
    .help("used and free space on the volume of `dataDir`, in bytes"),
    gauge("log_dir_free_bytes", |scrape| {
        Some(scrape.volumes.log?.free_bytes.into())
    })
    .help("free space on the volume of the log, in bytes"),
    gauge("log_dir_total_bytes", |scrape| {
        Some(scrape.volumes.log?.total_bytes.into())
    })
    .help("used and free space on the volume of the log, in bytes"),
    gauge("last_backup_timestamp_seconds", |scrape| {
        Some(scrape.server.disk_monitor.last_backup_seconds().into())
    })
    .help("Unix time of the last backup from this server, or 0"),
    gauge("disk_space_available_bytes", |scrape| {
        Some((&scrape.stats.disk_space.available_bytes).into())
    })
    .help("disk space that is free or that the server can free, in bytes"),
    gauge("disk_space_low", |scrape| {
        Some(u64::from(scrape.stats.disk_space.is_low.load(Relaxed)).into())
    })
    .help("1 if a disk of the server will soon be full"),
    gauge("disk_space_shortfall_bytes", |scrape| {
        Some((&scrape.stats.disk_space.shortfall_bytes).into())
    })
    .help("bytes that the disks lack for the files that the settings allow"),
    gauge("autopurge_enabled", |view| {
        Some(u64::from(view.server.config.storage.is_purge_enabled).into())
    })
    .help("1 if the server deletes old snapshots and logs"),
    counter("unrecoverable_error_count", |stats| {
        &stats.connection_panics
    })
    .help("bugs in the server that ended a connection"),
    gauge("open_file_descriptor_count", |view| {
        Some(view.process.open_files?.into())
    })
    .help("open files and sockets of the process"),
    gauge("max_file_descriptor_count", |view| {
        Some(view.process.open_files_max?.into())
    })
    .help("files and sockets that the process may open"),
    gauge("uptime", |view| Some(view.uptime_ms().into())).help("time since the start, in ms"),
];
