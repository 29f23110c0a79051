//! The requests of a client.

use bytes::Bytes;
use zk_model::{choose_extended_op, choose_extended_read};
use zk_proto::{
    Acl, AddWatch, Create, CreateMode, ErrorCode, Id, MultiOp, OpCode, Perms, ReadOp, Request,
    Response, Zxid,
};

use crate::plan::WorkloadPlan;
use crate::random::Random;

/// The number of sequential znodes that a client may have. At this limit it deletes one before it
/// creates another.
const SEQUENTIAL_NODES_MAX: usize = 8;

/// An action of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientAction {
    Create,
    CreateSequential,
    CreateEphemeral,
    CreateEphemeralSequential,
    CreateContainer,
    /// With a time to live.
    CreateTtl,
    Delete,
    SetData,
    SetAcl,
    Multi,
    GetData,
    Exists,
    GetChildren,
    GetChildren2,
    GetAcl,
    MultiRead,
    GetEphemerals,
    CountChildren,
    Sync,
    AddWatch,
    RemoveWatches,
    /// Closes the session, and begins another.
    CloseSession,
    /// Moves to another server.
    SwitchServer,
    /// Stays disconnected for longer than the session timeout.
    LetSessionExpire,
}

impl ClientAction {
    pub(crate) const ALL: [Self; 24] = [
        Self::Create,
        Self::CreateSequential,
        Self::CreateEphemeral,
        Self::CreateEphemeralSequential,
        Self::CreateContainer,
        Self::CreateTtl,
        Self::Delete,
        Self::SetData,
        Self::SetAcl,
        Self::Multi,
        Self::GetData,
        Self::Exists,
        Self::GetChildren,
        Self::GetChildren2,
        Self::GetAcl,
        Self::MultiRead,
        Self::GetEphemerals,
        Self::CountChildren,
        Self::Sync,
        Self::AddWatch,
        Self::RemoveWatches,
        Self::CloseSession,
        Self::SwitchServer,
        Self::LetSessionExpire,
    ];

    /// How often clients do it, compared with the others.
    pub(crate) fn weight(self) -> u32 {
        match self {
            Self::Create | Self::SetData | Self::GetData => 40,
            Self::Delete => 50,
            Self::CreateSequential
            | Self::CreateEphemeral
            | Self::CreateEphemeralSequential
            | Self::Exists
            | Self::GetChildren
            | Self::Sync
            | Self::Multi => 20,
            Self::GetChildren2 | Self::MultiRead => 10,
            Self::SetAcl
            | Self::GetAcl
            | Self::GetEphemerals
            | Self::CountChildren
            | Self::CreateContainer
            | Self::CreateTtl
            | Self::AddWatch
            | Self::RemoveWatches
            | Self::SwitchServer => 4,
            Self::CloseSession | Self::LetSessionExpire => 2,
        }
    }
}

/// Draws requests, and remembers the sequential znodes that the client has created.
#[derive(Debug, Default)]
pub(crate) struct RequestGenerator {
    /// Paths of sequential znodes. No other client would find them.
    sequential_paths: Vec<String>,
}

impl RequestGenerator {
    pub(crate) fn on_reply(&mut self, request: &Request, result: &Result<Response, ErrorCode>) {
        if let (Request::Create(create), Ok(response)) = (request, result)
            && create.mode().is_some_and(|mode| mode.is_sequential())
            && let Response::Path(path) | Response::PathAndStat(path, _) = response
        {
            self.sequential_paths.push(path.clone());
        }
    }

    pub(crate) fn draw_request(
        &mut self,
        act: ClientAction,
        mix: &WorkloadPlan,
        random: &mut Random,
    ) -> Request {
        let watch = random.chance(mix.watch_per_mille);
        let mut create = |mode| Request::Create(draw_create(mix, random, mode));
        match act {
            ClientAction::Create => create(CreateMode::Persistent),
            ClientAction::CreateSequential | ClientAction::CreateEphemeralSequential
                if self.sequential_paths.len() >= SEQUENTIAL_NODES_MAX =>
            {
                Request::Delete {
                    path: self.sequential_paths.remove(0),
                    version: -1,
                }
            }
            ClientAction::CreateSequential => create(CreateMode::PersistentSequential),
            ClientAction::CreateEphemeral => create(CreateMode::Ephemeral),
            ClientAction::CreateEphemeralSequential => create(CreateMode::EphemeralSequential),
            ClientAction::CreateContainer => Request::Create(Create {
                op: OpCode::CREATE_CONTAINER,
                ..draw_create(mix, random, CreateMode::Container)
            }),
            ClientAction::CreateTtl => Request::Create(Create {
                op: OpCode::CREATE_TTL,
                ttl_ms: i64::try_from(random.log_uniform(50, 5_000)).expect("short"),
                ..draw_create(mix, random, CreateMode::PersistentWithTtl)
            }),
            ClientAction::Delete => Request::Delete {
                path: self.draw_path_to_delete(mix, random),
                version: draw_version(random),
            },
            ClientAction::SetData => Request::SetData {
                path: draw_path(mix, random),
                data: draw_data(mix, random),
                version: draw_version(random),
            },
            ClientAction::SetAcl => Request::SetAcl {
                path: draw_path(mix, random),
                acl: draw_acl(random),
                version: draw_version(random),
            },
            ClientAction::Multi => {
                let length = random.index(4) + 1;
                let ops = (0..length).map(|_| self.draw_multi_op(mix, random));
                Request::Multi(ops.collect())
            }
            ClientAction::GetData => Request::GetData {
                path: draw_path(mix, random),
                watch,
            },
            ClientAction::Exists => Request::Exists {
                path: draw_path(mix, random),
                watch,
            },
            ClientAction::GetChildren => Request::GetChildren {
                path: draw_parent(mix, random),
                watch,
            },
            ClientAction::GetChildren2 => Request::GetChildren2 {
                path: draw_parent(mix, random),
                watch,
            },
            ClientAction::GetAcl => Request::GetAcl {
                path: draw_path(mix, random),
            },
            ClientAction::MultiRead => {
                let read = |_| {
                    if random.chance(500) {
                        ReadOp::GetData {
                            path: draw_path(mix, random),
                            watch: false,
                        }
                    } else {
                        ReadOp::GetChildren {
                            path: draw_parent(mix, random),
                            watch: false,
                        }
                    }
                };
                Request::MultiRead((0..3).map(read).collect())
            }
            ClientAction::GetEphemerals => Request::GetEphemerals {
                prefix: draw_parent(mix, random),
            },
            ClientAction::CountChildren => Request::GetAllChildrenNumber {
                path: draw_path(mix, random),
            },
            ClientAction::Sync => Request::Sync {
                path: draw_parent(mix, random),
            },
            ClientAction::AddWatch => Request::AddWatch(AddWatch {
                path: draw_path(mix, random),
                mode: random.pick(&[0, 1]),
            }),
            ClientAction::RemoveWatches => Request::RemoveWatches {
                path: draw_path(mix, random),
                kind: random.pick(&[1, 2, 3, 4, 5]),
            },
            ClientAction::CloseSession
            | ClientAction::SwitchServer
            | ClientAction::LetSessionExpire => {
                unreachable!("these acts are no requests")
            }
        }
    }

    /// Replaces a request with an extension of the same kind. `seen` is the client's newest zxid.
    pub(crate) fn draw_extension(
        &mut self,
        request: Request,
        seen: Zxid,
        mix: &WorkloadPlan,
        random: &mut Random,
    ) -> Request {
        let draw_bits = |random: &mut Random| (random.next() >> 32) as u32;
        let draw_op = |random: &mut Random| {
            let draw: fn(&_, &mut _) -> _ = random.pick(&[draw_path, draw_parent]);
            let (path, receipt) = (draw(mix, random), draw_path(mix, random));
            choose_extended_op(draw_bits(random), path, "s", receipt)
        };
        match request {
            Request::Sync { path } => Request::QuorumSync { path },
            Request::Multi(mut ops) => {
                for _ in 0..random.between(1, 2) {
                    ops.insert(random.index(ops.len() + 1), draw_op(random).into());
                }
                Request::Multi(ops)
            }
            Request::SetData { .. } | Request::SetAcl { .. } | Request::Delete { .. }
                if self.sequential_paths.len() < SEQUENTIAL_NODES_MAX =>
            {
                Request::Extended(Box::new(draw_op(random)))
            }
            Request::GetData { .. } | Request::GetChildren { .. } => {
                let zxid = Zxid(seen.0 - random.below(20).cast_signed());
                choose_extended_read(draw_bits(random), draw_parent(mix, random), "n1", zxid)
            }
            request => request,
        }
    }

    fn draw_multi_op(&mut self, mix: &WorkloadPlan, random: &mut Random) -> MultiOp {
        match random.index(6) {
            0 => MultiOp::Create(draw_create(mix, random, CreateMode::Persistent)),
            1 => MultiOp::Create(draw_create(mix, random, CreateMode::Ephemeral)),
            2 => MultiOp::Create(draw_create(mix, random, CreateMode::EphemeralSequential)),
            3 => MultiOp::Delete {
                path: self.draw_path_to_delete(mix, random),
                version: draw_version(random),
            },
            4 => MultiOp::SetData {
                path: draw_path(mix, random),
                data: draw_data(mix, random),
                version: draw_version(random),
            },
            _ => MultiOp::Check {
                path: draw_path(mix, random),
                version: draw_version(random),
            },
        }
    }

    /// Draws the znode to delete. Deletions keep the number of sequential znodes small.
    fn draw_path_to_delete(&mut self, mix: &WorkloadPlan, random: &mut Random) -> String {
        let is_own = !self.sequential_paths.is_empty() && random.chance(700);
        if is_own {
            let at = random.index(self.sequential_paths.len());
            self.sequential_paths.swap_remove(at)
        } else {
            draw_path(mix, random)
        }
    }
}

fn draw_parent(mix: &WorkloadPlan, random: &mut Random) -> String {
    match random.index(mix.parent_count + 1) {
        0 if random.chance(300) => "/".into(),
        drawn => format!("/p{}", drawn.saturating_sub(1)),
    }
}

fn draw_path(mix: &WorkloadPlan, random: &mut Random) -> String {
    let parent = random.index(mix.parent_count);
    let name = random.index(mix.name_count);
    match random.index(10) {
        0 | 1 => format!("/p{parent}"),
        2 => format!("/p{parent}/n{name}/n{}", random.index(mix.name_count)),
        _ => format!("/p{parent}/n{name}"),
    }
}

pub(crate) fn create_persistent(path: &str) -> Request {
    Request::Create(Create {
        op: OpCode::CREATE,
        path: path.into(),
        data: None,
        acl: vec![Acl::open()],
        flags: CreateMode::Persistent.to_flags(),
        ttl_ms: 0,
    })
}

fn draw_create(mix: &WorkloadPlan, random: &mut Random, mode: CreateMode) -> Create {
    let path = if mode.is_sequential() {
        format!("/p{}/s", random.index(mix.parent_count))
    } else {
        draw_path(mix, random)
    };
    Create {
        op: random.pick(&[OpCode::CREATE, OpCode::CREATE, OpCode::CREATE2]),
        path,
        data: draw_data(mix, random),
        acl: vec![Acl::open()],
        flags: mode.to_flags(),
        ttl_ms: 0,
    }
}

fn draw_data(mix: &WorkloadPlan, random: &mut Random) -> Option<Bytes> {
    if random.chance(50) {
        return None;
    }
    let length = random.index(mix.data_bytes_max + 1);
    let word = random.next().to_le_bytes();
    let mut bytes = word.repeat(length.div_ceil(word.len()));
    bytes.truncate(length);
    Some(bytes.into())
}

fn draw_version(random: &mut Random) -> i32 {
    random.pick(&[-1, -1, -1, -1, 0, 1, 2])
}

/// Draws an ACL. Half of them take a permission away from every client.
fn draw_acl(random: &mut Random) -> Vec<Acl> {
    let perms = match random.index(6) {
        0 => Perms(Perms::ALL.0 - Perms::READ.0),
        1 => Perms(Perms::ALL.0 - Perms::WRITE.0),
        2 => Perms(Perms::ALL.0 - Perms::CREATE.0 - Perms::DELETE.0),
        _ => Perms::ALL,
    };
    vec![Acl::new(perms, Id::anyone())]
}
