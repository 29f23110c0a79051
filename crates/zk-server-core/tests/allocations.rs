//! Each estimate of memory is 1 to 1.5 times the blocks that the server's allocator would use.
#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::alloc::System;
use std::cell::Cell;
use std::ops::Range;
use std::sync::Once;
use std::time::Duration;

use tracking_allocator::{AllocationGroupId, AllocationRegistry, AllocationTracker, Allocator};
use zk_proto::{
    Acl, ConnectRequest, Create, CreateMode, Id, OpCode, Perms, Request, RequestHeader, SetWatches,
    Xid,
};
use zk_server_core::tree::{LogReplay, TreeOptions};
use zk_server_core::{
    ConnId, Core, CoreConfig, Effect, IncomingRequest, Input, InputTime, ViewProgress,
};

#[global_allocator]
static ALLOCATOR: Allocator<System> = Allocator::system();

thread_local! {
    static ALLOCATED_BYTES: Cell<usize> = const { Cell::new(0) };
}

const NOW: InputTime = InputTime {
    monotonic: Duration::from_secs(1),
    wall_ms: 1,
};

/// Enough items to hide the steps in which pages and tables grow.
const COUNT: usize = 5_000;

/// Counts the blocks of each thread in the size classes of mimalloc.
struct BlockCounter;

impl AllocationTracker for BlockCounter {
    fn allocated(&self, _: usize, bytes: usize, _: usize, _: AllocationGroupId) {
        ALLOCATED_BYTES.set(
            ALLOCATED_BYTES
                .get()
                .wrapping_add(mimalloc::good_size(bytes)),
        );
    }

    fn deallocated(
        &self,
        _: usize,
        bytes: usize,
        _: usize,
        _: AllocationGroupId,
        _: AllocationGroupId,
    ) {
        ALLOCATED_BYTES.set(
            ALLOCATED_BYTES
                .get()
                .wrapping_sub(mimalloc::good_size(bytes)),
        );
    }
}

/// A standalone server with an infinitely fast disk.
struct MeasuredServer(Core);

impl MeasuredServer {
    fn with_clients(count: usize) -> Self {
        static TRACKING: Once = Once::new();
        TRACKING.call_once(|| {
            AllocationRegistry::set_global_tracker(BlockCounter).unwrap();
            AllocationRegistry::enable_tracking();
        });
        let state = LogReplay::empty(TreeOptions::default()).finish();
        let mut server = Self(Core::standalone(CoreConfig::default(), state, NOW));
        for client in 0..count {
            server.handle(Input::Connect {
                conn: ConnId(client as u64),
                peer: [127, 0, 0, 1].into(),
                subject: None,
                request: ConnectRequest::new(Duration::from_secs(10)),
            });
        }
        server
    }

    /// Has znodes in all shards of its index, whose first allocations are a fixed cost.
    fn with_znodes(client_count: usize) -> Self {
        let mut server = Self::with_clients(client_count);
        server.call_each(0..COUNT, client_count, |number| {
            Request::Create(create(format!("/{number}"), 100))
        });
        server
    }

    fn handle(&mut self, input: Input) {
        self.0.handle(NOW, input);
        while self.0.next_deadline() == Some(Duration::ZERO) {
            self.0.handle(NOW, Input::Tick);
        }
        for effect in self.0.drain_effects().collect::<Vec<_>>() {
            match effect {
                Effect::Append { zxid, .. } => self.handle(Input::Flushed { zxid }),
                Effect::AwaitWritten(conn) => self.handle(Input::Written(conn)),
                Effect::Reply { header, .. } => assert!(header.err.is_ok(), "{header:?}"),
                _ => {}
            }
        }
    }

    /// The clients take turns to send the requests.
    fn call_each(
        &mut self,
        numbers: Range<usize>,
        client_count: usize,
        request: impl Fn(usize) -> Request,
    ) {
        for number in numbers {
            let request = request(number);
            let incoming = IncomingRequest {
                header: RequestHeader {
                    xid: Xid(1),
                    op: request.op(),
                },
                request: Ok(request),
                prepared: None,
            };
            self.handle(Input::Requests {
                conn: ConnId((number % client_count) as u64),
                requests: vec![incoming],
            });
        }
    }

    fn estimated_bytes(&self) -> usize {
        let tree_bytes = usize::try_from(self.0.tree().memory_bytes()).unwrap();
        tree_bytes + self.0.retained_bytes()
    }

    /// Compares the growth of the estimate with that of the allocations.
    fn check_growth(&mut self, shape: &str, work: impl FnOnce(&mut Self)) {
        let estimated_before = self.estimated_bytes();
        let allocated_before = ALLOCATED_BYTES.get();
        work(self);
        let allocated = ALLOCATED_BYTES.get().wrapping_sub(allocated_before);
        check_estimate(shape, self.estimated_bytes() - estimated_before, allocated);
    }
}

fn check_estimate(shape: &str, estimated: usize, allocated: usize) {
    assert!(
        (allocated..=allocated * 3 / 2).contains(&estimated),
        "{shape}: {estimated} bytes are estimated, and {allocated} are allocated"
    );
}

fn create(path: String, data_bytes: usize) -> Create {
    Create {
        op: OpCode::CREATE,
        path,
        data: Some(vec![1; data_bytes].into()),
        acl: vec![Acl::open()],
        flags: CreateMode::Persistent.to_flags(),
        ttl_ms: 0,
    }
}

fn create_ephemeral(number: usize) -> Create {
    Create {
        flags: CreateMode::Ephemeral.to_flags(),
        ..create(format!("/e{number}"), 0)
    }
}

fn create_with_own_acl(number: usize) -> Create {
    let user = Id::new("digest", format!("user-{number}:{number:028}"));
    Create {
        acl: vec![Acl::open(), Acl::new(Perms::READ, user)],
        ..create(format!("/a{number}"), 0)
    }
}

fn delete(number: usize) -> Request {
    Request::Delete {
        path: format!("/{number}"),
        version: -1,
    }
}

fn overwrite(number: usize, data_bytes: usize) -> Request {
    Request::SetData {
        path: format!("/{number}"),
        data: Some(vec![2; data_bytes].into()),
        version: -1,
    }
}

fn watch_all(paths: impl Iterator<Item = String>) -> Request {
    Request::SetWatches(SetWatches {
        exist: paths.collect(),
        ..SetWatches::default()
    })
}

#[test]
fn the_estimate_of_the_tree_follows_its_allocations() {
    type Shape = fn(usize) -> Create;
    let shapes: [(&str, usize, Shape); 7] = [
        ("empty znodes", 1, |number| create(format!("/z{number}"), 0)),
        ("data above a size class", 1, |number| {
            create(format!("/d{number}"), 1_024)
        }),
        ("long names", 1, |number| {
            create(format!("/{number:x<300}"), 0)
        }),
        ("one child each", 1, |number| {
            create(format!("/{number}/c"), 0)
        }),
        ("distinct ACLs", 1, create_with_own_acl),
        ("ephemerals of one session", 1, create_ephemeral),
        ("one ephemeral each", COUNT, |number| {
            create_ephemeral(COUNT + number)
        }),
    ];
    let mut server = MeasuredServer::with_znodes(COUNT);
    for (shape, client_count, create) in shapes {
        server.check_growth(shape, |server| {
            server.call_each(0..COUNT, client_count, |number| {
                Request::Create(create(number))
            });
        });
    }
    server.check_growth("large values", |server| {
        server.call_each(0..4, 1, |number| overwrite(number, 270_000 << (number % 2)));
    });
}

#[test]
fn the_estimate_of_watches_follows_their_allocations() {
    type Shape = fn(usize, usize) -> String;
    let shapes: [(&str, usize, usize, Shape); 5] = [
        ("own paths", 2, COUNT, |client, path| {
            format!("/{client}/{path}")
        }),
        ("long paths", 1, COUNT, |_, path| format!("/{path:0260}")),
        ("shared paths", 65, 300, |_, path| {
            format!("/services/{path:050}")
        }),
        ("shared paths in other orders", 64, 307, |client, path| {
            format!("/{}", path * (client + 1) % 307)
        }),
        ("one watch each", 1_500, 1, |_, _| "/leader".to_owned()),
    ];
    for (shape, client_count, path_count, path_of) in shapes {
        MeasuredServer::with_clients(client_count).check_growth(shape, |server| {
            server.call_each(0..client_count, client_count, |client| {
                watch_all((0..path_count).map(|path| path_of(client, path)))
            });
        });
    }
}

#[test]
fn the_estimate_of_a_snapshot_follows_the_memory_that_its_end_frees() {
    type Shape = fn(usize) -> Request;
    let shapes: [(&str, usize, Shape); 3] = [
        ("scattered writes", 1_000, |number| {
            overwrite(number * 20 % COUNT, 100)
        }),
        ("all znodes overwritten", COUNT, |number| {
            overwrite(number, 10)
        }),
        ("all znodes deleted", COUNT, delete),
    ];
    let mut server = MeasuredServer::with_znodes(1);
    for (shape, count, change) in shapes {
        let view = server.0.begin_backup().unwrap();
        let id = view.id.unwrap();
        server.call_each(0..count, 1, change);
        let allocated = ALLOCATED_BYTES.get();
        drop(view);
        let freed = allocated.wrapping_sub(ALLOCATED_BYTES.get());
        check_estimate(shape, server.0.snapshot_retained_bytes(), freed);
        server.handle(Input::SnapshotProgress {
            view: id,
            progress: ViewProgress::Dropped,
        });
    }
}

#[test]
fn deleted_znodes_and_ended_watches_return_their_memory() {
    let mut server = MeasuredServer::with_znodes(2);
    server.call_each(1..2, 2, |_| {
        watch_all((0..COUNT).map(|path| format!("/w{path}")))
    });
    let estimated = server.estimated_bytes();
    let allocated = ALLOCATED_BYTES.get();
    server.0.drop_connection(ConnId(1));
    server.call_each(0..COUNT, 1, delete);
    let freed = allocated.wrapping_sub(ALLOCATED_BYTES.get());
    assert!(freed > estimated * 4 / 5, "{freed} of {estimated} bytes");
}
