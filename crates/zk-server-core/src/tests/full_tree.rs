//! A full tree refuses the writes that would grow it, and no others.

use alloc::format;

use zk_proto::ErrorCode;

use super::standalone::{StandaloneClient, StandaloneHarness, configured_harness};
use super::*;

const LIMIT_BYTES: u64 = 400_000;

/// Each function creates a znode at or near this path.
const LEAKS: [fn(&str) -> Request; 6] = [
    |path| {
        Request::Create(create_with_op_code(
            OpCode::CREATE_CONTAINER,
            path,
            CreateMode::Container,
        ))
    },
    |path| create_with_data_request(path, &"x".repeat(500)),
    |path| create_request(&format!("{path}{}", "語".repeat(200))),
    |path| {
        create_with_acl_request(
            path,
            "x",
            [acl_entry(Perms::ALL, "digest", &format!("{path}:x"))].into(),
        )
    },
    create_sequential_request,
    create_ephemeral_request,
];

/// All writes are outstanding together.
fn fill_tree(leak: fn(&str) -> Request) -> (StandaloneHarness, StandaloneClient) {
    let (mut harness, client) =
        configured_harness(|config| config.memory.tree_bytes = LIMIT_BYTES.try_into().ok());
    harness.call_ok(
        &client,
        create_with_data_request("/large", &"x".repeat(30_000)),
    );
    harness.create_all(&client, &["/a"]);
    for number in 0..3_200 {
        harness.send(&client, leak(&format!("/{number}")));
    }
    harness.flush();
    harness.take_effects();
    (harness, client)
}

#[test]
fn each_leak_ends_below_the_limit_and_a_delete_helps_at_once() {
    for leak in LEAKS {
        let (mut harness, client) = fill_tree(leak);
        let bytes = harness.server.tree().memory_bytes();
        assert!(
            (LIMIT_BYTES * 89 / 100..LIMIT_BYTES).contains(&bytes),
            "{bytes}"
        );
        assert_eq!(harness.recover().tree.memory_bytes(), bytes);
        harness.assert_error(&client, leak("/further"), ErrorCode::QUOTA_EXCEEDED);

        let other = harness.connect();
        harness.call_ok(&other, create_ephemeral_request("/lock"));
        harness.call_ok(&other, set_data_request("/large", &"y".repeat(30_000)));
        harness.call_ok(
            &other,
            Request::Multi([create_op("/b"), delete_op("/a")].into()),
        );
        assert!(harness.has_node("/b"));

        harness.send(&other, delete_request("/large"));
        harness.call_ok(&client, leak("/further"));
    }
}

#[test]
fn exchanging_acls_does_not_pass_the_limit() {
    let (mut harness, client) = fill_tree(LEAKS[1]);
    let acl = |number| {
        [
            Acl::open(),
            acl_entry(Perms::READ, "digest", &format!("{number:02000}:x")),
        ]
        .to_vec()
    };
    harness.call_ok(&client, set_acl_request("/a", acl(0)));
    for number in 1..100 {
        for acl in [acl(0), acl(number)] {
            harness.send(&client, set_acl_request(&format!("/{number}"), acl));
        }
    }
    harness.flush();
    assert!(harness.server.tree().memory_bytes() < LIMIT_BYTES);
}

#[test]
fn a_move_may_use_a_part_of_the_reserve_even_if_it_frees_an_ephemeral() {
    for (added_bytes, thousandths_max) in [(60, 950), (120, 925), (200, 900)] {
        let (mut harness, client) = fill_tree(|path| create_with_data_request(path, "x"));
        let before = harness.server.tree().memory_bytes();
        let suffix = "x".repeat(added_bytes);
        for number in 0..400 {
            let Request::Create(create) =
                create_with_data_request(&format!("/{number}{suffix}"), "x")
            else {
                unreachable!()
            };
            let old = delete_op(&format!("/{number}"));
            harness.send(&client, create_ephemeral_request("/claim"));
            let ops = [old, delete_op("/claim"), MultiOp::Create(create)];
            harness.send(&client, Request::Multi(ops.into()));
            harness.flush();
            harness.take_effects();
        }
        let bytes = harness.server.tree().memory_bytes();
        let bytes_max = LIMIT_BYTES * thousandths_max / 1000;
        assert!(bytes.abs_diff(bytes_max) < 1000, "{before} {bytes}");
    }
}
