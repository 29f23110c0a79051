//! The children of a znode in pages.

use std::collections::VecDeque;

use futures::future::OptionFuture;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use zk_proto::path::join;
use zk_proto::{ChildEntry, OpCode, PageRequest, Request, Response, Stat, Zxid};

use super::pending::{OverloadPolicy, Pending};
use super::read::{Children, Node, copy_if_small, send_path_request};
use crate::error::{ErrorKind, Result};
use crate::handle::Handle;

const PAGE_BYTES_MAX: usize = 1 << 20;
/// The children in a page of a server without pages. The client reads them at the same time.
const READS_PER_PAGE: usize = 256;

/// Lists the children of a znode in pages.
///
/// `zk-server` returns the oldest children first, and neither side needs more memory than for one
/// page. With Apache's server, the client gets all names at once, and then reads each child.
///
/// Other clients can change the children between two pages. A child that exists all the time
/// appears once, unless the client moves to a server without pages, where the list begins again.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// zk.ensure("/jobs/resize").await?;
/// let mut pages = zk.child_pages("/jobs").with_data();
/// while let Some(page) = pages.try_next().await? {
///     for child in page.children {
///         println!("{}: {:?}", child.name, child.node.map(|node| node.data));
///     }
/// }
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "nothing is read before try_next()"]
pub struct ChildPages {
    handle: Handle,
    request: PageRequest,
    /// The names that a server without pages has listed, and the Stat of their parent.
    listed: Option<(VecDeque<String>, Stat, Zxid)>,
    is_done: bool,
}

/// One page of [`ChildPages`]. It can be empty although more follow.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChildPage {
    /// The children.
    pub children: Vec<Child>,
    /// The Stat of the parent.
    pub stat: Stat,
    /// The newest transaction that the page can reflect.
    pub zxid: Zxid,
    /// The wrapping sum of [`zk_proto::unchanged_child_digest`] over the children that
    /// [`changed_since`](ChildPages::changed_since) has left out. With it, a cache checks its copy.
    pub unchanged_digest: u64,
}

/// A child in a [`ChildPage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Child {
    /// The name, without the path of the parent.
    pub name: String,
    /// `None` without [`with_data`](ChildPages::with_data), or if the client may not read the
    /// child.
    pub node: Option<Node>,
}

impl ChildPages {
    /// Also reads the data and the Stat of each child.
    pub fn with_data(mut self) -> Self {
        self.request.has_data = true;
        self
    }

    /// Like [`with_data`](Self::with_data), but lets the server leave out the children whose
    /// [`mzxid`](Stat::mzxid) is at most `zxid`. Apache's server leaves out none.
    pub fn changed_since(mut self, zxid: Zxid) -> Self {
        self.request.changed_since = Some(zxid);
        self.with_data()
    }

    /// Makes [`changed_since`](Self::changed_since) keep the children that have children.
    pub fn keep_parents(mut self) -> Self {
        self.request.includes_parents = true;
        self
    }

    /// Sets the most children in a page. By default, a page is limited to 1 MiB.
    pub fn count_max(mut self, count: u32) -> Self {
        self.request.count_max = count.max(1);
        self
    }

    /// Returns the next page, or `None` after the last one. There is at least one.
    ///
    /// # Errors
    /// As [`Handle::children`]. The next call tries the same page again.
    ///
    /// # Cancel safety
    /// If you drop the future, no page is lost.
    pub async fn try_next(&mut self) -> Result<Option<ChildPage>> {
        match self.listed {
            _ if self.is_done => Ok(None),
            Some(_) => self.read_listed_children().await.map(Some),
            None => self.receive_page(self.request_page()).await.map(Some),
        }
    }

    /// The children of all pages as a stream, which ends after an error.
    pub fn into_stream(self) -> impl Stream<Item = Result<Child>> + Send + Unpin {
        let pages = stream::try_unfold(self, |mut pages| async {
            let page = pages.try_next().await?;
            Result::<_>::Ok(page.map(|page| (stream::iter(page.children).map(Ok), pages)))
        });
        Box::pin(pages.try_flatten())
    }

    /// Requests the first page now, and collects the names of all pages, sorted. Unlike the reply
    /// to [`Handle::children`], they have no limit, and need not show one state of the tree.
    pub fn names(mut self) -> Pending<Children> {
        let first = self.request_page();
        Pending::from_future(async move {
            let (mut page, mut names) = (self.receive_page(first).await?, Vec::new());
            loop {
                names.extend(page.children.drain(..).map(|child| child.name));
                let Some(next) = self.try_next().await? else {
                    names.sort_unstable();
                    names.dedup();
                    return Ok((
                        Children {
                            names,
                            stat: page.stat,
                        },
                        page.zxid,
                    ));
                };
                page = next;
            }
        })
    }

    fn request_page(&self) -> Pending<Response> {
        let (handle, request) = (self.handle.clone(), self.request.clone());
        let (path, wait) = (request.path.clone(), OverloadPolicy::Wait);
        let request = |path| Request::Page(Box::new(PageRequest { path, ..request }));
        send_path_request(handle, OpCode::PAGE, path, None, wait, request, |_, it| {
            Some(it)
        })
    }

    async fn receive_page(&mut self, reply: Pending<Response>) -> Result<ChildPage> {
        match reply.await_reply().await? {
            (Response::Page(page), zxid) => {
                (self.is_done, self.request.after) = (page.next.is_none(), page.next);
                let children = page.children.into_iter().map(Child::from).collect();
                let (stat, unchanged_digest) = (page.stat, page.unchanged_digest);
                Ok(ChildPage {
                    children,
                    stat,
                    zxid,
                    unchanged_digest,
                })
            }
            (Response::ChildrenAndStat(names, stat), zxid) => {
                self.listed = Some((names.into_iter().map(String::from).collect(), stat, zxid));
                self.read_listed_children().await
            }
            _ => unreachable!("the session sends a page or a getChildren2"),
        }
    }

    async fn read_listed_children(&mut self) -> Result<ChildPage> {
        let (zk, request) = (&self.handle, &self.request);
        let (names, stat, zxid) = self.listed.as_mut().expect("the caller has a list");
        let count_max = if request.has_data {
            READS_PER_PAGE
        } else {
            usize::MAX
        };
        let count = names.len().min(count_max).min(request.count_max as usize);
        let read = |name: &String| {
            let get = || zk.get(join(&request.path, name)).optional().with_zxid();
            (name.clone(), request.has_data.then(get))
        };
        let mut children = Vec::new();
        for (name, read) in Vec::from_iter(names.iter().take(count).map(read)) {
            let (node, read_at) = match OptionFuture::from(read).await {
                None => (Some(None), *zxid),
                Some(Ok((node, zxid))) => (node.map(Some), zxid),
                Some(Err(error)) if error.kind() == ErrorKind::NoAuth => (Some(None), error.zxid()),
                Some(Err(error)) => return Err(error),
            };
            *zxid = read_at.max(*zxid);
            children.extend(node.map(|node| Child { name, node }));
        }
        names.drain(..count);
        self.is_done = names.is_empty();
        Ok(ChildPage {
            children,
            stat: *stat,
            zxid: *zxid,
            unchanged_digest: 0,
        })
    }
}

impl From<ChildEntry> for Child {
    fn from(ChildEntry { name, node }: ChildEntry) -> Self {
        let node = node.map(|(data, stat)| Node {
            data: copy_if_small(Some(data)),
            stat,
        });
        Self { name, node }
    }
}

impl Handle {
    /// Lists the children of a znode in pages, optionally with their data.
    pub fn child_pages(&self, path: impl Into<String>) -> ChildPages {
        let bytes_max = PAGE_BYTES_MAX.min(self.shared_state().reply_bytes_max / 2);
        let request = PageRequest {
            path: path.into(),
            count_max: u32::MAX,
            bytes_max: u32::try_from(bytes_max).unwrap_or(u32::MAX),
            ..PageRequest::default()
        };
        ChildPages {
            handle: self.clone(),
            request,
            listed: None,
            is_done: false,
        }
    }
}
