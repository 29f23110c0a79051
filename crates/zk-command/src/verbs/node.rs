//! Verbs for one znode.

use futures::stream;
use zk_proto::{Acl, WatcherType};

use crate::args::Verb;
use crate::error::{CliError, Result, usage_error};
use crate::output::{
    AclOutput, ChildrenOutput, CreatedOutput, DataEncoding, JsonStat, NodeOutput, Printer,
    StatOutput, decode_base64,
};
use crate::session::CliSession;

pub(super) fn encoding_from_flags(base64: bool, hex: bool) -> DataEncoding {
    match (base64, hex) {
        (_, true) => DataEncoding::Hex,
        (true, false) => DataEncoding::Base64,
        (false, false) => DataEncoding::Raw,
    }
}

pub(super) async fn create(session: &CliSession, out: Printer, verb: Verb) -> Result {
    let Verb::Create {
        sequential,
        ephemeral,
        container,
        ttl,
        path,
        data,
        acl,
    } = verb
    else {
        return usage_error("not a create");
    };
    let mut create = session
        .chroot_handle()
        .create(path, data.unwrap_or_default());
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
    let created = create.await?.into_path();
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
    Ok(out.print(&NodeOutput::new(path, &node.data, encoding, stat))?)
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

pub(super) async fn set(session: &CliSession, out: Printer, verb: Verb) -> Result {
    let Verb::Set {
        stat,
        version,
        base64,
        path,
        data,
    } = verb
    else {
        return usage_error("not a set");
    };
    let data = if base64 {
        decode_base64(&data).map_err(CliError::Usage)?
    } else {
        data.into_bytes()
    };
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
