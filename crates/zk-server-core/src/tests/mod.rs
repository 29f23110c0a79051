//! Tests of the request pipeline, through its inputs and effects.

mod arbitrary_requests;
mod authorization;
mod determinism;
mod ensemble;
mod expensive_requests;
mod extensions;
mod full_tree;
mod inheritance;
mod long_txns;
mod model;
mod order;
mod quotas;
mod reads;
mod reaper;
mod scheduler;
mod sessions;
mod short_memory;
mod snapshots;
mod standalone;
mod system_tree;
mod watches;
mod writes;

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use zk_proto::{
    Acl, AddWatch, AddWatchMode, Create, CreateMode, Id, MultiOp, OpCode, Perms, ReadOp, Reconfig,
    Request, Zxid,
};

fn create_with_op_code(op: OpCode, path: &str, mode: CreateMode) -> Create {
    Create {
        op,
        path: path.into(),
        data: Some(Bytes::new()),
        acl: [Acl::open()].into(),
        flags: mode.to_flags(),
        ttl_ms: 0,
    }
}

fn create_request(path: &str) -> Request {
    create_mode_request(path, CreateMode::Persistent)
}

fn create_mode_request(path: &str, mode: CreateMode) -> Request {
    Request::Create(create_with_op_code(OpCode::CREATE, path, mode))
}

fn create_with_acl_request(path: &str, data: &str, acl: Vec<Acl>) -> Request {
    Request::Create(Create {
        data: Some(Bytes::copy_from_slice(data.as_bytes())),
        acl,
        ..create_with_op_code(OpCode::CREATE, path, CreateMode::Persistent)
    })
}

fn create_with_data_request(path: &str, data: &str) -> Request {
    create_with_acl_request(path, data, [Acl::open()].into())
}

fn create_ephemeral_request(path: &str) -> Request {
    create_mode_request(path, CreateMode::Ephemeral)
}

fn create_sequential_request(path: &str) -> Request {
    create_mode_request(path, CreateMode::PersistentSequential)
}

fn create_ttl_request(path: &str, mode: CreateMode, ttl_ms: i64) -> Request {
    let create = create_with_op_code(OpCode::CREATE_TTL, path, mode);
    Request::Create(Create { ttl_ms, ..create })
}

fn create_mode_op(path: &str, mode: CreateMode) -> MultiOp {
    MultiOp::Create(create_with_op_code(OpCode::CREATE, path, mode))
}

fn create_op(path: &str) -> MultiOp {
    create_mode_op(path, CreateMode::Persistent)
}

fn delete_request(path: &str) -> Request {
    delete_version_request(path, -1)
}

fn delete_version_request(path: &str, version: i32) -> Request {
    Request::Delete {
        path: path.into(),
        version,
    }
}

fn delete_op(path: &str) -> MultiOp {
    MultiOp::Delete {
        path: path.into(),
        version: -1,
    }
}

fn set_data_request(path: &str, data: &str) -> Request {
    Request::SetData {
        path: path.into(),
        data: Some(Bytes::copy_from_slice(data.as_bytes())),
        version: -1,
    }
}

fn set_data_op(path: &str, version: i32) -> MultiOp {
    MultiOp::SetData {
        path: path.into(),
        data: Some(Bytes::from_static(b"set")),
        version,
    }
}

fn check_op(path: &str, version: i32) -> MultiOp {
    MultiOp::Check {
        path: path.into(),
        version,
    }
}

fn exists_request(path: &str, watch: bool) -> Request {
    Request::Exists {
        path: path.into(),
        watch,
    }
}

fn get_data_request(path: &str, watch: bool) -> Request {
    Request::GetData {
        path: path.into(),
        watch,
    }
}

fn get_children_request(path: &str, watch: bool) -> Request {
    Request::GetChildren {
        path: path.into(),
        watch,
    }
}

fn get_children2_request(path: &str, watch: bool) -> Request {
    Request::GetChildren2 {
        path: path.into(),
        watch,
    }
}

fn get_data_op(path: &str, watch: bool) -> ReadOp {
    ReadOp::GetData {
        path: path.into(),
        watch,
    }
}

fn get_children_op(path: &str, watch: bool) -> ReadOp {
    ReadOp::GetChildren {
        path: path.into(),
        watch,
    }
}

fn get_ephemerals_request(prefix: &str) -> Request {
    Request::GetEphemerals {
        prefix: prefix.into(),
    }
}

fn add_watch_request(path: &str, mode: AddWatchMode) -> Request {
    Request::AddWatch(AddWatch {
        path: path.into(),
        mode: mode.to_raw(),
    })
}

fn check_watches_request(path: &str, kind: i32) -> Request {
    Request::CheckWatches {
        path: path.into(),
        kind,
    }
}

fn remove_watches_request(path: &str, kind: i32) -> Request {
    Request::RemoveWatches {
        path: path.into(),
        kind,
    }
}

fn reconfig_request(joining: Option<&str>, leaving: Option<&str>) -> Request {
    Request::Reconfig(Reconfig {
        joining: joining.map(String::from),
        leaving: leaving.map(String::from),
        new_members: None,
        current_config: Zxid(-1),
    })
}

fn set_acl_request(path: &str, acl: Vec<Acl>) -> Request {
    Request::SetAcl {
        path: path.into(),
        acl,
        version: -1,
    }
}

fn sync_request() -> Request {
    Request::Sync { path: "/".into() }
}

fn acl_entry(perms: Perms, scheme: &str, id: &str) -> Acl {
    Acl::new(perms, Id::new(scheme, id))
}

fn add_auth_request(user_password: &str) -> Request {
    Request::Auth(zk_proto::Auth {
        kind: 0,
        scheme: "digest".into(),
        auth: Bytes::copy_from_slice(user_password.as_bytes()),
    })
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.into()).collect()
}
