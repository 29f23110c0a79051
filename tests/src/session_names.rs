//! The frames of a server as text. Tests use the text to compare the answers of two servers.

use zk_proto::{MultiResult, Response, ServerMessage, SessionId, Stat};

/// The names of sessions. Their ids differ between two runs, and so do passwords and times.
#[derive(Debug, Default)]
pub struct SessionNames(Vec<SessionId>);

impl SessionNames {
    /// Notes a session. Its name is its position in the order in which sessions appeared.
    pub fn insert(&mut self, session: SessionId) {
        if session != SessionId(0) && !self.0.contains(&session) {
            self.0.push(session);
        }
    }

    /// Describes an answer in one line. The lines for equal answers of two servers are equal.
    /// Children, ephemerals and identities have no order, so they are sorted.
    #[must_use]
    pub fn describe(&self, message: &ServerMessage) -> String {
        match message {
            ServerMessage::Session(session) => format!(
                "session {} timeout={} password={} read_only={:?}",
                self.name_of(session.session_id.0),
                session.timeout_ms,
                if session.password.iter().all(|byte| *byte == 0) {
                    "zero"
                } else {
                    "set"
                },
                session.read_only
            ),
            ServerMessage::Event(zxid, event) => format!(
                "event {:?} {:?} {:?} zxid={:#x}",
                event.event, event.path, event.state, zxid.0
            ),
            ServerMessage::Reply(request, header, response, rest) => format!(
                "reply {} xid={} zxid={:#x} {}{}{}",
                request.op,
                header.xid.0,
                header.zxid.0,
                header.err,
                response
                    .as_ref()
                    .map_or_else(String::new, |response| format!(
                        " {}",
                        self.describe_response(response)
                    )),
                if *rest == 0 {
                    String::new()
                } else {
                    format!(" and {rest} bytes")
                }
            ),
            ServerMessage::Invalid(frame) => format!("frame of {} bytes", frame.len()),
            ServerMessage::Closed => String::from("closed"),
        }
    }

    fn describe_response(&self, response: &Response) -> String {
        match response {
            Response::Empty => String::new(),
            Response::PathAndStat(path, stat) => format!("{path:?} {}", self.describe_stat(stat)),
            Response::Stat(stat) => self.describe_stat(stat),
            Response::Data(data, stat) => format!("{data:?} {}", self.describe_stat(stat)),
            Response::Acl(acl, stat) => format!("{:?} {}", sorted(acl), self.describe_stat(stat)),
            Response::Children(names) => format!("{:?}", sorted(names)),
            Response::ChildrenAndStat(names, stat) => {
                format!("{:?} {}", sorted(names), self.describe_stat(stat))
            }
            Response::Multi(results) => {
                let results = results.iter().map(|result| self.describe_result(result));
                format!("[{}]", results.collect::<Vec<_>>().join(", "))
            }
            Response::Ephemerals(paths) => format!("{:?}", sorted(paths)),
            Response::Identities(ids) => format!("{:?}", sorted(ids)),
            Response::Path(_)
            | Response::Number(_)
            | Response::Code(_)
            | Response::Token(_)
            | Response::Receipt(_)
            | Response::ListWithData(_)
            | Response::Page(_)
            | Response::SnapshotBytes(_)
            | Response::Encoded(_) => format!("{response:?}"),
        }
    }

    fn describe_result(&self, result: &MultiResult) -> String {
        match result {
            MultiResult::Create2(path, stat) => {
                format!("Create2 {path:?} {}", self.describe_stat(stat))
            }
            MultiResult::SetData(stat) => format!("SetData {}", self.describe_stat(stat)),
            MultiResult::GetData(data, stat) => {
                format!("GetData {data:?} {}", self.describe_stat(stat))
            }
            MultiResult::GetChildren(names) => format!("GetChildren {:?}", sorted(names)),
            MultiResult::Create(_)
            | MultiResult::Delete
            | MultiResult::Check
            | MultiResult::Extended(..)
            | MultiResult::Error(_) => format!("{result:?}"),
        }
    }

    fn describe_stat(&self, stat: &Stat) -> String {
        let time = |ms: i64| if ms == 0 { "never" } else { "then" };
        format!(
            "stat(c={:#x} m={:#x} p={:#x} ctime={} mtime={} v={} cv={} av={} owner={} length={} \
             children={})",
            stat.czxid.0,
            stat.mzxid.0,
            stat.pzxid.0,
            time(stat.ctime),
            time(stat.mtime),
            stat.version,
            stat.cversion,
            stat.aversion,
            self.name_of(stat.ephemeral_owner),
            stat.data_length,
            stat.num_children
        )
    }

    fn name_of(&self, session: i64) -> String {
        match self.0.iter().position(|known| known.0 == session) {
            Some(at) => format!("s{at}"),
            None => format!("{session:#x}"),
        }
    }
}

fn sorted<T: Ord>(values: &[T]) -> Vec<&T> {
    let mut sorted: Vec<_> = values.iter().collect();
    sorted.sort();
    sorted
}
