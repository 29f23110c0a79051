//! The scheme `inherit`, compared with the table in `docs/applications/acl-rules.md`.

use alloc::vec::Vec;
use alloc::{format, vec};

use zk_proto::inheritance::{AclInheritance, AclRole};
use zk_proto::{Acl, ErrorCode, MultiOp, Perms, Request, Response};

use super::standalone::{StandaloneClient, StandaloneHarness};
use super::{acl_entry, create_with_acl_request, delete_op, set_acl_request};

const CREATE: i32 = Perms::CREATE.0;
const CR: i32 = CREATE | Perms::READ.0;
const CD: i32 = CREATE | Perms::DELETE.0;
const CW: i32 = CREATE | Perms::WRITE.0;
const CDRW: i32 = CR | CD | CW;

/// The permissions that a role adds. Each pair has the permissions that a user needs on the source,
/// and those that the user then gains.
fn additions(role: AclRole) -> &'static [(i32, i32)] {
    match role {
        AclRole::Path | AclRole::JobDirectory | AclRole::Record | AclRole::Revision => {
            &[(CD, CW), (CW, CD)]
        }
        AclRole::MemberPath | AclRole::Directory | AclRole::ItemDirectory => &[(CR, CDRW)],
        AclRole::ClaimDirectory => &[(CR, CDRW), (Perms::DELETE.0, CDRW)],
        AclRole::Member => &[(CREATE, CW)],
        AclRole::Item | AclRole::Job | AclRole::Copy | AclRole::Move | AclRole::Replacement => &[],
    }
}

fn inherit(role: AclRole, source: &str) -> Vec<Acl> {
    let inheritance = AclInheritance {
        role,
        source,
        chosen: &[],
        withholds_write: false,
    };
    inheritance.to_acl()
}

/// Lets the client do anything, and gives `perms` to another user.
fn acl_with(user: &str, perms: Perms) -> Vec<Acl> {
    let own = acl_entry(Perms::ALL, "ip", "0.0.0.0/0");
    vec![own, acl_entry(perms, "digest", &format!("{user}:hash"))]
}

fn acl_of(harness: &mut StandaloneHarness, client: &StandaloneClient, path: &str) -> Vec<Acl> {
    match harness.call_ok(client, Request::GetAcl { path: path.into() }) {
        Response::Acl(acl, _) => acl,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_role_adds_what_the_table_says() {
    let (mut harness, client) = StandaloneHarness::with_client();
    for bits in 0..=Perms::ALL.0 {
        let parent = format!("/{bits}");
        let acl = acl_with("user", Perms(bits));
        harness.call_ok(&client, create_with_acl_request(&parent, "", acl));
        for role in AclRole::ALL {
            let path = format!("{parent}/{role:?}");
            let create = create_with_acl_request(&path, "", inherit(role, &parent));
            harness.call_ok(&client, create);
            let added = additions(role)
                .iter()
                .filter(|(needed, _)| bits & needed == *needed);
            let expected = added.fold(bits, |all, (_, more)| all | more);
            let acl = acl_of(&mut harness, &client, &path);
            assert_eq!(acl, acl_with("user", Perms(expected)), "{path}");
        }
    }
}

#[test]
fn an_item_follows_its_directory_unless_the_path_is_stricter() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.create_all(&client, &["/q", "/q/ready"]);
    let open = vec![Acl::open()];
    let (with_reader, alone) = (acl_with("a", Perms::READ), acl_with("a", Perms::CREATE));
    let with_worker = acl_with("a", Perms(CDRW));
    let cases = [
        (&open, &open, &open),
        (&open, &alone, &alone),
        (&alone, &open, &alone),
        (&with_reader, &alone, &alone),
        (&alone, &with_reader, &alone),
        (&with_reader, &with_worker, &with_worker),
    ];
    for (index, (path, directory, expected)) in cases.into_iter().enumerate() {
        harness.call_ok(&client, set_acl_request("/q", path.clone()));
        // The create follows a change that is not committed yet.
        harness.send(&client, set_acl_request("/q/ready", directory.clone()));
        let item = format!("/q/ready/{index}");
        let create = create_with_acl_request(&item, "", inherit(AclRole::Item, "/q"));
        harness.send(&client, create);
        harness.flush();
        harness.take_effects();
        assert_eq!(&acl_of(&mut harness, &client, &item), expected, "{index}");
    }
}

#[test]
fn a_move_keeps_the_acl_of_the_znode_that_its_transaction_has_deleted() {
    let (mut harness, client) = StandaloneHarness::with_client();
    for name in ["a", "b"] {
        let acl = acl_with(name, Perms::READ);
        harness.call_ok(
            &client,
            create_with_acl_request(&format!("/{name}"), "", acl),
        );
    }
    let copy = |from, to| match create_with_acl_request(to, "", inherit(AclRole::Move, from)) {
        Request::Create(create) => MultiOp::Create(create),
        other => panic!("{other:?}"),
    };
    let swap = vec![
        delete_op("/a"),
        delete_op("/b"),
        copy("/a", "/b"),
        copy("/b", "/a"),
    ];
    harness.call_ok(&client, Request::Multi(swap));
    assert_eq!(
        acl_of(&mut harness, &client, "/a"),
        acl_with("b", Perms::READ)
    );
    assert_eq!(
        acl_of(&mut harness, &client, "/b"),
        acl_with("a", Perms::READ)
    );

    let missing = create_with_acl_request("/c", "", inherit(AclRole::Move, "/missing"));
    assert_eq!(harness.call(&client, missing), Err(ErrorCode::NO_NODE));
}

#[test]
fn the_server_copies_no_acl_that_is_hidden_or_long() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let users = |count| {
        let user = |number| acl_entry(Perms::READ, "digest", &format!("{number}:hash"));
        (1..count)
            .map(user)
            .chain([acl_entry(Perms::READ, "world", "anyone")])
            .collect()
    };
    let hidden = vec![acl_entry(Perms::ALL, "digest", "other:hash")];
    let cases = [(hidden, false), (users(129), false), (users(128), true)];
    for (index, (acl, is_copied)) in cases.into_iter().enumerate() {
        let (source, path) = (format!("/{index}"), format!("/{index}-copy"));
        harness.call_ok(&client, create_with_acl_request(&source, "", acl));
        let create = create_with_acl_request(&path, "", inherit(AclRole::Copy, &source));
        let error = harness.call(&client, create).err();
        assert_eq!(error, (!is_copied).then_some(ErrorCode::INVALID_ACL));
    }
}
