//! Code that several fuzz targets share: choices and files from the bytes of the fuzzer, a limit
//! for the heap, and simple models of the state.

mod choices;
mod directory;
mod heap;
mod state;
#[path = "../../../crates/zk-storage/tests/disk/test_state.rs"]
mod test_state;

pub use choices::FuzzInput;
pub use directory::{DATA_DIR, FuzzedDataDir, snapshot_with_checksum};
pub use heap::with_heap_limit;
pub use state::{TreeContents, TreeRecovery, snapshot_source};
pub use test_state::{TestState, txn_record};
