//! Reads the znodes of holders, waiters, members, items and revisions.

use futures::{FutureExt as _, StreamExt as _, stream};
use serde::{Serialize, Serializer};
use zk_client::{Error, ErrorKind, Node, Result};
use zk_proto::path::join;
use zk_proto::{EphemeralOwner, SessionId, Zxid};
use zk_recipes::__private::CandidateKind;
use zk_recipes::queue::QueueFormat;

use crate::TreeReader;
use crate::ranks::serialize_rank;

/// The number of data bytes in the text of a znode.
const PREVIEW_BYTES: usize = 120;
/// A longer id is cut.
pub(crate) const ID_CHARS_MAX: usize = 200;

/// A znode of a recipe.
#[derive(Debug, Serialize)]
pub struct RecipeNode {
    /// The last part of the path.
    pub name: String,
    /// The path.
    pub path: String,
    /// The version of the data.
    pub version: i32,
    /// `None` if the znode is not ephemeral.
    #[serde(serialize_with = "serialize_session")]
    pub session: Option<SessionId>,
    /// When the client created the znode. No znode records when a waiter became a holder.
    pub since_ms: i64,
    /// The beginning of the data or of a queue's item, if that is text.
    pub text: String,
    /// The beginning of any data, with replacement characters for invalid bytes.
    #[serde(skip)]
    pub id: String,
    /// Whether this is a lease whose client may not have the permit yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_waiting: bool,
    /// The rank that a candidate has published.
    #[serde(serialize_with = "serialize_rank")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rank: Option<u64>,
    /// Whether this is a candidate that may still yield to a better rank.
    #[serde(skip)]
    pub(crate) is_undecided: bool,
    #[serde(skip)]
    pub(crate) czxid: Zxid,
}

impl RecipeNode {
    fn new(name: &str, path: String, node: &Node) -> Self {
        let session = match EphemeralOwner::from_raw(node.stat.ephemeral_owner, true) {
            EphemeralOwner::Session(id) => Some(id),
            _ => None,
        };
        let id = String::from_utf8_lossy(&node.data);
        // Curator's format puts a binary header before the item of a queue.
        let format = QueueFormat::Curator;
        let items = format.parse(name).and(format.decode(node.data.clone()));
        let content = items.iter().flatten().next().unwrap_or(&node.data);
        Self {
            name: name.to_owned(),
            is_undecided: CandidateKind::is_undecided(&path, &node.stat),
            rank: None,
            path,
            version: node.stat.version,
            session,
            since_ms: node.stat.ctime,
            text: text_preview(content),
            id: id.chars().take(ID_CHARS_MAX).collect(),
            may_be_waiting: false,
            czxid: node.stat.czxid,
        }
    }
}

/// The result of [`read_nodes`].
#[derive(Debug, Default)]
pub(crate) struct NodeReads {
    /// In the order of the names.
    pub(crate) nodes: Vec<RecipeNode>,
    /// The names of the znodes that were deleted after the listing.
    pub(crate) deleted: Vec<String>,
    /// The error of the first znode that the user may not read.
    pub(crate) refusal: Option<Error>,
}

/// Reads the first of these znodes, as far as the reader shows them.
pub(crate) async fn read_nodes(
    zk: &dyn TreeReader,
    directory: &str,
    names: &[impl AsRef<str> + Sync],
) -> Result<NodeReads> {
    let limits = zk.limits();
    let names = Vec::from_iter(names.iter().take(limits.shown_max).map(AsRef::as_ref));
    let read = async |name: &str| {
        let path = join(directory, name);
        // Only the beginning of the data waits for the earlier reads.
        let node = zk.get(&path).await?;
        Ok::<_, Error>(RecipeNode::new(name, path, &node))
    };
    let reads = Vec::from_iter(names.iter().map(|name| read(name).boxed()));
    let results = stream::iter(reads).buffered(limits.in_flight_max).boxed();
    let results: Vec<_> = results.collect().await;

    let mut reads = NodeReads::default();
    for (name, result) in names.into_iter().zip(results) {
        match result {
            Ok(node) => reads.nodes.push(node),
            Err(error) if error.kind() == ErrorKind::NoNode => reads.deleted.push(name.to_owned()),
            Err(error) if error.kind() == ErrorKind::NoAuth => {
                reads.refusal.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(reads)
}

/// Returns the beginning of the data if it is text.
pub(crate) fn text_preview(data: &[u8]) -> String {
    let text = std::str::from_utf8(data).unwrap_or("");
    let is_text = !text.contains(|c: char| c.is_control() && !c.is_whitespace());
    let end = text.floor_char_boundary(PREVIEW_BYTES);
    text.get(..end).filter(|_| is_text).unwrap_or("").to_owned()
}

/// JavaScript would round the number.
fn serialize_session<S: Serializer>(
    session: &Option<SessionId>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    session.map(|id| id.to_string()).serialize(serializer)
}
