//! The children of a znode in pages.

use std::collections::VecDeque;

use zk_proto::path::join;
use zk_proto::{
    ChildEntry, EphemeralOwner, OpCode, PageCursor, PageFilter, PageRequest, Request, Response,
    Stat, Zxid,
};

use super::pending::{ConvertResponseFn, OverloadPolicy, Pending};
use super::read::{Children, Node, copy_if_small, send_path_request};
use crate::error::{ErrorKind, Result};
use crate::handle::Handle;

const PAGE_BYTES_MAX: usize = 1 << 20;
/// The size of a page if the server lacks the extension. The client reads the children of one page
/// concurrently.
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
    listed: Option<ListedChildren>,
    /// The czxid and the name of the last child that the caller needs.
    last: Option<(Zxid, String)>,
    /// The owner of the parent, if the last page had it.
    owner: Option<EphemeralOwner>,
    is_done: bool,
}

/// The reply of a server without pages.
#[derive(Debug)]
struct ListedChildren {
    /// The names that no page has contained yet.
    names: VecDeque<String>,
    parent_stat: Stat,
    /// The newest transaction in any reply.
    zxid: Zxid,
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
    #[doc(hidden)]
    pub unchanged_digest: u64,
}

/// A child in a [`ChildPage`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Child {
    /// The name, without the path of the parent.
    pub name: String,
    /// `None` without [`with_data`](ChildPages::with_data), or if the client may not read the
    /// child.
    pub node: Option<Node>,
}

/// The result of [`ChildPages::first_page_names`]. It shows one state of the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageNames {
    /// The names of the children, in no particular order.
    pub names: Vec<String>,
    /// Whether all children are listed, except those behind the child [`ChildPages::up_to`] and
    /// those that [`ChildPages::without`] leaves out.
    pub is_complete: bool,
    /// The number of all children.
    pub child_count: u32,
}

impl ChildPages {
    /// Also reads the data and the Stat of each child.
    pub fn with_data(mut self) -> Self {
        self.request.has_data = true;
        self
    }

    /// Sets the maximum number of children in a page. By default, a page is limited to 1 MiB.
    pub fn max_count(mut self, count: u32) -> Self {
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

    /// Requests the first page now, and collects the names of all pages, sorted. Unlike the reply
    /// to [`Handle::children`], they have no limit, and need not show one state of the tree.
    pub fn names(mut self) -> Pending<Children> {
        let first = self.request_page();
        Pending::from_future(async move { self.collect_names(first).await })
    }

    async fn collect_names(&mut self, first: Pending<Response>) -> Result<(Children, Zxid)> {
        let mut page = self.receive_page(first).await?;
        let mut names = Vec::new();
        loop {
            names.extend(page.children.drain(..).map(|child| child.name));
            let Some(next) = self.try_next().await? else {
                break;
            };
            page = next;
        }
        names.sort_unstable();
        names.dedup();
        let stat = page.stat;
        Ok((Children { names, stat }, page.zxid))
    }

    fn request_page(&self) -> Pending<Response> {
        let (zk, request) = (self.handle.clone(), self.request.clone());
        send_page_request(zk, request, |_, response| Some(response))
    }

    async fn receive_page(&mut self, reply: Pending<Response>) -> Result<ChildPage> {
        match reply.await_reply().await? {
            (Response::Page(page), zxid) => {
                self.is_done = match (&page.next, &self.last) {
                    (None, _) => true,
                    (Some(next), Some((czxid, name))) => (next.czxid, &next.name) >= (*czxid, name),
                    (Some(_), None) => false,
                };
                self.request.after = page.next;
                self.owner = page.owner;
                Ok(ChildPage {
                    children: page.children.into_iter().map(Child::from_entry).collect(),
                    stat: page.stat,
                    zxid,
                    unchanged_digest: page.unchanged_digest,
                })
            }
            (Response::ChildrenAndStat(names, stat), zxid) => {
                self.listed = Some(ListedChildren {
                    names: names.into_iter().map(String::from).collect(),
                    parent_stat: stat,
                    zxid,
                });
                self.read_listed_children().await
            }
            _ => unreachable!("the session sends a page or a getChildren2"),
        }
    }

    /// Makes the next page from the list of a server without pages.
    async fn read_listed_children(&mut self) -> Result<ChildPage> {
        let request = &self.request;
        let listed = self.listed.as_mut().expect("the caller has a list");
        let mut count = listed.names.len().min(request.count_max as usize);
        let children = if request.has_data {
            count = count.min(READS_PER_PAGE);
            listed
                .read_first(count, &self.handle, &request.path)
                .await?
        } else {
            let names = listed.names.iter().take(count).cloned();
            names.map(|name| Child { name, node: None }).collect()
        };
        // The names stay until here, so that a dropped future loses no page.
        listed.names.drain(..count);
        self.is_done = listed.names.is_empty();
        Ok(ChildPage {
            children,
            stat: listed.parent_stat,
            zxid: listed.zxid,
            unchanged_digest: 0,
        })
    }
}

#[doc(hidden)]
impl ChildPages {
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

    /// Begins after the child `after`, and ends with the page that reaches the child `last`. Each
    /// is a czxid and a name, and need not exist. Apache's server returns all children.
    pub fn range(mut self, after: Option<(Zxid, &str)>, last: Option<(Zxid, &str)>) -> Self {
        self.request.after = after.map(|(czxid, name)| PageCursor {
            czxid,
            name: name.to_owned(),
            resume_at: name.to_owned(),
        });
        self.last = last.map(|(czxid, name)| (czxid, name.to_owned()));
        self
    }

    /// Lets the server return only the child `name` and its nearest predecessors; see
    /// [`PageRequest::up_to`]. Apache's server returns all children.
    pub fn up_to(mut self, name: &str) -> Self {
        self.request.up_to = Some(name.to_owned());
        self
    }

    /// Lets the server leave out the children whose names contain `text`, except the child `except`
    /// and the newest ones; see [`PageFilter`]. Apache's server and release 0.1.0 leave out none.
    pub fn without(mut self, text: &str, except: &str) -> Self {
        self.request.filter = Some(PageFilter {
            text: text.to_owned(),
            except: except.to_owned(),
        });
        self
    }

    /// Like [`names`](Self::names), and also returns the owner of the parent, which shows a
    /// container and a TTL. Apache's server and releases before 0.3.0 report no owner.
    pub fn names_and_owner(mut self) -> Pending<(Children, Option<EphemeralOwner>)> {
        self.request.has_owner = true;
        let first = self.request_page();
        Pending::from_future(async move {
            let (children, zxid) = self.collect_names(first).await?;
            Ok(((children, self.owner), zxid))
        })
    }

    /// Requests the first page now, and returns its names. Apache's server returns all names.
    pub fn first_page_names(self) -> Pending<PageNames> {
        send_page_request(self.handle, self.request, |_, response| match response {
            Response::Page(page) => Some(PageNames {
                is_complete: !page.has_earlier_children && page.next.is_none(),
                child_count: page.stat.num_children.unsigned_abs(),
                names: page.children.into_iter().map(|child| child.name).collect(),
            }),
            Response::ChildrenAndStat(names, stat) => Some(PageNames {
                child_count: stat.num_children.unsigned_abs(),
                is_complete: true,
                names: names.into_iter().map(String::from).collect(),
            }),
            _ => None,
        })
    }
}

/// The session sends a getChildren2 instead if the server has no pages.
fn send_page_request<T: Send + 'static>(
    handle: Handle,
    mut request: PageRequest,
    convert: ConvertResponseFn<T>,
) -> Pending<T> {
    send_path_request(
        handle,
        OpCode::PAGE,
        std::mem::take(&mut request.path),
        None,
        OverloadPolicy::Wait,
        |path| Request::Page(Box::new(PageRequest { path, ..request })),
        convert,
    )
}

impl ListedChildren {
    /// Reads the first children at the same time. Leaves out those that are gone.
    async fn read_first(&mut self, count: usize, zk: &Handle, parent: &str) -> Result<Vec<Child>> {
        let mut reads = Vec::new();
        for name in self.names.iter().take(count) {
            reads.push((
                name.clone(),
                zk.get(join(parent, name)).into_future().with_zxid(),
            ));
        }
        let mut children = Vec::new();
        for (name, read) in reads {
            let read_zxid = match read.await {
                Ok((node, zxid)) => {
                    let node = Some(node);
                    children.push(Child { name, node });
                    zxid
                }
                Err(error) if error.kind() == ErrorKind::NoAuth => {
                    children.push(Child { name, node: None });
                    error.zxid()
                }
                Err(error) if error.kind() == ErrorKind::NoNode => error.zxid(),
                Err(error) => return Err(error),
            };
            self.zxid = self.zxid.max(read_zxid);
        }
        Ok(children)
    }
}

impl Child {
    pub(super) fn from_entry(ChildEntry { name, node }: ChildEntry) -> Self {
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
        let bytes_max = PAGE_BYTES_MAX.min(self.shared_state().max_reply_bytes / 2);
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
            last: None,
            owner: None,
            is_done: false,
        }
    }
}
