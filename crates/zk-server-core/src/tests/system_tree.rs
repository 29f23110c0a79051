//! Only administrators change `/zookeeper` and the quotas in it, unless an ACL there names others.

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use zk_proto::{
    Acl, Create, CreateMode, ErrorCode, ExtendedOp, MultiOp, MultiResult, OpCode, Perms, Request,
    Response,
};

use super::extensions::{add_request, extended};
use super::standalone::{StandaloneClient, StandaloneHarness};
use super::{
    acl_entry, add_auth_request, create_ephemeral_request, create_op, create_request,
    create_with_acl_request, create_with_op_code, delete_op, delete_request, set_acl_request,
    set_data_op, set_data_request,
};
use crate::DigestAlgorithm;

const DIRECTORY: &str = "/zookeeper/quota/apps/shop";
const LIMITS: &str = "/zookeeper/quota/apps/shop/zookeeper_limits";
/// `root` administers a protected `/`, `owner` a protected `/apps/shop`, and `writer` may do all
/// else in both. An ACL in `/zookeeper` can name `delegate`.
const USERS: [&str; 6] = ["super", "root", "owner", "writer", "delegate", "anonymous"];

struct SystemTreeFixture {
    harness: StandaloneHarness,
    super_user: StandaloneClient,
}

impl SystemTreeFixture {
    fn new() -> Self {
        let mut harness = StandaloneHarness::with_config_change(|config| {
            config.auth.super_digest = Some(digest_of("super"));
        });
        let super_user = harness.connect();
        harness.call_ok(&super_user, add_auth_request("super:pw"));
        harness.create_all(&super_user, &["/apps", "/apps/shop"]);
        Self {
            harness,
            super_user,
        }
    }

    fn connect(&mut self, user: &str) -> StandaloneClient {
        let client = self.harness.connect();
        if user != "anonymous" {
            let login = add_auth_request(&format!("{user}:pw"));
            self.harness.call_ok(&client, login);
        }
        client
    }

    fn protect(&mut self, path: &str, administrator: &str) {
        let request = set_acl_request(path, acl_of(administrator));
        self.harness.call_ok(&self.super_user, request);
    }

    /// Leaves the parent of `path`, and `path` itself only with `exists`.
    fn reset(&mut self, path: &str, exists: bool) {
        let ancestors = path.match_indices('/').skip(1);
        for ancestor in ancestors.filter_map(|(end, _)| path.get(..end)) {
            if !self.harness.has_node(ancestor) {
                self.harness.create_all(&self.super_user, &[ancestor]);
            }
        }
        match (self.harness.has_node(path), exists) {
            (false, true) => self.harness.create_all(&self.super_user, &[path]),
            (true, true) => {
                _ = self
                    .harness
                    .call_ok(&self.super_user, set_data_request(path, ""))
            }
            (true, false) => _ = self.harness.call_ok(&self.super_user, delete_request(path)),
            (false, false) => {}
        }
    }

    /// Returns `false` for NOAUTH. Any other error fails the test.
    #[track_caller]
    fn is_allowed(&mut self, client: &StandaloneClient, request: Request) -> bool {
        let code = match self.harness.call(client, request) {
            Ok(Response::Multi(results)) => match results.first() {
                Some(MultiResult::Error(code)) => *code,
                _ => ErrorCode::OK,
            },
            Ok(_) => ErrorCode::OK,
            Err(code) => code,
        };
        assert!(
            [ErrorCode::OK, ErrorCode::NO_AUTH].contains(&code),
            "{code}"
        );
        code.is_ok()
    }
}

fn digest_of(user: &str) -> String {
    DigestAlgorithm::Sha1.identity(format!("{user}:pw").as_bytes())
}

fn acl_of(administrator: &str) -> Vec<Acl> {
    let all_but_admin = Perms(Perms::ALL.0 & !Perms::ADMIN.0);
    vec![
        acl_entry(Perms::ALL, "digest", &digest_of(administrator)),
        acl_entry(all_but_admin, "digest", &digest_of("writer")),
        acl_entry(Perms::READ, "world", "anyone"),
    ]
}

/// Each request that changes the znode at `path`, and whether the znode must exist before it.
fn changes_of(path: &str) -> Vec<(Request, bool)> {
    let create = create_with_op_code(OpCode::CREATE, path, CreateMode::Persistent);
    let container = Create {
        op: OpCode::CREATE_CONTAINER,
        flags: CreateMode::Container.to_flags(),
        ..create.clone()
    };
    let multi = |op: MultiOp| Request::Multi(vec![op]);
    let try_remove = ExtendedOp::TryRemove {
        path: path.into(),
        version: -1,
    };
    let remove_recursive = ExtendedOp::RemoveRecursive {
        path: path.into(),
        count_max: 1,
    };
    vec![
        (create_request(path), false),
        (create_ephemeral_request(path), false),
        (Request::Create(container), false),
        (multi(create_op(path)), false),
        (extended(ExtendedOp::CreateIfNotExists(create)), false),
        (delete_request(path), true),
        (multi(delete_op(path)), true),
        (extended(try_remove), true),
        (extended(remove_recursive), true),
        (set_data_request(path, "count=1"), true),
        (multi(set_data_op(path, -1)), true),
        (add_request(path, None), true),
        (set_acl_request(path, vec![Acl::open()]), true),
    ]
}

#[test]
fn each_change_of_the_system_tree_is_authorized_as_the_rule_says() {
    let below_limits = format!("{LIMITS}/child");
    let targets = [
        LIMITS,
        "/zookeeper/quota/apps/shop/zookeeper_stats",
        "/zookeeper/quota/apps/shop/missing/too/zookeeper_limits",
        "/zookeeper/store",
        &below_limits,
    ];
    for bits in 0..8 {
        let [protects_root, protects_path, delegates] = [1, 2, 4].map(|bit| bits & bit != 0);
        let mut fixture = SystemTreeFixture::new();
        for (is_protected, path, administrator) in [
            (protects_root, "/", "root"),
            (protects_path, "/apps/shop", "owner"),
            (delegates, "/zookeeper/quota", "delegate"),
        ] {
            if is_protected {
                fixture.protect(path, administrator);
            }
        }
        let clients = USERS.map(|user| (user, fixture.connect(user)));
        for target in targets {
            let is_quota = target != "/zookeeper/store";
            for (user, client) in &clients {
                for (request, exists) in changes_of(target) {
                    let op = request.op();
                    let expected = match *user {
                        "super" => true,
                        "delegate" if delegates && is_quota => true,
                        "writer" if delegates && is_quota && op != OpCode::SET_ACL => true,
                        user if protects_root => user == "root",
                        user if protects_path && is_quota => user == "owner",
                        _ => true,
                    };
                    fixture.reset(target, exists);
                    let is_allowed = fixture.is_allowed(client, request);
                    assert_eq!(
                        is_allowed, expected,
                        "{bits:03b}: {op} of {target} by {user}"
                    );
                }
            }
            fixture.reset(target, false);
        }
    }
}

#[test]
fn a_protected_root_protects_the_acls_of_the_system_tree_and_no_similar_path() {
    let mut fixture = SystemTreeFixture::new();
    fixture.reset("/zookeeper2/a", true);
    fixture.protect("/", "root");
    let [anonymous, root] = ["anonymous", "root"].map(|user| fixture.connect(user));
    for path in ["/zookeeper", "/zookeeper/quota"] {
        for request in [
            set_data_request(path, ""),
            set_acl_request(path, acl_of("delegate")),
        ] {
            assert!(!fixture.is_allowed(&anonymous, request.clone()), "{path}");
            assert!(fixture.is_allowed(&root, request), "{path}");
        }
    }
    assert!(fixture.is_allowed(&anonymous, delete_request("/zookeeper2/a")));
    // The ACLs that are set decide now, also against the administrator of the root.
    for path in ["/zookeeper/quota/a", "/zookeeper/a"] {
        assert!(!fixture.is_allowed(&root, create_request(path)), "{path}");
    }
    assert!(!fixture.is_allowed(&root, set_data_request("/zookeeper/config", "")));
}

#[test]
fn an_owner_creates_and_deletes_the_directories_of_its_quota_but_takes_none_over() {
    let mut fixture = SystemTreeFixture::new();
    fixture.protect("/apps", "root");
    fixture.protect("/apps/shop", "owner");
    let owner = fixture.connect("owner");
    let shared = "/zookeeper/quota/apps";
    for request in [
        create_with_acl_request(shared, "", acl_of("owner")),
        create_ephemeral_request(shared),
    ] {
        assert!(!fixture.is_allowed(&owner, request));
    }
    fixture
        .harness
        .create_all(&owner, &[shared, DIRECTORY, LIMITS]);
    for request in [
        set_acl_request(shared, acl_of("owner")),
        create_request("/zookeeper/quota/apps/zookeeper_limits"),
    ] {
        assert!(!fixture.is_allowed(&owner, request));
    }
    for path in [LIMITS, DIRECTORY, shared] {
        assert!(fixture.is_allowed(&owner, delete_request(path)), "{path}");
    }
}

#[test]
fn a_root_that_every_address_administers_counts_as_open() {
    let mut fixture = SystemTreeFixture::new();
    fixture.protect("/apps/shop", "owner");
    fixture.reset(LIMITS, false);
    let acl = vec![acl_entry(Perms::ALL, "ip", "0.0.0.0/0")];
    let [anonymous, owner] = ["anonymous", "owner"].map(|user| fixture.connect(user));
    assert!(fixture.is_allowed(&anonymous, set_acl_request("/", acl)));
    assert!(!fixture.is_allowed(&anonymous, create_request(LIMITS)));
    assert!(fixture.is_allowed(&owner, create_request(LIMITS)));
}

#[test]
fn an_uncommitted_protection_applies_to_the_next_quota() {
    for path in ["/", "/apps/shop"] {
        let mut fixture = SystemTreeFixture::new();
        fixture.reset(LIMITS, false);
        let anonymous = fixture.connect("anonymous");
        let protection = set_acl_request(path, acl_of("owner"));
        fixture.harness.send(&fixture.super_user, protection);
        assert!(
            !fixture.is_allowed(&anonymous, create_request(LIMITS)),
            "{path}"
        );
    }
}

#[test]
fn a_tenant_cannot_leave_a_quota_by_creating_its_own() {
    let mut fixture = SystemTreeFixture::new();
    fixture.protect("/apps", "root");
    fixture.protect("/apps/shop", "owner");
    let [owner, root] = ["owner", "root"].map(|user| fixture.connect(user));
    fixture.reset(LIMITS, false);
    assert!(fixture.is_allowed(&owner, create_request(LIMITS)));
    fixture.reset(LIMITS, false);

    let outer = "/zookeeper/quota/apps/zookeeper_limits";
    assert!(fixture.is_allowed(&root, create_request(outer)));
    assert!(fixture.is_allowed(&root, set_data_request(outer, "count=3,bytes=-1")));
    assert!(!fixture.is_allowed(&owner, create_request(LIMITS)));
}
