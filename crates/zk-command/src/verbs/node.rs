//! Verbs for one znode.

use std::time::Duration;

use clap::Args;
use futures::stream;
use zk_proto::{Acl, WatcherType};

use super::value_file::ValueFile;
use crate::acl::{AclArgument, parse_acl_argument};
use crate::error::{CliError, Result, print_to_stderr, usage_error};
use crate::output::{
    AclOutput, ChildrenOutput, CreatedOutput, DataEncoding, JsonStat, NodeOutput, Printer,
    StatOutput, decode_base64,
};
use crate::parse::{parse_zkcli_duration, refuse_trailing_version};
use crate::session::CliSession;
use crate::zkcli;

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Append a counter to the name
    #[arg(short)]
    pub(crate) sequential: bool,
    /// The server deletes the znode when the session ends
    #[arg(short, conflicts_with_all = ["container", "ttl"])]
    pub(crate) ephemeral: bool,
    /// The server deletes the znode some time after its last child was deleted
    #[arg(short, conflicts_with_all = ["sequential", "ttl"])]
    pub(crate) container: bool,
    /// The server deletes the znode when it has had no children and no change for this time. A
    /// number without a unit is in milliseconds
    #[arg(short, value_parser = parse_zkcli_duration, value_name = "TTL")]
    pub(crate) ttl: Option<Duration>,
    #[command(flatten)]
    pub(crate) file: ValueFile,
    /// The path of the znode; with -s, the path before the counter
    pub(crate) path: String,
    /// Its data. With --file, leave it out
    pub(crate) data: Option<String>,
    /// Its ACL, such as world:anyone:r,digest:user:hash:cdrwa
    #[arg(value_parser = parse_acl_argument)]
    pub(crate) acl: Option<AclArgument>,
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// Print the Stat
    #[arg(short)]
    stat: bool,
    /// Replace it only if it has this version
    #[arg(short, allow_negative_numbers = true)]
    version: Option<i32>,
    /// DATA is in base64
    #[arg(short)]
    base64: bool,
    #[command(flatten)]
    pub(crate) file: ValueFile,
    /// The znode
    pub(crate) path: String,
    /// The data
    #[arg(conflicts_with = "file")]
    data: Option<String>,
    #[arg(hide = true, value_parser = refuse_trailing_version, value_name = "version")]
    trailing_word: Option<String>,
}

pub(super) fn encoding_from_flags(base64: bool, hex: bool) -> DataEncoding {
    match (base64, hex) {
        (_, true) => DataEncoding::Hex,
        (true, false) => DataEncoding::Base64,
        (false, false) => DataEncoding::Raw,
    }
}

pub(super) async fn create(session: &CliSession, out: Printer, args: CreateArgs) -> Result {
    let CreateArgs {
        sequential,
        ephemeral,
        container,
        ttl,
        file,
        path,
        data,
        acl,
    } = args;
    // With a file, the word after the path is the ACL.
    let acl = match data.as_deref().filter(|_| file.is_given()) {
        None => acl,
        Some(word) => match (parse_acl_argument(word), acl) {
            (Ok(acl), None) => Some(acl),
            (Ok(_), Some(_)) => return usage_error("with --file, only an ACL can follow the path"),
            (Err(error), _) => {
                return usage_error(format!(
                    "with --file, only an ACL can follow the path: {error}"
                ));
            }
        },
    };
    let zk = session.chroot_handle();
    let is_null = zkcli::is_active() && data.is_none() && !file.is_given();
    let data = file.read_or(Some(data.unwrap_or_default()), zk).await?;
    let mut create = zk.create(path, data);
    if is_null {
        create = create.with_null_data();
    }
    if sequential {
        create = create.sequential();
    }
    if ephemeral {
        create = create.ephemeral();
    }
    if container {
        create = create.container();
    }
    if let Some(ttl) = ttl {
        create = create.ttl(ttl);
    }
    if let Some(acl) = acl {
        create = create.acl(acl.0);
    }
    let created = create.await?.path().to_owned();
    if zkcli::is_active() {
        print_to_stderr(format_args!("Created {created}"));
        return Ok(());
    }
    Ok(out.print(&CreatedOutput { created })?)
}

pub(super) async fn delete(session: &CliSession, path: &str, version: Option<i32>) -> Result {
    let delete = session.chroot_handle().delete(path);
    match version {
        None => delete.await?,
        Some(version) => delete.version(version).await?,
    }
    Ok(())
}

pub(super) async fn get(
    session: &mut CliSession,
    out: Printer,
    path: String,
    (stat, watch): (bool, bool),
    encoding: DataEncoding,
) -> Result {
    let get = session.chroot_handle().get(path.clone());
    let node = if watch {
        let (node, event) = get.watched().await?;
        session.forward_watch_events(&path, WatcherType::Data, stream::once(event));
        node
    } else {
        get.await?
    };
    let stat = stat.then_some(node.stat);
    let may_be_null = zkcli::is_active() && node.data.is_empty();
    let is_null = may_be_null && session.chroot_handle().has_null_data(&path).await?;
    let data = if is_null { &b"null"[..] } else { &node.data };
    let is_blank = may_be_null && !is_null;
    let encoding = if is_blank {
        DataEncoding::Raw
    } else {
        encoding
    };
    Ok(out.print(&NodeOutput::new(path, data, encoding, stat))?)
}

pub(super) async fn get_acl(
    session: &CliSession,
    out: Printer,
    path: String,
    stat: bool,
) -> Result {
    let (acl, found) = session.chroot_handle().get_acl(path.clone()).await?;
    Ok(out.print(&AclOutput::new(path, &acl, stat.then_some(found)))?)
}

pub(super) async fn list_children(
    session: &mut CliSession,
    out: Printer,
    path: String,
    stat: bool,
    watch: bool,
) -> Result {
    let zk = session.chroot_handle();
    let children = if watch {
        let (children, event) = zk.children(&path).watched().await?;
        session.forward_watch_events(&path, WatcherType::Children, stream::once(event));
        children
    } else {
        zk.child_pages(&path).names().await?
    };
    let stat = stat.then_some(children.stat);
    Ok(out.print(&ChildrenOutput::new(path, children.names, stat))?)
}

pub(super) async fn set(session: &CliSession, out: Printer, args: SetArgs) -> Result {
    let SetArgs {
        stat,
        version,
        base64,
        file,
        path,
        data,
        ..
    } = args;
    let mut data = file.read_or(data, session.chroot_handle()).await?;
    if base64 {
        data = decode_base64(&zk_text::decode(&data)).map_err(CliError::Usage)?;
    }
    let set = session.chroot_handle().set(path.clone(), data);
    let found = match version {
        None => set.await?,
        Some(version) => set.version(version).await?,
    };
    print_stat(out, path, found.into(), stat)
}

pub(super) async fn set_acl(
    session: &CliSession,
    out: Printer,
    path: String,
    acl: Vec<Acl>,
    version: Option<i32>,
    stat: bool,
) -> Result {
    let set = session.chroot_handle().set_acl(path.clone(), acl);
    let found = match version {
        None => set.await?,
        Some(version) => set.version(version).await?,
    };
    print_stat(out, path, found.into(), stat)
}

/// Prints the Stat after a write. In text mode, it does so only on request.
fn print_stat(out: Printer, path: String, stat: JsonStat, wanted: bool) -> Result {
    if wanted || out.is_json() {
        out.print(&StatOutput { path, stat })?;
    }
    Ok(())
}

pub(super) async fn stat(
    session: &mut CliSession,
    out: Printer,
    path: String,
    watch: bool,
) -> Result {
    let exists = session.chroot_handle().exists(path.clone());
    let stat = if watch {
        let (stat, event) = exists.watched().await?;
        session.forward_watch_events(&path, WatcherType::Data, stream::once(event));
        stat
    } else {
        exists.await?
    };
    match stat {
        Some(stat) => Ok(out.print(&StatOutput {
            path,
            stat: stat.into(),
        })?),
        None => Err(CliError::NodeMissing(path)),
    }
}
