//! Requests by their operation.

use std::sync::atomic::AtomicU64;

use zk_proto::OpCode;

use super::counter;
use crate::metrics::Metric;
use crate::stats::ServerStats;

pub(in crate::metrics) const METRICS: &[Metric] = &[
    counter("op_count_total", |stats| &stats.op_counts.total)
        .help("all requests of the kinds below. A multi counts once"),
    counter("op_count_add_watch", |stats| {
        op_count(stats, OpCode::ADD_WATCH)
    })
    .help("addWatch requests"),
    counter("op_count_check", |stats| op_count(stats, OpCode::CHECK))
        .help("check requests outside a multi"),
    counter("op_count_check_watches", |stats| {
        op_count(stats, OpCode::CHECK_WATCHES)
    })
    .help("checkWatches requests"),
    counter("op_count_close_session", |stats| {
        op_count(stats, OpCode::CLOSE_SESSION)
    })
    .help("closeSession requests"),
    counter("op_count_create", |stats| op_count(stats, OpCode::CREATE))
        .help("create, create2, createContainer and createTTL requests"),
    counter("op_count_create_session", |stats| {
        op_count(stats, OpCode::CREATE_SESSION)
    })
    .help("handshakes that request a new session"),
    counter("op_count_delete", |stats| op_count(stats, OpCode::DELETE)).help("delete requests"),
    counter("op_count_exists", |stats| op_count(stats, OpCode::EXISTS)).help("exists requests"),
    counter("op_count_get_acl", |stats| op_count(stats, OpCode::GET_ACL)).help("getACL requests"),
    counter("op_count_get_all_children_number", |stats| {
        op_count(stats, OpCode::GET_ALL_CHILDREN_NUMBER)
    })
    .help("getAllChildrenNumber requests"),
    counter("op_count_get_children", |stats| {
        op_count(stats, OpCode::GET_CHILDREN)
    })
    .help("getChildren and getChildren2 requests"),
    counter("op_count_get_data", |stats| {
        op_count(stats, OpCode::GET_DATA)
    })
    .help("getData requests"),
    counter("op_count_get_ephemerals", |stats| {
        op_count(stats, OpCode::GET_EPHEMERALS)
    })
    .help("getEphemerals requests"),
    counter("op_count_multi", |stats| op_count(stats, OpCode::MULTI)).help("multi requests"),
    counter("op_count_multi_read", |stats| {
        op_count(stats, OpCode::MULTI_READ)
    })
    .help("multiRead requests"),
    counter("op_count_ping", |stats| op_count(stats, OpCode::PING)).help("ping requests"),
    counter("op_count_reconfig", |stats| {
        op_count(stats, OpCode::RECONFIG)
    })
    .help("reconfig requests"),
    counter("op_count_remove_watches", |stats| {
        op_count(stats, OpCode::REMOVE_WATCHES)
    })
    .help("removeWatches requests"),
    counter("op_count_set_acl", |stats| op_count(stats, OpCode::SET_ACL)).help("setACL requests"),
    counter("op_count_set_data", |stats| {
        op_count(stats, OpCode::SET_DATA)
    })
    .help("setData requests"),
    counter("op_count_set_watches", |stats| {
        op_count(stats, OpCode::SET_WATCHES)
    })
    .help("setWatches and setWatches2 requests"),
    counter("op_count_sync", |stats| op_count(stats, OpCode::SYNC)).help("sync requests"),
    counter("op_count_who_am_i", |stats| {
        op_count(stats, OpCode::WHO_AM_I)
    })
    .help("whoAmI requests"),
    counter("op_count_filtered_list", |stats| {
        op_count(stats, OpCode::FILTERED_LIST)
    })
    .help("filteredList operations"),
    counter("op_count_check_not_exists", |stats| {
        op_count(stats, OpCode::CHECK_NOT_EXISTS)
    })
    .help("checkNotExists operations"),
    counter("op_count_create_if_not_exists", |stats| {
        op_count(stats, OpCode::CREATE_IF_NOT_EXISTS)
    })
    .help("createIfNotExists operations"),
    counter("op_count_remove_recursive", |stats| {
        op_count(stats, OpCode::REMOVE_RECURSIVE)
    })
    .help("removeRecursive operations"),
    counter("op_count_check_stat", |stats| {
        op_count(stats, OpCode::CHECK_STAT)
    })
    .help("checkStat operations"),
    counter("op_count_try_remove", |stats| {
        op_count(stats, OpCode::TRY_REMOVE)
    })
    .help("tryRemove operations"),
    counter("op_count_list_with_data", |stats| {
        op_count(stats, OpCode::LIST_WITH_DATA)
    })
    .help("listWithData operations"),
    counter("op_count_add", |stats| op_count(stats, OpCode::ADD)).help("add operations"),
    counter("op_count_take", |stats| op_count(stats, OpCode::TAKE)).help("take operations"),
    counter("op_count_page", |stats| op_count(stats, OpCode::PAGE)).help("page operations"),
    counter("op_count_quorum_sync", |stats| {
        op_count(stats, OpCode::QUORUM_SYNC)
    })
    .help("quorumSync operations"),
];

fn op_count(stats: &ServerStats, op: OpCode) -> &AtomicU64 {
    stats
        .op_counts
        .counter(op)
        .expect("the operation of each row has a counter")
}
