//! An expensive form of every request, for the tests of the scheduler.
//!
//! The decoder yields one request of each kind, and exhaustive matches make it expensive. So a new
//! request does not compile until it has a form here, and the tests then send it.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Acl, AddWatchMode, ChildFilter, Create, CreateMode, ExtendedOp, List, MultiOp, MultiResult,
    OpCode, PageRequest, Perms, ReadOp, Reader, Request, SetWatches, Take, Zxid,
};

use super::*;

/// The directory with many children. Its first children have long ACLs.
const PARENT: &str = "/p";

pub(super) fn child(number: usize) -> String {
    format!("{PARENT}/{number}")
}

/// One request for each operation code that clients can send. All its fields are empty.
pub(super) fn blank_requests() -> Vec<Request> {
    let mut no_ops = BytesMut::new();
    MultiResult::encode_end(&mut no_ops);
    let bodies = [no_ops.freeze(), Bytes::from_static(&[0; 128])];
    let decode = |op: OpCode| {
        let decode_body = |body| Request::decode(op, &mut Reader::new(body), usize::MAX).ok();
        let request = bodies.iter().find_map(decode_body);
        request.unwrap_or_else(|| panic!("{op} needs another body"))
    };
    let requests = (-128..10_000).map(OpCode).map(decode);
    let is_supported = |request: &Request| !matches!(request, Request::Unsupported(_));
    requests.filter(is_supported).collect()
}

/// A request of the kind of `blank`. `size` is up to 5,000, and also chooses among its forms.
pub(super) fn expensive_request(blank: &Request, size: usize) -> Request {
    let deep = deep_path(size);
    let watch = size.is_multiple_of(2);
    match blank {
        Request::Create(create) => Request::Create(expensive_create(create, size)),
        Request::Delete { .. } => delete_request(&deep),
        Request::Exists { .. } => exists_request(&deep, watch),
        Request::GetData { .. } => get_data_request(&child(size % 20), watch),
        Request::SetData { .. } => set_data_request(&child(size % 20), &"x".repeat(size * 100)),
        Request::GetAcl { .. } => Request::GetAcl {
            path: child(size % 20),
        },
        Request::SetAcl { .. } => set_acl_request(&child(size % 20), long_acl(size)),
        Request::GetChildren { .. } => get_children_request(PARENT, watch),
        Request::GetChildren2 { .. } => get_children2_request(PARENT, watch),
        Request::Sync { .. } => Request::Sync { path: deep },
        Request::QuorumSync { .. } => Request::QuorumSync { path: deep },
        Request::Multi(_) => Request::Multi(expensive_multi(size)),
        Request::MultiRead(_) => Request::MultiRead(expensive_multi_read(size)),
        Request::Reconfig(_) => reconfig_request(Some(&"x".repeat(size * 100)), None),
        Request::AddWatch(_) => add_watch_request(PARENT, AddWatchMode::PersistentRecursive),
        Request::CheckWatches { .. } => check_watches_request(&deep, 3),
        Request::RemoveWatches { .. } => remove_watches_request(PARENT, 3),
        Request::SetWatches(_) => Request::SetWatches(SetWatches {
            data: (0..size).map(child).collect(),
            persistent: Some(((0..size).map(child).collect(), Vec::new())),
            ..SetWatches::default()
        }),
        Request::Auth(_) => add_auth_request(&format!("{size}:{}", "x".repeat(size % 4_000))),
        Request::GetEphemerals { .. } => get_ephemerals_request("/"),
        Request::GetAllChildrenNumber { .. } => Request::GetAllChildrenNumber { path: "/".into() },
        Request::Extended(op) => Request::Extended(Box::new(expensive_extended_op(op, size))),
        Request::List(list) => Request::List(List {
            path: PARENT.into(),
            watch,
            filter: ChildFilter::Ephemeral,
            content: list.content.map(|_| (true, true)),
        }),
        // The page leaves out every child, because none has changed. With `up_to`, it begins at one
        // of the first children.
        Request::Page(_) => Request::Page(Box::new(PageRequest {
            path: PARENT.into(),
            has_data: true,
            changed_since: Some(Zxid(i64::MAX)),
            up_to: watch.then(|| format!("{}", size % 20)),
            ..PageRequest::default()
        })),
        // The core reads no field of these.
        Request::Ping
        | Request::WhoAmI
        | Request::CloseSession
        | Request::Sasl { .. }
        | Request::Snapshot { .. }
        | Request::Unsupported(_) => blank.clone(),
    }
}

fn expensive_extended_op(blank: &ExtendedOp, size: usize) -> ExtendedOp {
    let mut op = blank.clone();
    match &mut op {
        ExtendedOp::CheckNotExists { path, .. }
        | ExtendedOp::CheckStat { path, .. }
        | ExtendedOp::TryRemove { path, .. } => *path = deep_path(size),
        ExtendedOp::CreateIfNotExists(create) => *create = expensive_create(create, size),
        // It usually fails, so the directory stays for the other requests.
        ExtendedOp::RemoveRecursive { path, count_max } => {
            *path = PARENT.into();
            *count_max = u32::try_from(size * 4).unwrap();
        }
        ExtendedOp::Add(add) => add.path = child(size % 20),
        ExtendedOp::Take(take) => {
            *take = Take {
                path: PARENT.into(),
                prefix: "no child has this".into(),
                count_max: 1,
                bytes_max: u32::MAX,
                claims: Some("/".into()),
                claim_acl: None,
                receipt: child(0),
            };
        }
    }
    op
}

/// Many operations of one kind. Some change what other requests cost.
fn expensive_multi(size: usize) -> Vec<MultiOp> {
    let extended = blank_requests()
        .into_iter()
        .filter_map(|blank| match blank {
            Request::Extended(op) => Some(MultiOp::Extended(op)),
            _ => None,
        });
    let ordinary = [
        create_op(""),
        delete_op(""),
        set_data_op("", 0),
        check_op("", 0),
    ];
    let blanks: Vec<_> = ordinary.into_iter().chain(extended).collect();
    match &blanks[size % blanks.len()] {
        MultiOp::Create(_) => vec![create_mode_op("/p/e", CreateMode::EphemeralSequential); size],
        MultiOp::Delete { .. } => (20..size).map(|number| delete_op(&child(number))).collect(),
        MultiOp::SetData { .. } => (0..size)
            .map(|number| set_data_op(&child(number % 20), -1))
            .collect(),
        MultiOp::Check { .. } => vec![check_op(&deep_path(size), -1); size % 400],
        MultiOp::Extended(blank) => {
            vec![MultiOp::Extended(Box::new(expensive_extended_op(blank, size))); size % 10]
        }
    }
}

/// Many operations of one kind. Only ClickHouse may send more than 1,000, or Keeper's operations.
fn expensive_multi_read(size: usize) -> Vec<ReadOp> {
    let blanks = [
        get_data_op("", false),
        get_children_op("", false),
        ReadOp::Keeper(Box::new(Request::Ping)),
    ];
    let watch = size.is_multiple_of(2);
    match &blanks[size % blanks.len()] {
        ReadOp::GetData { .. } => (0..size * 4)
            .map(|number| get_data_op(&child(number), watch))
            .collect(),
        ReadOp::GetChildren { .. } => vec![get_children_op(PARENT, watch); size % 5],
        ReadOp::Keeper(_) => {
            let list = Request::List(List {
                path: PARENT.into(),
                watch,
                filter: ChildFilter::Ephemeral,
                content: None,
            });
            vec![ReadOp::Keeper(Box::new(list)); size % 5]
        }
    }
}

fn expensive_create(blank: &Create, size: usize) -> Create {
    Create {
        path: format!("{PARENT}/new-{size}"),
        data: Some(vec![0; size * 10].into()),
        acl: long_acl(size),
        ..blank.clone()
    }
}

/// An ACL of which only the last entry matches a client. Each `variant` is another ACL.
pub(super) fn long_acl(variant: usize) -> Vec<Acl> {
    let entry = |user| acl_entry(Perms::READ, "digest", &format!("{variant}.{user}:x"));
    let anyone = acl_entry(Perms::ALL, "world", "anyone");
    (0..999).map(entry).chain([anyone]).collect()
}

fn deep_path(size: usize) -> String {
    "/d".repeat(size % 1_000 + 1)
}
