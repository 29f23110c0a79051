//! The requests that Apache's server lacks. The model has no limits in bytes or steps.

use bytes::Bytes;
use zk_proto::path::join;
use zk_proto::{
    Add, ChildEntry, ChildFilter, Create, CreateMode, ErrorCode, ExtendedOp, Id, List,
    ListWithData, OpCode, PAGE_PREDECESSORS_MAX, Page, PageCursor, PageRequest, Perms, Response,
    Stat, Take, Writer, Zxid, unchanged_child_digest,
};

use super::write::{TxnDraft, check_path, check_permission, check_version};
use super::{CONTAINER_OWNER, NodeState, TreeModel, name_of, parent_of};

type Result<T> = std::result::Result<T, ErrorCode>;

impl TxnDraft<'_> {
    pub(super) fn execute_extended(&mut self, op: &ExtendedOp) -> Result<Response> {
        let path = op.path();
        check_path(path)?;
        match op {
            ExtendedOp::CheckNotExists { version, .. } => match self.readable(path) {
                Ok(state) if [-1, state.version].contains(version) => Err(ErrorCode::NODE_EXISTS),
                Ok(_) | Err(ErrorCode::NO_NODE) => Ok(Response::Empty),
                Err(code) => Err(code),
            },
            ExtendedOp::CreateIfNotExists(create) => {
                let op = match create.mode() {
                    Some(mode) if mode.is_sequential() => return Err(ErrorCode::BAD_ARGUMENTS),
                    Some(CreateMode::Container) => OpCode::CREATE_CONTAINER,
                    _ => OpCode::CREATE,
                };
                match self.create(&Create {
                    op,
                    ..create.clone()
                }) {
                    Ok(_) | Err(ErrorCode::NODE_EXISTS) => Ok(Response::Path(path.into())),
                    Err(code) => Err(code),
                }
            }
            ExtendedOp::RemoveRecursive { count_max, .. } => {
                let (mut paths, mut left) = (Vec::new(), *count_max);
                if self.existing_node(path).is_ok() {
                    self.collect_subtree(path, &mut left, &mut paths)?;
                }
                paths.iter().try_for_each(|path| self.delete(path, -1))?;
                Ok(Response::Empty)
            }
            ExtendedOp::CheckStat { version, stat, .. } => {
                let state = self.readable(path)?;
                check_version(state.version, *version)?;
                let mut stat = *stat;
                if stat.num_children <= -2 - state.stat().num_children {
                    // −2 − n allows at most n children.
                    stat.num_children = -1;
                }
                let mut fields = fields_of(&stat).into_iter().zip(fields_of(&state.stat()));
                let is_same = fields.all(|(expected, found)| [-1, found].contains(&expected));
                is_same
                    .then_some(Response::Empty)
                    .ok_or(ErrorCode::BAD_VERSION)
            }
            ExtendedOp::TryRemove { version, .. } => match self.delete(path, *version) {
                Err(code @ (ErrorCode::NO_AUTH | ErrorCode::BAD_ARGUMENTS)) => Err(code),
                _ => Ok(Response::Empty),
            },
            ExtendedOp::Add(add) => self.add(add).map(Response::Receipt),
            ExtendedOp::Take(take) => self.take(take).map(Response::Receipt),
        }
    }

    fn collect_subtree(&self, path: &str, left: &mut u32, paths: &mut Vec<String>) -> Result<()> {
        let children = self.ordered_children(path);
        if !children.is_empty() {
            self.readable(path)?;
        }
        *left = left.checked_sub(1).ok_or(ErrorCode::NOT_EMPTY)?;
        children
            .iter()
            .try_for_each(|child| self.collect_subtree(child, left, paths))?;
        paths.push(path.into());
        Ok(())
    }

    fn add(&mut self, add: &Add) -> Result<Bytes> {
        let state = self.readable(&add.path)?.clone();
        let sum = add.apply(state.data.as_deref().unwrap_or_default());
        let sum = sum
            .filter(|_| state.owner != CONTAINER_OWNER)
            .ok_or(ErrorCode::BAD_ARGUMENTS)?;
        if let Some(receipt) = &add.receipt {
            check_copy(&state, &self.receipt(receipt)?, Perms::READ)?;
        }
        for path in [&add.path].into_iter().chain(&add.receipt) {
            self.set_data(path, Some(&sum), -1)?;
        }
        Ok(sum)
    }

    fn take(&mut self, take: &Take) -> Result<Bytes> {
        self.readable(&take.path)?;
        let receipt = self.receipt(&take.receipt)?;
        if take.claim_acl.is_some() && take.claims.is_none() {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        if let Some((claims, acl)) = take.claims.as_ref().zip(take.claim_acl.as_ref()) {
            self.resolve_acl(acl, claims)?;
        }
        let claim_of = |path: &str| {
            take.claims
                .as_ref()
                .map(|claims| join(claims, name_of(path)))
        };
        let mut paths = self.ordered_children(&take.path);
        paths.retain(|path| take.selects(name_of(path)));
        paths.retain(|path| claim_of(path).is_none_or(|claim| self.existing_node(&claim).is_err()));
        paths.truncate(take.count_max as usize);
        let mut entries = Vec::new();
        for path in &paths {
            let is_removed = take.claim_acl.is_none();
            let perms = if is_removed { Perms::ALL } else { Perms::READ };
            check_copy(self.readable(path)?, &receipt, perms)?;
            if is_removed {
                check_copy(&receipt, self.readable(path)?, Perms::READ)?;
            }
            let content = self.readable(path).ok().filter(|_| is_removed);
            entries.push(to_entry(path, content));
        }
        for path in &paths {
            match claim_of(path).zip(take.claim_acl.clone()) {
                Some((path, acl)) => {
                    let (op, flags) = (OpCode::CREATE, CreateMode::Ephemeral.to_flags());
                    let data = Some(Take::CLAIM_DATA);
                    self.create(&Create {
                        op,
                        path,
                        data,
                        acl,
                        flags,
                        ttl_ms: 0,
                    })?;
                }
                None => self.delete(path, -1)?,
            }
        }
        let mut data = Vec::new();
        data.put_records(&entries);
        data.put_long(self.zxid.0);
        let data = Bytes::from(data);
        self.set_data(&take.receipt, Some(&data), -1)?;
        Ok(data)
    }

    fn readable(&self, path: &str) -> Result<&NodeState> {
        let state = self.existing_node(path)?;
        check_permission(state, Perms::READ).map(|()| state)
    }

    fn receipt(&self, path: &str) -> Result<NodeState> {
        check_path(path)?;
        let state = self.existing_node(path)?;
        check_permission(state, Perms::WRITE).map(|()| state.clone())
    }

    /// The paths of the children, the oldest first.
    fn ordered_children(&self, parent: &str) -> Vec<String> {
        let names = self
            .model
            .nodes
            .get(parent)
            .into_iter()
            .flat_map(|node| &node.children);
        let changed = self
            .states
            .keys()
            .filter(|path| *path != "/" && parent_of(path) == parent);
        let paths = names.map(|name| join(parent, name)).chain(changed.cloned());
        let keys = paths.filter_map(|path| Some((self.existing_node(&path).ok()?.czxid, path)));
        let keys = std::collections::BTreeSet::from_iter(keys);
        keys.into_iter().map(|(_, path)| path).collect()
    }
}

impl TreeModel {
    /// Whether a child of this znode has ever had a lower sequence number than the older child
    /// before it. A server refuses a take in that state, and the model performs it.
    #[must_use]
    pub fn had_children_out_of_sequence(&self, parent: &str) -> bool {
        let number_of = |(path, _): &(String, _)| {
            let digits = sequence_of(path).copied();
            digits.filter(|digits| digits.iter().all(u8::is_ascii_digit))
        };
        let history = self.nodes.get(parent).into_iter();
        let changes = history.flat_map(|history| &history.child_changes);
        changes.rev().any(|&(zxid, ..)| {
            let children = self.ordered_children_at(parent, zxid);
            let numbers = Vec::from_iter(children.iter().map(number_of));
            let mut pairs = numbers.windows(2);
            pairs.any(|pair| matches!(pair, [Some(before), Some(own)] if own < before))
        })
    }

    pub(super) fn list(&self, list: &List, parent: &NodeState, zxid: Zxid) -> Result<Response> {
        let (has_stats, has_data) = list.content.unwrap_or_default();
        let mut reply = ListWithData {
            stat: parent.stat(),
            ..ListWithData::default()
        };
        for (path, state) in self.ordered_children_at(&list.path, zxid) {
            if has_stats || has_data {
                check_permission(state, Perms::READ)?;
            }
            let unwanted = match state.stat().ephemeral_owner {
                0 => ChildFilter::Ephemeral,
                _ => ChildFilter::NotEphemeral,
            };
            if list.filter != unwanted {
                reply.names.push(name_of(&path).into());
                reply.stats.extend(has_stats.then(|| state.stat()));
                reply
                    .data
                    .extend(has_data.then(|| state.data.clone().unwrap_or_default()));
            }
        }
        if list.content.is_some() {
            return Ok(Response::ListWithData(Box::new(reply)));
        }
        reply.names.sort_unstable();
        Ok(Response::ChildrenAndStat(reply.names, reply.stat))
    }

    pub(super) fn page(&self, request: &PageRequest, parent: &NodeState, zxid: Zxid) -> Response {
        let (mut page, mut last) = (
            Page {
                stat: parent.stat(),
                ..Page::default()
            },
            None,
        );
        let after = request
            .after
            .as_ref()
            .map(|after| (after.czxid, &*after.name));
        let children = self.ordered_children_at(&request.path, zxid);
        let up_to_index = request.up_to.as_ref().and_then(|up_to| {
            let index = children.iter().position(|(path, _)| name_of(path) == up_to);
            index.or(children.len().checked_sub(1))
        });
        let up_to = up_to_index.and_then(|index| children.get(index).cloned());
        let earlier_count = up_to_index
            .unwrap_or(0)
            .saturating_sub(PAGE_PREDECESSORS_MAX);
        page.has_earlier_children = earlier_count > 0;
        let newest = children.iter().rev().take(1 + PAGE_PREDECESSORS_MAX);
        let unfiltered_from = newest.map(|(_, state)| state.czxid).min();
        for (path, state) in children.into_iter().skip(earlier_count) {
            let (czxid, name) = (state.czxid, name_of(&path).to_owned());
            let is_behind = up_to.as_ref().is_some_and(|(up_to_path, up_to)| {
                czxid > up_to.czxid && sequence_of(&path) > sequence_of(up_to_path)
            });
            let is_filtered = request.filter.as_ref().is_some_and(|filter| {
                let is_kept = name == filter.except || Some(czxid) >= unfiltered_from;
                name.contains(&filter.text) && !is_kept
            });
            let content = Some(state).filter(|node| request.has_data && node.permits(Perms::READ));
            let is_parent = request.includes_parents && state.children > 0;
            if Some((czxid, &*name)) <= after {
                continue;
            } else if is_behind || is_filtered {
                // The page passes the child, so only the cursor moves.
            } else if content.is_some() && !is_parent && Some(state.mzxid) <= request.changed_since
            {
                let digest = unchanged_child_digest(state.mzxid, state.mtime);
                page.unchanged_digest = page.unchanged_digest.wrapping_add(digest);
            } else if page.children.len() >= request.count_max.max(1) as usize {
                page.next = last;
                break;
            } else {
                page.children.push(to_entry(&path, content));
            }
            last = Some(PageCursor {
                czxid,
                resume_at: name.clone(),
                name,
            });
        }
        Response::Page(Box::new(page))
    }

    fn ordered_children_at(&self, parent: &str, zxid: Zxid) -> Vec<(String, &NodeState)> {
        let paths = self.children::<String>(parent, zxid).into_iter();
        let paths = paths.map(|name| join(parent, &name));
        let states = paths.filter_map(|path| self.node_at(&path, zxid).map(|node| (path, node)));
        let mut children = Vec::from_iter(states);
        children.sort_by_key(|(_, state)| state.czxid);
        children
    }
}

fn sequence_of(path: &str) -> Option<&[u8; 10]> {
    name_of(path).as_bytes().last_chunk()
}

fn to_entry(path: &str, content: Option<&NodeState>) -> ChildEntry {
    let node = content.map(|state| (state.data.clone().unwrap_or_default(), state.stat()));
    ChildEntry {
        name: name_of(path).into(),
        node,
    }
}

fn check_copy(source: &NodeState, copy: &NodeState, perms: Perms) -> Result<()> {
    let is_public = source
        .acl
        .iter()
        .any(|entry| entry.id == Id::anyone() && entry.perms.contains(perms));
    (is_public || source.acl == copy.acl)
        .then_some(())
        .ok_or(ErrorCode::INVALID_ACL)
}

fn fields_of(it: &Stat) -> [i64; 11] {
    let counts = [
        it.version,
        it.cversion,
        it.aversion,
        it.data_length,
        it.num_children,
    ];
    let [a, b, c, d, e] = counts.map(i64::from);
    [
        it.czxid.0,
        it.mzxid.0,
        it.pzxid.0,
        it.ctime,
        it.mtime,
        it.ephemeral_owner,
        a,
        b,
        c,
        d,
        e,
    ]
}
