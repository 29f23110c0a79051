//! The rule for ACLs (ADR 31), with two users, an operator, a reader and a stranger.
//!
//! The oracle reads no ACL. It tries each request as each client.

use anyhow::{Context, Result, ensure};
use zk_client::{Client, ClientLogin, ErrorKind, Handle};
use zk_proto::path::join;
use zk_proto::{Acl, Id, Perms};

use super::Verdict::{self, Passed};
use super::network::Role;
use super::rights::{OPERATOR, PEER, READER, SUBJECT, role_perms};
use super::run::LifecycleStep::{self, Check, Prepare, Start, Stop, Work};
use super::run::{TableCell, TestRun};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LoginScheme {
    Digest,
    Sasl,
}

/// The znodes that the operator protects, and the time of that change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProtectedZnodes {
    /// An ancestor. The recipe's path and its parent are missing.
    Ancestor,
    /// The recipe's path, below an open parent. The subject has only the rights of its role.
    Path,
    /// The whole subtree, after the recipe has started in an open one.
    Late,
    /// An ancestor. After the recipe has started, the reader replaces another user.
    NewReader,
}

#[derive(Debug, Clone, Copy)]
struct AclSetup {
    scheme: LoginScheme,
    protection: ProtectedZnodes,
    is_subject_admin: bool,
    is_peer_admin: bool,
    /// Whether a user must copy an ACL whose hashes it cannot read.
    hides_hashes: bool,
}

/// The stranger can do nothing, the operator and the reader can read everything, and the recipe
/// keeps its promise. With hidden hashes, that takes a default ACL. Without one, the recipe may
/// refuse to work, but it opens nothing, and accepts no item that a user cannot read.
pub(super) fn each_user_has_its_rights(cell: &mut TableCell) -> Result<Verdict> {
    use ProtectedZnodes::{Ancestor, Late, NewReader, Path};
    for scheme in [LoginScheme::Digest, LoginScheme::Sasl] {
        for protection in [Ancestor, Path, Late, NewReader] {
            let [is_subject_admin, is_peer_admin] = [1, 2].map(|bit| cell.seed() & bit != 0);
            let are_admins = is_subject_admin && is_peer_admin;
            let setup = AclSetup {
                scheme,
                protection,
                is_subject_admin,
                is_peer_admin,
                hides_hashes: scheme == LoginScheme::Digest && !cell.has_extensions && !are_admins,
            };
            let recipe = cell.recipe_type().to_owned();
            let mut result = cell.run(async |run| check_cycle(run, &recipe, setup).await);
            if setup.hides_hashes && result.is_ok() {
                result = cell.run(async |run| check_refusal(run, &recipe, setup).await);
            }
            result.with_context(|| format!("{setup:?}"))?;
        }
    }
    Ok(Passed)
}

async fn check_cycle(mut run: TestRun, recipe: &str, setup: AclSetup) -> Result<()> {
    let users = ProbingClients::connect(&mut run, recipe, setup).await?;
    if setup.hides_hashes {
        for actor in run.both_actors() {
            actor.zk = actor
                .zk
                .with_acl(setup.acl(Perms::ALL - Perms::ADMIN, READER));
        }
    }
    run.steps(&[Prepare, Start]).await?;
    if matches!(
        setup.protection,
        ProtectedZnodes::Late | ProtectedZnodes::NewReader
    ) {
        for path in users.protected_paths(&run) {
            let set = users.operator.set_acl(path, users.acl.clone());
            set.into_future().optional().await?;
        }
    }
    const STEPS: [&[LifecycleStep]; 3] = [&[], &[Work], &[Check, Stop, Check]];
    for steps in STEPS {
        run.steps(steps).await?;
        for path in users.protected_paths(&run) {
            check_denied(&users.stranger, &path).await?;
            check_readable(&users.operator, &path).await?;
            check_readable(&users.reader, &path).await?;
        }
    }
    Ok(())
}

async fn check_refusal(mut run: TestRun, recipe: &str, mut setup: AclSetup) -> Result<()> {
    // The recipe that writes for such a reader has a row of its own.
    if run.recipe.properties().only_reads {
        return Ok(());
    }
    if setup.protection != ProtectedZnodes::Path {
        setup.protection = ProtectedZnodes::Ancestor;
    }
    // A recipe never leaves out the reader, so the operator is the user whom it could miss.
    let users = ProbingClients::connect(&mut run, recipe, setup).await?;
    let mut acl = users.acl.clone();
    acl.retain(|entry| entry.id != setup.id(READER));
    users.operator.set_acl(&*users.top, acl).await?;

    let _refusal = run.steps(&[Prepare, Start]).await;
    for path in users.protected_paths(&run) {
        check_denied(&users.stranger, &path).await?;
        // A claim has the name of its item.
        if run
            .network
            .state()
            .znodes
            .get(&path)
            .is_none_or(|znode| znode.mode.is_ephemeral())
        {
            continue;
        }
        let name = path.rsplit('/').next().unwrap();
        if ["queue-", "qn-", "entry-"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
        {
            for user in [&users.operator, &run.client, &run.admin] {
                check_readable(user, &path).await?;
            }
        }
    }
    Ok(())
}

/// The clients beside the two actors.
struct ProbingClients {
    operator: Client,
    reader: Client,
    /// Has no login, or that of the former reader.
    stranger: Client,
    /// The znode that the operator protects.
    top: String,
    /// The ACL that the operator sets last.
    acl: Vec<Acl>,
}

impl ProbingClients {
    /// Also gives the actors their logins and their path.
    async fn connect(run: &mut TestRun, recipe: &str, setup: AclSetup) -> Result<Self> {
        let mut seed = run.client.session().id().0.cast_unsigned();
        let mut connect = |user: Option<&str>, role| {
            seed += 1;
            let builder = run.builder.clone().random_seed(seed.rotate_left(32));
            let builder = builder.connector(run.network.connector(role));
            match (user.map(user_name), setup.scheme) {
                (None, _) => builder,
                (Some(name), LoginScheme::Digest) => {
                    builder.auth("digest", format!("{name}:secret"))
                }
                (Some(name), LoginScheme::Sasl) => {
                    builder.sasl(ClientLogin::digest_md5(name, "secret"))
                }
            }
            .connect()
        };
        let has_former_reader = setup.protection == ProtectedZnodes::NewReader;
        let stranger = connect(has_former_reader.then_some(FORMER), Role::Peer).await?;
        let operator = connect(Some(OPERATOR), Role::Peer).await?;
        let reader = connect(Some(READER), Role::Peer).await?;
        let subject = connect(Some(SUBJECT), Role::Subject).await?;
        let peer = connect(Some(PEER), Role::Peer).await?;

        let top = join(&run.root, "shop");
        let (path, subject_perms) = match setup.protection {
            ProtectedZnodes::Path => (top.clone(), role_perms(run, recipe)),
            _ => (join(&top, "team/recipe"), Perms::ALL - Perms::ADMIN),
        };
        // These descriptions put a recipe at a child of the path, which needs more than its role.
        let subject_perms = match recipe {
            "MultiLock" | "TtlNode" => Perms::ALL - Perms::ADMIN,
            _ => subject_perms,
        };
        let acl = setup.acl(subject_perms, READER);
        let first_acl = match setup.protection {
            ProtectedZnodes::Ancestor | ProtectedZnodes::Path => acl.clone(),
            ProtectedZnodes::Late => vec![Acl::open()],
            ProtectedZnodes::NewReader => setup.acl(subject_perms, FORMER),
        };
        operator.create(&*top, "").acl(first_acl).await?;
        for (actor, zk) in run.both_actors().into_iter().zip([&subject, &peer]) {
            (actor.zk, actor.path) = (Handle::clone(zk), path.clone());
        }
        (run.client, run.admin) = (subject, peer);
        Ok(Self {
            operator,
            reader,
            stranger,
            top,
            acl,
        })
    }

    /// The top, its descendants, and the znodes that a recipe keeps beside its path.
    fn protected_paths(&self, run: &TestRun) -> Vec<String> {
        let mut paths = run.paths();
        paths.retain(|path| path.starts_with(&self.top));
        paths
    }
}

impl AclSetup {
    fn acl(self, subject_perms: Perms, reader: &str) -> Vec<Acl> {
        let admin = |is_admin| {
            if is_admin {
                Perms::ADMIN
            } else {
                Perms::empty()
            }
        };
        let peer_perms = Perms::ALL - Perms::ADMIN;
        vec![
            Acl::new(Perms::ALL, self.id(OPERATOR)),
            Acl::new(
                subject_perms | admin(self.is_subject_admin),
                self.id(SUBJECT),
            ),
            Acl::new(peer_perms | admin(self.is_peer_admin), self.id(PEER)),
            Acl::new(Perms::READ, self.id(reader)),
        ]
    }

    fn id(self, user: &str) -> Id {
        match self.scheme {
            LoginScheme::Digest => Id::new("digest", user),
            LoginScheme::Sasl => Id::new("sasl", user_name(user)),
        }
    }
}

/// The servers check the permission first, so none of these requests changes anything.
async fn check_denied(zk: &Handle, path: &str) -> Result<()> {
    const NO_VERSION: i32 = i32::MAX;
    let child = join(path, "missing");
    let results = [
        zk.get(path).await.map(drop),
        zk.set(path, "").version(NO_VERSION).await.map(drop),
        zk.set_acl(path, [Acl::open()])
            .version(NO_VERSION)
            .await
            .map(drop),
        zk.txn().create(&*child, "").delete(&*child).await.map(drop),
    ];
    for result in results {
        let is_denied = result
            .as_ref()
            .is_err_and(|error| matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::NoNode));
        ensure!(is_denied, "the stranger gets {result:?} for {path}");
    }
    Ok(())
}

async fn check_readable(zk: &Handle, path: &str) -> Result<()> {
    let read = zk.get(path).optional().await;
    read.map(drop).context("a user is locked out")
}

/// The JAAS file that lets each user authenticate with SASL.
pub(super) fn jaas_text() -> String {
    let users = [OPERATOR, SUBJECT, PEER, READER, FORMER];
    let users = users.map(|user| format!("user_{}=\"secret\"", user_name(user)));
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    format!("Server {{ {module} required {}; }};", users.join(" "))
}

fn user_name(user: &str) -> &str {
    user.split(':').next().unwrap()
}

/// A user with the hash of its login.
const FORMER: &str = "former:6LLVO9B/ttZIeAeXJzOwf+prDMI=";
