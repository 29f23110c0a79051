//! Authorization: every operation, in every form in which a client can request it, with every set
//! of permissions and every kind of identity, compared with a table.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use zk_proto::{
    Acl, AddWatchMode, ErrorCode, ExtendedOp, Id, MultiOp, MultiResult, OpCode, PageRequest, Perms,
    Request, Response, SetWatches, Zxid,
};

use super::extensions::{ANY_STAT, add_request, extended, list_request, take_request};
use super::standalone::{StandaloneClient, StandaloneHarness, connect_request};
use super::{
    acl_entry, add_auth_request, add_watch_request, check_op, check_watches_request, create_op,
    create_request, create_with_acl_request, delete_op, delete_request, exists_request,
    get_children_op, get_children_request, get_children2_request, get_data_op, get_data_request,
    get_ephemerals_request, reconfig_request, remove_watches_request, set_acl_request, set_data_op,
    set_data_request, strings, sync_request,
};
use crate::{AuthConfig, CoreConfig, Effect, TreePermissions};

/// The parent and the znode. Both have the same ACL.
const PARENT: &str = "/p";
const NODE: &str = "/p/n";

/// The identities in the ACL, and whether the client has them. The client has proved `me:pw`, the
/// SASL user `me` and the subject `CN=me`, and connects from 10.0.0.1.
const ACL_IDENTITIES: [(&str, &str, bool); 12] = [
    ("world", "anyone", true),
    ("digest", "me:xlpJGzVhaayvpHfFn/RwowgwqI4=", true),
    ("digest", "you:xlpJGzVhaayvpHfFn/RwowgwqI4=", false),
    ("ip", "10.0.0.0/24", true),
    ("ip", "10.0.1.0/24", false),
    ("ip", "::/0", false),
    ("sasl", "me", true),
    ("sasl", "everybody", true),
    ("sasl", "me@OTHER", false),
    ("sasl", "CN=me", false),
    ("x509", "CN=me", true),
    ("x509", "CN=me,O=other", false),
];

struct AclFixture {
    harness: StandaloneHarness,
    admin: StandaloneClient,
    requester: StandaloneClient,
    acl: Vec<Acl>,
}

impl AclFixture {
    fn new(perms: i32, (scheme, id, _): (&str, &str, bool), skip_acl: bool) -> Self {
        let mut harness = StandaloneHarness::with_config(CoreConfig {
            skip_acl,
            auth: AuthConfig {
                super_digest: Some("root:qScoE+LkbrbWBh/au3OD5Aq2Yx0=".into()),
                sasl_enabled: true,
                x509_enabled: true,
                any_sasl_user: Some("everybody".into()),
                super_users: vec![Id::new("sasl", "admin"), Id::new("x509", "CN=admin")],
                ..AuthConfig::default()
            },
            ..CoreConfig::default()
        });
        let admin = harness.connect();
        harness.call_ok(&admin, add_auth_request("root:pw"));
        harness.subject = Some("CN=me".into());
        let requester = harness.connect_from("10.0.0.1", connect_request(10_000));
        harness.subject = None;
        harness.authenticate_with_sasl(&requester, "me");
        harness.call_ok(&requester, add_auth_request("me:pw"));
        let acl = vec![acl_entry(Perms(perms), scheme, id)];
        for path in [PARENT, NODE] {
            harness.call_ok(&admin, create_with_acl_request(path, "", acl.clone()));
        }
        Self {
            harness,
            admin,
            requester,
            acl,
        }
    }

    /// Recreates the znodes that a request has changed.
    fn recreate_nodes(&mut self) {
        for (path, expected) in [(NODE, true), ("/p/new", false)] {
            let is_there = self.harness.has_node(path);
            if expected && !is_there {
                let acl = self.acl.clone();
                let request = create_with_acl_request(path, "", acl);
                self.harness.call_ok(&self.admin, request);
            } else if !expected && is_there {
                self.harness.call_ok(&self.admin, delete_request(path));
            }
        }
    }
}

/// Writes, with the permission that each needs. Creations and deletions need it on the parent.
fn writes_with_perms() -> [(MultiOp, Perms); 4] {
    [
        (create_op("/p/new"), Perms::CREATE),
        (delete_op(NODE), Perms::DELETE),
        (set_data_op(NODE, -1), Perms::WRITE),
        (check_op(NODE, -1), Perms::READ),
    ]
}

fn requests_with_perms(acl: &[Acl]) -> Vec<(Request, Perms)> {
    let path = || String::from(NODE);
    let create = super::create_with_op_code(OpCode::CREATE, NODE, zk_proto::CreateMode::Persistent);
    vec![
        (create_request("/p/new"), Perms::CREATE),
        (delete_request(NODE), Perms::DELETE),
        (set_data_request(NODE, ""), Perms::WRITE),
        (set_acl_request(NODE, acl.to_vec()), Perms::ADMIN),
        (exists_request(NODE, true), Perms::READ),
        (get_data_request(NODE, true), Perms::READ),
        (get_children_request(NODE, true), Perms::READ),
        (get_children2_request(NODE, false), Perms::READ),
        (Request::GetAcl { path: path() }, Perms::READ | Perms::ADMIN),
        (Request::GetAllChildrenNumber { path: path() }, Perms::READ),
        (
            extended(ExtendedOp::CheckNotExists {
                path: path(),
                version: -7,
            }),
            Perms::READ,
        ),
        (
            extended(ExtendedOp::CreateIfNotExists(create)),
            Perms::CREATE,
        ),
        (
            extended(ExtendedOp::RemoveRecursive {
                path: path(),
                count_max: 1,
            }),
            Perms::DELETE,
        ),
        (
            extended(ExtendedOp::CheckStat {
                path: path(),
                version: -1,
                stat: ANY_STAT,
            }),
            Perms::READ,
        ),
        (
            extended(ExtendedOp::TryRemove {
                path: path(),
                version: -1,
            }),
            Perms::DELETE,
        ),
        (list_request(NODE, None), Perms::READ),
        (list_request(PARENT, Some((true, true))), Perms::READ),
        (
            Request::Page(Box::new(PageRequest {
                path: path(),
                ..Default::default()
            })),
            Perms::READ,
        ),
    ]
}

/// Operations that need no permission.
fn unrestricted_requests() -> Vec<Request> {
    vec![
        sync_request(),
        Request::QuorumSync { path: NODE.into() },
        Request::Ping,
        Request::WhoAmI,
        get_ephemerals_request(""),
        add_watch_request(NODE, AddWatchMode::Persistent),
        check_watches_request(NODE, 4),
        remove_watches_request(NODE, 4),
        Request::SetWatches(SetWatches::default()),
    ]
}

/// Sends every operation in every form, and checks each result. `has` returns whether the client
/// has a permission.
fn check_all_operations(fixture: &mut AclFixture, case: &str, has: impl Fn(Perms) -> bool) {
    let asker = fixture.requester.clone();
    for (request, needed) in requests_with_perms(&fixture.acl) {
        let shown = format!("{case}: {}", request.op());
        let (header, _) = fixture.harness.call_with_header(&asker, request);
        let expected = if has(needed) {
            ErrorCode::OK
        } else {
            ErrorCode::NO_AUTH
        };
        assert_eq!(header.err, expected, "{shown}");
        fixture.recreate_nodes();
    }
    for (op, needed) in writes_with_perms() {
        let shown = format!("{case}: {op:?} in multi");
        let Ok(Response::Multi(results)) = fixture.harness.call(&asker, Request::Multi(vec![op]))
        else {
            panic!("{shown}");
        };
        let refused = results == [MultiResult::Error(ErrorCode::NO_AUTH)];
        assert_eq!(refused, !has(needed), "{shown}: {results:?}");
        fixture.recreate_nodes();
    }
    for op in [get_data_op(NODE, false), get_children_op(NODE, false)] {
        let Ok(Response::Multi(results)) =
            fixture.harness.call(&asker, Request::MultiRead(vec![op]))
        else {
            panic!("{case}: multiRead");
        };
        let refused = results == [MultiResult::Error(ErrorCode::NO_AUTH)];
        assert_eq!(refused, !has(Perms::READ), "{case}: {results:?}");
    }
    let (read, write) = (has(Perms::READ), has(Perms::WRITE));
    let item = create_with_acl_request("/p/0000000000", "", fixture.acl.clone());
    _ = fixture.harness.call(&fixture.admin, item);
    fixture
        .harness
        .call_ok(&fixture.admin, set_data_request(NODE, ""));
    for (request, is_allowed) in [
        (add_request(NODE, None), read && write),
        (
            take_request(PARENT, "", NODE),
            read && write && has(Perms::DELETE),
        ),
    ] {
        let expected = if is_allowed {
            Ok(())
        } else {
            Err(ErrorCode::NO_AUTH)
        };
        assert_eq!(
            fixture.harness.call(&asker, request).map(drop),
            expected,
            "{case}"
        );
    }
    for request in unrestricted_requests() {
        let shown = format!("{case}: {}", request.op());
        assert!(fixture.harness.call(&asker, request).is_ok(), "{shown}");
    }
    check_events(fixture, case, has(Perms::READ));
}

fn check_events(fixture: &mut AclFixture, case: &str, may_read: bool) {
    let asker = fixture.requester.clone();
    let events = |harness: &mut StandaloneHarness| {
        let to_asker = |effect: &Effect| match effect {
            Effect::Notify { conn, .. } => *conn == asker.conn,
            _ => false,
        };
        harness.take_effects().into_iter().filter(to_asker).count()
    };
    let recursive = add_watch_request("/", AddWatchMode::PersistentRecursive);
    fixture.harness.call_ok(&asker, recursive);
    fixture.harness.take_effects();
    for request in [
        set_data_request(NODE, "x"),
        delete_request(NODE),
        create_with_acl_request(NODE, "", fixture.acl.clone()),
    ] {
        let shown = format!("{case}: event of {}", request.op());
        fixture.harness.call_ok(&fixture.admin, request);
        assert_eq!(
            events(&mut fixture.harness),
            usize::from(may_read),
            "{shown}"
        );
    }
    let paths = || strings(&[NODE]);
    for (data, exist, child) in [
        (paths(), vec![], vec![]),
        (vec![], paths(), vec![]),
        (vec![], vec![], paths()),
    ] {
        let watches = SetWatches {
            relative_zxid: Zxid(0),
            data,
            exist,
            child,
            persistent: Some((vec![], vec![])),
        };
        let request = Request::SetWatches(watches);
        fixture.harness.call_ok(&asker, request);
        let shown = format!("{case}: setWatches");
        assert_eq!(
            events(&mut fixture.harness),
            usize::from(may_read),
            "{shown}"
        );
    }
}

#[test]
fn every_operation_is_authorized_as_the_table_says() {
    for perms in 0..32 {
        for granted in ACL_IDENTITIES {
            let case = format!("{perms:05b} to {granted:?}");
            let mut fixture = AclFixture::new(perms, granted, false);
            let has = |needed| granted.2 && Perms(perms).intersects(needed);
            check_all_operations(&mut fixture, &case, has);
        }
    }
}

#[test]
fn identities_end_with_the_connection_that_proved_them() {
    for perms in [1, 31] {
        let mut fixture = AclFixture::new(perms, ACL_IDENTITIES[1], false);
        let moved = fixture.harness.reconnect(&fixture.requester);
        fixture.requester = moved;
        check_all_operations(&mut fixture, "moved", |_| false);
        let asker = fixture.requester.clone();
        fixture.harness.call_ok(&asker, add_auth_request("me:pw"));
        fixture.harness.call_ok(&asker, exists_request(NODE, false));
    }
}

#[test]
fn the_identities_of_tls_and_sasl_do_not_move_with_a_session() {
    for granted in ACL_IDENTITIES.into_iter().skip(6) {
        let mut fixture = AclFixture::new(31, granted, false);
        fixture.requester = fixture.harness.reconnect(&fixture.requester);
        check_all_operations(&mut fixture, "moved", |_| false);
    }
}

#[test]
fn the_super_users_of_tls_and_sasl_may_do_everything() {
    for (subject, user, is_super) in [
        ("CN=admin", "nobody", true),
        ("CN=nobody", "admin", true),
        ("admin", "CN=admin", false),
        // This user only matches all entries of the scheme `sasl`.
        ("CN=super", "super", false),
    ] {
        let mut fixture = AclFixture::new(31, ACL_IDENTITIES[2], false);
        fixture.harness.subject = Some(subject.into());
        fixture.requester = fixture.harness.connect();
        fixture
            .harness
            .authenticate_with_sasl(&fixture.requester, user);
        check_all_operations(&mut fixture, subject, |_| is_super);
    }
}

#[test]
fn a_write_behind_an_uncommitted_set_acl_is_judged_by_the_new_acl() {
    let mut fixture = AclFixture::new(31, ACL_IDENTITIES[0], false);
    let read_only = vec![acl_entry(Perms::READ, "world", "anyone")];
    fixture
        .harness
        .send(&fixture.admin, set_acl_request(NODE, read_only));
    let write = set_data_request(NODE, "x");
    fixture
        .harness
        .assert_error(&fixture.requester, write, ErrorCode::NO_AUTH);
}

#[test]
fn a_failed_sasl_login_ends_as_the_settings_say() {
    for (allows_failed_sasl, is_required, expected) in [
        (false, false, ErrorCode::AUTH_FAILED),
        (true, false, ErrorCode::OK),
        (true, true, ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH),
    ] {
        let mut config = CoreConfig::default();
        config.auth.allows_failed_sasl = allows_failed_sasl;
        config
            .auth
            .enforced_schemes
            .extend(is_required.then(|| "sasl".into()));
        let mut harness = StandaloneHarness::with_config(config);
        let client = harness.connect();
        harness.take_effects();
        harness.send_sasl_outcome(&client, crate::SaslOutcome::Failed);
        let effects = harness.take_effects();
        let is_reply = |effect: &Effect| match effect {
            Effect::Reply { header, .. } => header.err == expected,
            _ => false,
        };
        assert!(effects.iter().any(is_reply), "{effects:?}");
        let is_closed = effects
            .iter()
            .any(|effect| matches!(effect, Effect::Close { .. }));
        assert_eq!(is_closed, expected != ErrorCode::OK);
    }
}

#[test]
fn every_client_may_do_everything_when_acls_are_skipped() {
    for granted in ACL_IDENTITIES {
        let mut fixture = AclFixture::new(0, granted, true);
        check_all_operations(&mut fixture, "skipACL", |_| true);
    }
}

#[test]
fn a_reconfig_is_refused_while_reconfig_is_disabled() {
    let mut fixture = AclFixture::new(31, ACL_IDENTITIES[0], false);
    let admin = fixture.admin.clone();
    let reply = fixture.harness.call(&admin, reconfig_request(None, None));
    assert_eq!(reply, Err(ErrorCode::RECONFIG_DISABLED));
}

/// The caller of the core checks a snapshot request with this query, and reads the bytes itself.
#[test]
fn only_an_administrator_of_every_znode_has_access_to_a_snapshot() {
    for granted @ (_, _, is_held) in ACL_IDENTITIES {
        for perms in [Perms::READ | Perms::WRITE, Perms::ADMIN] {
            let fixture = AclFixture::new(perms.0, granted, false);
            let core = &fixture.harness.server;
            let expected = TreePermissions {
                administers_every_znode: is_held && perms == Perms::ADMIN,
                ..TreePermissions::default()
            };
            let rights = core.tree_permissions_of_connection(fixture.requester.conn);
            assert_eq!(rights, Some(expected), "{granted:?} with {perms:?}");
            let rights = core
                .tree_permissions_of_connection(fixture.admin.conn)
                .unwrap();
            assert!(rights.is_super && rights.administers_every_znode);
        }
    }
}

#[test]
fn the_table_contains_every_operation() {
    let mut known: Vec<OpCode> = requests_with_perms(&[])
        .iter()
        .map(|(request, _)| request.op())
        .collect();
    known.extend(unrestricted_requests().iter().map(Request::op));
    // The remaining operations: other forms of create and setWatches, those that are tested
    // above, operations that prove or end an identity, reconfig, and operations that no client may
    // send.
    known.extend([
        OpCode::CREATE2,
        OpCode::CREATE_CONTAINER,
        OpCode::CREATE_TTL,
        OpCode::SET_WATCHES2,
        OpCode::MULTI,
        OpCode::MULTI_READ,
        OpCode::ADD,
        OpCode::TAKE,
        OpCode::AUTH,
        OpCode::SASL,
        OpCode::CLOSE_SESSION,
        OpCode::RECONFIG,
        OpCode::SNAPSHOT,
        OpCode::NOTIFICATION,
        OpCode::CHECK,
        OpCode::DELETE_CONTAINER,
        OpCode::CREATE_SESSION,
        OpCode::ERROR,
    ]);
    for op in OpCode::ALL {
        assert!(known.contains(op), "{op}");
    }
}
