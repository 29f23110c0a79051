//! Rules for clients with restricted rights. No client sets a marker directory.
//!
//! The runs share one server, so a chroot stands for the root of the tree.

use anyhow::{Context, Result, ensure};
use zk_client::{ErrorKind, Outcome};
use zk_proto::{Acl, Id, Perms};
use zk_recipes::Error;

use super::Verdict::{self, Passed};
use super::network::{Fault, Role};
use super::run::LifecycleStep::Prepare;
use super::run::{CYCLE, TableCell, TestRun, is_marker};
use super::situations::{move_to_chroot, run_cycle_with_fault};
use super::surroundings::is_callers_znode;

/// The ACLs that an operator has set before the application starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rights {
    /// The users have all rights in `/shop`, and may only read the root.
    RestrictedRoot,
    /// The users lack ADMIN everywhere, so the server hides the hashes from them.
    WithoutAdmin,
    /// The peer owns the recipe's path. The subject has only what its role needs.
    Roles,
    /// Each user has a default ACL that lets only itself write. The path has a further reader.
    DefaultAcl,
    /// The users may only read outside the recipe's path, so their writes have no marker.
    OnlyPath,
}

/// Each recipe works with each set of rights, with one identity and with two.
pub(super) fn a_recipe_needs_few_rights(cell: &mut TableCell) -> Result<Verdict> {
    use Rights::{DefaultAcl, OnlyPath, RestrictedRoot, Roles, WithoutAdmin};
    let recipe = cell.recipe_type().to_owned();
    for rights in [RestrictedRoot, WithoutAdmin, Roles, DefaultAcl, OnlyPath] {
        for subject in [PEER, SUBJECT] {
            let result = cell.run(async |mut run| {
                restrict(&mut run, &recipe, rights, subject).await?;
                run.steps(&[Prepare]).await?;
                for step in CYCLE {
                    run.steps(&[*step]).await?;
                    check_marker_places(&run, &recipe, rights)?;
                }
                check_derived_acls(&run, rights)?;
                run.check_no_ephemerals()
            });
            result.with_context(|| format!("{rights:?} as {subject}"))?;
        }
    }
    Ok(Passed)
}

/// With a marker beside the path, a lost reply causes no error. Without a marker, the outcome of a
/// write can be unknown, but the recipe does not repeat the write, and leaves no ephemeral znode.
pub(super) fn lose_each_reply_with_few_rights(cell: &mut TableCell) -> Result<Verdict> {
    let recipe = cell.recipe_type().to_owned();
    for rights in [Rights::RestrictedRoot, Rights::OnlyPath] {
        let is_allowed = |error: &Error| {
            let is_unknown = error.kind() == Some(&ErrorKind::ConnectionLoss)
                && error.outcome() == Outcome::Unknown;
            *error == Error::NotConnected || is_unknown && rights == Rights::OnlyPath
        };
        for request in 0.. {
            let has_occurred = cell.run(async |mut run| {
                restrict(&mut run, &recipe, rights, SUBJECT).await?;
                run_cycle_with_fault(&mut run, (Fault::LostWriteReply, request), is_allowed).await
            });
            if !has_occurred.with_context(|| format!("{rights:?} at write {request}"))? {
                break;
            }
        }
    }
    Ok(Passed)
}

/// Creates the operator's znodes, and authenticates the actors.
async fn restrict(run: &mut TestRun, recipe: &str, rights: Rights, subject: &str) -> Result<()> {
    let owners = grant(Perms::ALL, &[PEER, subject]);
    let public = vec![Acl::new(Perms::READ, Id::anyone())];
    let without_admin = grant(Perms::ALL - Perms::ADMIN, &[PEER, subject]);
    let role = Acl::new(role_perms(run, recipe), Id::new("ip", "127.0.0.0/8"));
    let mut acls = match rights {
        Rights::RestrictedRoot => vec![public, owners],
        Rights::WithoutAdmin => vec![without_admin.clone(); 3],
        Rights::Roles => vec![
            public,
            owners,
            [grant(Perms::ALL, &[PEER]), vec![role]].concat(),
        ],
        Rights::DefaultAcl => {
            let with_reader = [owners.clone(), grant(Perms::READ, &[READER])].concat();
            vec![public, owners, with_reader]
        }
        Rights::OnlyPath => vec![public.clone(), public, owners],
    };

    let builder = run.builder.clone().auth("digest", login(OPERATOR));
    let connector = run.network.connector(Role::Peer);
    let operator = builder.connector(connector).connect().await?;
    let chroot = format!("{}/tree", run.root);
    let with_operator = |acl| [acl, grant(Perms::ALL, &[OPERATOR])].concat();
    let paths = ["", "/shop", PATH, "/shop/recipe/a", "/shop/recipe/b"];
    // A `MultiLock` has a path for each of its locks.
    if let ("MultiLock", [_, _, acl]) = (recipe, acls.as_slice()) {
        acls.resize(paths.len(), acl.clone());
    }
    for (path, acl) in paths.into_iter().zip(acls) {
        let create = operator.create(format!("{chroot}{path}"), "");
        create.acl(with_operator(acl)).await?;
    }
    move_to_chroot(run, &chroot, PATH)?;
    run.client.add_auth("digest", login(subject)).await?;
    run.admin.add_auth("digest", login(PEER)).await?;

    // Without the extensions, a recipe shares its znodes only with users whose hashes it knows.
    let has_hidden_peer =
        subject != PEER && (rights == Rights::WithoutAdmin || has_records(recipe));
    let needs_hashes = !run.has_extensions && (needs_operators_hash(recipe) || has_hidden_peer);
    // A worker writes each job that it begins.
    let shared_perms = match recipe {
        "JobQueue" => Perms::READ | Perms::WRITE,
        _ => Perms::READ,
    };
    for (actor, user) in run.both_actors().into_iter().zip([subject, PEER]) {
        let acl = match rights {
            Rights::DefaultAcl => [
                grant(Perms::ALL, &[user]),
                grant(shared_perms, &[PEER, subject]),
            ]
            .concat(),
            Rights::WithoutAdmin | Rights::Roles if needs_hashes => {
                with_operator(without_admin.clone())
            }
            _ => continue,
        };
        actor.zk = actor.zk.with_acl(acl);
    }
    Ok(())
}

/// The permissions on the recipe's path that the rustdoc names for the calls of the subject.
pub(super) fn role_perms(run: &TestRun, recipe: &str) -> Perms {
    let properties = run.recipe.properties();
    Perms::READ
        | match recipe {
            _ if properties.only_reads => Perms::empty(),
            "Queue" if properties.offers_jobs => Perms::DELETE,
            "AtomicValue" | "AtomicLong" | "SharedCount" | "IdAllocator" => Perms::WRITE,
            "Semaphore" | "Registry" | "Fleet" | "Partitioner" => Perms::CREATE,
            "CronJob" => Perms::WRITE | Perms::CREATE,
            "ConfigStore" | "JobQueue" => Perms::WRITE | Perms::CREATE | Perms::DELETE,
            _ => Perms::CREATE | Perms::DELETE,
        }
}

/// Markers stay outside the recipe's path. If the ACLs allow only that path, they stay out of the
/// directories with items, contenders, members or services, which Curator and kazoo list.
fn check_marker_places(run: &TestRun, recipe: &str, rights: Rights) -> Result<()> {
    let paths = run.paths();
    let has_inner_claims = paths.iter().any(|path| path.ends_with("/.zk-claims"));
    let may_use_path = rights == Rights::OnlyPath
        && (has_inner_claims || RECIPES_WITH_UNLISTED_PATH.contains(&recipe));
    for path in paths {
        let (_, inner_path) = path.split_once(PATH).unwrap_or_default();
        let is_allowed = may_use_path && inner_path.starts_with("/.zk-markers");
        ensure!(
            is_allowed || !inner_path.contains(".zk-markers"),
            "{path} is a foreign child"
        );
    }
    Ok(())
}

/// A derived znode keeps the readers of the path. Hidden hashes make no znode public.
fn check_derived_acls(run: &TestRun, rights: Rights) -> Result<()> {
    let state = run.network.state();
    for (path, acl) in &state.created {
        let znode = state.znodes.get(path);
        let is_kept = znode.is_some_and(|znode| !znode.mode.is_ephemeral());
        if !path.contains(PATH) || is_marker(path) {
            continue;
        }
        let has_id = |id: Id| acl.iter().any(|entry| entry.id == id);
        let is_right = match rights {
            Rights::DefaultAcl if is_kept && !is_callers_znode(path) => {
                has_id(Id::new("digest", READER))
            }
            _ => !has_id(Id::anyone()),
        };
        ensure!(is_right, "{path} has {acl:?}");
    }
    Ok(())
}

/// These recipes do not even leave out an administrator. The last five create their own path.
fn needs_operators_hash(recipe: &str) -> bool {
    const RECIPES: [&str; 6] = [
        "ConfigStore",
        "Barrier",
        "PersistentNode",
        "TtlNode",
        "TreeCache",
        "ChildrenCache",
    ];
    recipe.ends_with("Queue") || RECIPES.contains(&recipe)
}

fn has_records(recipe: &str) -> bool {
    ["ConfigStore", "TaskPool", "TwoPhaseCommit"].contains(&recipe)
}

fn grant(perms: Perms, users: &[&str]) -> Vec<Acl> {
    let entry = |user: &&str| Acl::new(perms, Id::new("digest", *user));
    let mut acl: Vec<_> = users.iter().map(entry).collect();
    acl.dedup();
    acl
}

fn login(user: &str) -> String {
    format!("{}:secret", user.split(':').next().unwrap())
}

/// These paths have only subdirectories, or only the znodes of our own recipes.
const RECIPES_WITH_UNLISTED_PATH: &[&str] = &[
    "ChildrenCache",
    "CronJob",
    "Fleet",
    "JobQueue",
    "MultiLock",
    "Partitioner",
    "PriorityQueue",
    "Semaphore",
    "TaskPool",
    "TreeCache",
    "TwoPhaseCommit",
    "WorkerIds",
];

const PATH: &str = "/shop/recipe";

// The users, each with the hash of its login.
pub(super) const OPERATOR: &str = "operator:7jWRZ6rRChO2XKqMVWLii1hb7YQ=";
pub(super) const SUBJECT: &str = "subject:0IkKNXPT13CMTCW+szwdyk8nLqk=";
pub(super) const PEER: &str = "peer:Rs5V+Ew7SbXoWmOwECr+HQtgtGA=";
pub(super) const READER: &str = "reader:TwMYkJISsEPORbrSYGWeRLjeNEk=";
