//! Writes to an existing znode: set, delete, set ACL.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{Acl, OpCode, Request, Response, Stat};

use super::read::send_path_request;
use super::{impl_operation, impl_optional};
use crate::codec::IntoData;
use crate::command::DriverCommand;
use crate::error::Result;
use crate::handle::Handle;
use crate::ops::pending::{OverloadPolicy, Pending};
use crate::session::{ANY_VERSION, CleanupTarget};

#[expect(
    clippy::needless_pass_by_value,
    reason = "the signature of every conversion"
)]
fn to_stat(_: &Handle, response: Response) -> Option<Stat> {
    match response {
        Response::Stat(stat) => Some(stat),
        _ => None,
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "the signature of every conversion"
)]
fn to_unit(_: &Handle, response: Response) -> Option<()> {
    match response {
        Response::Empty => Some(()),
        _ => None,
    }
}

macro_rules! define_write_operation {
    (
        $(#[$doc:meta])* $builder:ident { $($field:ident: $type:ty),* }, $op:ident, $output:ty,
        $convert:ident, $(#[$vdoc:meta])* version, |$path:ident, $version:ident| $request:expr
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone)]
        #[must_use = "a request is sent by .await or .submit()"]
        pub struct $builder {
            pub(crate) handle: Handle,
            pub(crate) path: String,
            pub(crate) version: Option<i32>,
            timeout: Option<Duration>,
            $(pub(crate) $field: $type,)*
        }

        impl $builder {
            $(#[$vdoc])*
            pub fn version(mut self, version: i32) -> Self {
                self.version = Some(version);
                self
            }

            fn start(self, on_overload: OverloadPolicy) -> Pending<$output> {
                let $version = self.version.unwrap_or(ANY_VERSION);
                $(let $field = self.$field;)*
                let request = |$path| $request;
                send_path_request(
                    self.handle, OpCode::$op, self.path, self.timeout, on_overload,
                    request, $convert,
                )
            }
        }

        impl_operation!($builder => $output);
    };
}

define_write_operation! {
    /// Replaces a znode's data.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// let version = zk.create("/state", "running").await?.stat().version;
    /// // This fails with `ErrorKind::BadVersion` if another client has written in between.
    /// zk.set("/state", "done").version(version).await?;
    /// # Ok(()) });
    /// ```
    Set { data: Bytes }, SET_DATA, Stat, to_stat,
    /// Replaces the data only if it has this version.
    version,
    |path, version| Request::SetData { path, data: Some(data), version }
}

define_write_operation! {
    /// Deletes a znode that has no children.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.create("/job", "").await?;
    /// zk.delete("/job").version(0).await?;
    /// zk.delete("/job").optional().await?; // no error if the znode does not exist
    /// # Ok(()) });
    /// ```
    Delete {}, DELETE, (), to_unit,
    /// Deletes the znode only if its data has this version.
    version,
    |path, version| Request::Delete { path, version }
}

impl_optional!(Delete => ());

define_write_operation! {
    /// Replaces a znode's ACL.
    ///
    /// ```
    /// # use zk_client::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// let (mut acl, stat) = zk.get_acl("/").await?;
    /// acl.push(Acl::new(Perms::READ, Id::new("ip", "10.0.0.0/8")));
    /// zk.set_acl("/", acl).version(stat.aversion).await?;
    /// # Ok(()) });
    /// ```
    SetAcl { acl: Vec<Acl> }, SET_ACL, Stat, to_stat,
    /// Replaces the ACL only if it has this version (`aversion`).
    version,
    |path, version| Request::SetAcl { path, acl, version }
}

impl Handle {
    /// Replaces a znode's data.
    pub fn set(&self, path: impl Into<String>, data: impl IntoData) -> Set {
        Set {
            handle: self.clone(),
            path: path.into(),
            version: None,
            timeout: None,
            data: data.into_data(),
        }
    }

    /// Deletes a znode that has no children.
    pub fn delete(&self, path: impl Into<String>) -> Delete {
        Delete {
            handle: self.clone(),
            path: path.into(),
            version: None,
            timeout: None,
        }
    }

    /// Replaces a znode's ACL.
    pub fn set_acl(&self, path: impl Into<String>, acl: impl Into<Vec<Acl>>) -> SetAcl {
        SetAcl {
            handle: self.clone(),
            path: path.into(),
            version: None,
            timeout: None,
            acl: acl.into(),
        }
    }

    /// Deletes a znode in the background, with any version. The client retries the deletion after
    /// lost connections. Unless this is a [`SessionRef`](crate::SessionRef), it also continues in
    /// later sessions. It stops when the znode is gone, a server rejects the deletion, or the
    /// client is closed. Use this only for unique names, because it also deletes a znode that
    /// another client creates at this path in the meantime.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidPath`](crate::ErrorKind::InvalidPath). If a server rejects the deletion,
    /// the client logs it.
    pub(crate) fn discard(&self, path: &str) -> Result<()> {
        let path = self.prepend_chroot(OpCode::DELETE, path.to_owned())?;
        let target = CleanupTarget::Path(path);
        self.send(DriverCommand::Cleanup {
            target,
            generation: self.pinned_session().map(|pin| pin.generation),
            result_sender: None,
        });
        Ok(())
    }
}
