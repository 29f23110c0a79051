//! Checks that a batch of the log costs one flush of the block device, on file systems with a
//! journal (`docs/adr/0027-zeros-ahead-of-the-log.md`).

use anyhow::{Result, ensure};
use zk_proto::CreateMode;
use zk_testkit::raw::{RawClient, create, set_data};
use zk_tests::{Ensemble, EnsembleSettings, ServerKind};

use crate::BenchOptions;
use crate::deployment::SESSION_AND_START_TIMEOUT;
use crate::loop_disk::{JournaledFileSystem, LoopDisk};

const FLUSHES_PER_BATCH_MAX: f64 = 1.05;
const PATH: &str = "/flushes";
/// With its header, each write fills one block.
const VALUE_BYTES: usize = 4000;
/// A server writes no zeros before it has shown that it is busy.
const WARM_UP_WRITES: usize = 1000;
const COUNTED_WRITES: usize = 20_000;
/// The count includes at least two snapshots, each with its new log.
const SNAPSHOT_WRITES: usize = COUNTED_WRITES / 2;

pub(crate) fn check_flushes_per_batch(options: &BenchOptions) -> Result<()> {
    for kind in [JournaledFileSystem::Ext4, JournaledFileSystem::Xfs] {
        let disk = LoopDisk::mount(&options.data_directory, "flushes", kind)?;
        let (flushes, batches) = count_flushes_and_batches(&disk)?;
        let ratio = flushes as f64 / batches as f64;
        let name = kind.name();
        println!("{name}: {flushes} flushes for {batches} batches, {ratio:.3} for each");
        // Fewer flushes mean that the server does not sync, or that the device does not count.
        ensure!(
            (1.0..=FLUSHES_PER_BATCH_MAX).contains(&ratio),
            "{ratio:.3} flushes per batch on {name}, expected 1 to {FLUSHES_PER_BATCH_MAX}"
        );
    }
    Ok(())
}

fn count_flushes_and_batches(disk: &LoopDisk) -> Result<(u64, i64)> {
    let settings = EnsembleSettings::standalone(ServerKind::Ours)
        .for_benchmark(disk.directory(), &[])
        .set("snapCount", &SNAPSHOT_WRITES.to_string());
    let server = Ensemble::start(&settings);
    let count_batches = || server.mntr_stats(1).number("cnt_fsynctime");
    let mut client = RawClient::connect(server.address(1), SESSION_AND_START_TIMEOUT)?;
    client.call_ok(create(PATH, None, CreateMode::Persistent))?;
    write_one_by_one(&mut client, WARM_UP_WRITES)?;
    let flushes = disk.count_flushes()?;
    let batches = count_batches();
    write_one_by_one(&mut client, COUNTED_WRITES)?;
    Ok((disk.count_flushes()? - flushes, count_batches() - batches))
}

fn write_one_by_one(client: &mut RawClient, writes: usize) -> Result<()> {
    for _ in 0..writes {
        client.call_ok(set_data(PATH, &[1; VALUE_BYTES]))?;
    }
    Ok(())
}
