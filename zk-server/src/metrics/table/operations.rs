//! Requests by their operation.

use std::sync::atomic::AtomicU64;

use zk_proto::OpCode;

use super::counter;
use crate::metrics::Metric;
use crate::stats::ServerStats;

pub(in crate::metrics) const METRICS: &[Metric] = &[
    counter("op_count_total", |it| &it.op_counts.total)
        .help("all requests of the kinds below. A multi counts once"),
    counter("op_count_add_watch", |it| op_count(it, OpCode::ADD_WATCH)).help("addWatch requests"),
    counter("op_count_check", |it| op_count(it, OpCode::CHECK))
        .help("check requests outside a multi"),
    counter("op_count_check_watches", |it| {
        op_count(it, OpCode::CHECK_WATCHES)
    })
    .help("checkWatches requests"),
    counter("op_count_close_session", |it| {
        op_count(it, OpCode::CLOSE_SESSION)
    })
    .help("closeSession requests"),
    counter("op_count_create", |it| op_count(it, OpCode::CREATE))
        .help("create, create2, createContainer and createTTL requests"),
    counter("op_count_create_session", |it| {
        op_count(it, OpCode::CREATE_SESSION)
    })
    .help("handshakes that request a new session"),
    counter("op_count_delete", |it| op_count(it, OpCode::DELETE)).help("delete requests"),
    counter("op_count_exists", |it| op_count(it, OpCode::EXISTS)).help("exists requests"),
    counter("op_count_get_acl", |it| op_count(it, OpCode::GET_ACL)).help("getACL requests"),
    counter("op_count_get_all_children_number", |it| {
        op_count(it, OpCode::GET_ALL_CHILDREN_NUMBER)
    })
    .help("getAllChildrenNumber requests"),
    counter("op_count_get_children", |it| {
        op_count(it, OpCode::GET_CHILDREN)
    })
    .help("getChildren and getChildren2 requests"),
    counter("op_count_get_data", |it| op_count(it, OpCode::GET_DATA)).help("getData requests"),
    counter("op_count_get_ephemerals", |it| {
        op_count(it, OpCode::GET_EPHEMERALS)
    })
    .help("getEphemerals requests"),
    counter("op_count_multi", |it| op_count(it, OpCode::MULTI)).help("multi requests"),
    counter("op_count_multi_read", |it| op_count(it, OpCode::MULTI_READ))
        .help("multiRead requests"),
    counter("op_count_ping", |it| op_count(it, OpCode::PING)).help("ping requests"),
    counter("op_count_reconfig", |it| op_count(it, OpCode::RECONFIG)).help("reconfig requests"),
    counter("op_count_remove_watches", |it| {
        op_count(it, OpCode::REMOVE_WATCHES)
    })
    .help("removeWatches requests"),
    counter("op_count_set_acl", |it| op_count(it, OpCode::SET_ACL)).help("setACL requests"),
    counter("op_count_set_data", |it| op_count(it, OpCode::SET_DATA)).help("setData requests"),
    counter("op_count_set_watches", |it| {
        op_count(it, OpCode::SET_WATCHES)
    })
    .help("setWatches and setWatches2 requests"),
    counter("op_count_sync", |it| op_count(it, OpCode::SYNC)).help("sync requests"),
    counter("op_count_who_am_i", |it| op_count(it, OpCode::WHO_AM_I)).help("whoAmI requests"),
    counter("op_count_filtered_list", |it| {
        op_count(it, OpCode::FILTERED_LIST)
    })
    .help("filteredList operations"),
    counter("op_count_check_not_exists", |it| {
        op_count(it, OpCode::CHECK_NOT_EXISTS)
    })
    .help("checkNotExists operations"),
    counter("op_count_create_if_not_exists", |it| {
        op_count(it, OpCode::CREATE_IF_NOT_EXISTS)
    })
    .help("createIfNotExists operations"),
    counter("op_count_remove_recursive", |it| {
        op_count(it, OpCode::REMOVE_RECURSIVE)
    })
    .help("removeRecursive operations"),
    counter("op_count_check_stat", |it| op_count(it, OpCode::CHECK_STAT))
        .help("checkStat operations"),
    counter("op_count_try_remove", |it| op_count(it, OpCode::TRY_REMOVE))
        .help("tryRemove operations"),
    counter("op_count_list_with_data", |it| {
        op_count(it, OpCode::LIST_WITH_DATA)
    })
    .help("listWithData operations"),
    counter("op_count_add", |it| op_count(it, OpCode::ADD)).help("add operations"),
    counter("op_count_take", |it| op_count(it, OpCode::TAKE)).help("take operations"),
    counter("op_count_page", |it| op_count(it, OpCode::PAGE)).help("page operations"),
    counter("op_count_quorum_sync", |it| {
        op_count(it, OpCode::QUORUM_SYNC)
    })
    .help("quorumSync operations"),
];

fn op_count(stats: &ServerStats, op: OpCode) -> &AtomicU64 {
    (stats.op_counts.counter(op)).expect("the operation of each row has a counter")
}
