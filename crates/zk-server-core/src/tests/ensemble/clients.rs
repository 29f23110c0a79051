//! The clients of the servers.

use super::super::standalone::incoming_request;
use super::*;

#[derive(Debug, Clone)]
pub(super) struct EnsembleClient {
    pub(super) server: ServerId,
    pub(super) conn: ConnId,
    /// 0 if the server has refused the client.
    pub(super) session: SessionId,
    /// The number of the last request.
    pub(super) xid: i32,
}

impl EnsembleClient {
    #[track_caller]
    pub(super) fn assert_no_session(&self, why: &str) {
        assert_eq!(self.session, SessionId(0), "{why}");
    }
}

/// A request to resume the client's session.
pub(super) fn resume_request(client: &EnsembleClient) -> ConnectRequest {
    ConnectRequest {
        session_id: client.session,
        password: Bytes::copy_from_slice(&zk_proto::session_password(client.session)),
        ..connect_request(4_000)
    }
}

impl CoreEnsemble {
    pub(super) fn connect(&mut self, id: ServerId) -> EnsembleClient {
        self.connect_with_request(id, connect_request(4_000))
    }

    pub(super) fn connect_to_leader(&mut self) -> (ServerId, EnsembleClient) {
        let leader = self.leader();
        (leader, self.connect(leader))
    }

    #[track_caller]
    pub(super) fn connect_and_create(&mut self, id: ServerId, path: &str) -> EnsembleClient {
        let mut client = self.connect(id);
        self.create(&mut client, path);
        client
    }

    /// Tries to resume the client's session on another connection.
    pub(super) fn resume(&mut self, id: ServerId, client: &EnsembleClient) -> EnsembleClient {
        self.connect_with_request(id, resume_request(client))
    }

    pub(super) fn connect_with_request(
        &mut self,
        id: ServerId,
        request: ConnectRequest,
    ) -> EnsembleClient {
        let conn = self.begin_connect(id, request);
        self.run_until_idle();
        let session = self.servers[&id].sessions.get(&conn).copied();
        EnsembleClient {
            server: id,
            conn,
            session: session.unwrap_or_default(),
            xid: 0,
        }
    }

    /// Connects a client. The packets that its server sends because of it are not delivered yet.
    pub(super) fn begin_connect(&mut self, id: ServerId, request: ConnectRequest) -> ConnId {
        self.last_id += 1;
        let conn = ConnId(self.last_id);
        let peer = "127.0.0.1".parse().unwrap();
        let input = Input::Connect {
            conn,
            peer,
            subject: None,
            request,
        };
        self.handle_input(id, input);
        conn
    }

    /// Sends a request. The packets that the server sends because of it are not delivered yet.
    pub(super) fn send(&mut self, client: &mut EnsembleClient, request: Request) -> Xid {
        client.xid += 1;
        let (conn, xid) = (client.conn, Xid(client.xid));
        let requests = vec![incoming_request(xid, request)];
        self.handle_input(client.server, Input::Requests { conn, requests });
        xid
    }

    /// Sends a request, and runs the servers until they are idle. The reply may still be missing.
    pub(super) fn send_and_deliver(
        &mut self,
        client: &mut EnsembleClient,
        request: Request,
    ) -> Xid {
        let xid = self.send(client, request);
        self.run_until_idle();
        xid
    }

    /// Switches [`InjectedFaults::slow_disks`] on, then sends and delivers a request.
    pub(super) fn send_with_slow_disks(
        &mut self,
        client: &mut EnsembleClient,
        request: Request,
    ) -> Xid {
        self.faults.slow_disks = true;
        self.send_and_deliver(client, request)
    }

    pub(super) fn find_reply(
        &self,
        client: &EnsembleClient,
        xid: Xid,
    ) -> Option<(ReplyHeader, Response)> {
        let mut replies = self.servers[&client.server].replies.iter();
        let found = replies.find(|(conn, header, _)| *conn == client.conn && header.xid == xid);
        found.map(|(_, header, response)| (*header, response.clone()))
    }

    /// Sends a request, and waits for the reply.
    pub(super) fn call(
        &mut self,
        client: &mut EnsembleClient,
        request: Request,
    ) -> Result<Response, ErrorCode> {
        let xid = self.send_and_deliver(client, request);
        let (header, response) = self
            .find_reply(client, xid)
            .expect("the request is answered");
        if header.err.is_ok() {
            Ok(response)
        } else {
            Err(header.err)
        }
    }

    #[track_caller]
    pub(super) fn call_ok(&mut self, client: &mut EnsembleClient, request: Request) -> Response {
        self.call(client, request).unwrap()
    }

    #[track_caller]
    pub(super) fn create(&mut self, client: &mut EnsembleClient, path: &str) {
        self.call_ok(client, create_request(path));
    }

    /// Creates the znodes `/{name}0`, `/{name}1` and so on.
    pub(super) fn create_many(&mut self, client: &mut EnsembleClient, name: &str, count: usize) {
        for number in 0..count {
            self.create(client, &format!("/{name}{number}"));
        }
    }

    /// Whether the client's server has closed its connection.
    pub(super) fn is_closed(&self, client: &EnsembleClient) -> bool {
        self.servers[&client.server]
            .closed_conns
            .contains(&client.conn)
    }
}
