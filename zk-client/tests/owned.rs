//! Owned znodes: the client finds them after lost replies, and creates and releases them in
//! transactions.

use zk_client::{Client, ErrorCode, ErrorKind, OpCode, Outcome, OwnedNode, TxnResult};
use zk_proto::{MultiOp, MultiResult, Request, Response};

use crate::fake::{FIRST_SESSION_ID, FakeConnection, assert_error, connect};

/// A consumer may have taken and deleted the item. Creating it again would add a second item.
#[tokio::test(start_paused = true)]
async fn a_persistent_znode_is_not_created_again_if_it_is_missing() {
    let (fake, zk, mut connection) = connect().await;
    let put = zk.create("/queue/item-", "").sequential().protected();
    let put = put.submit();
    connection.expect_request(OpCode::CREATE2).await;
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        connection.answer_lost_create_lookup("/queue", &[]).await;
        connection
    };
    let (put, _connection) = tokio::join!(put, server);
    let error = put.unwrap_err();
    assert_error(&error, &ErrorKind::ConnectionLoss, Outcome::Unknown);
}

/// The session with the lost reply has ended, but the persistent znode still exists.
#[tokio::test(start_paused = true)]
async fn a_persistent_znode_is_found_in_the_next_session() {
    let (fake, zk, mut connection) = connect().await;
    let put = zk.create("/queue/item-", "").sequential().protected();
    let put = put.submit();
    let (_, path) = connection.expect_create(5).await;
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID + 1).await;
        let names = [path.trim_start_matches("/queue/").to_owned()];
        connection.answer_lost_create_lookup("/queue", &names).await;
        connection.expect_exists(&path, 0).await;
        connection
    };
    let (put, _connection) = tokio::join!(put, server);
    assert_eq!(put.unwrap().path(), path);
}

#[tokio::test(start_paused = true)]
async fn a_name_can_be_protected_like_another_library_does() {
    let (_fake, zk, mut connection) = connect().await;
    let create = zk.create("/l/__lock__", "").ephemeral().sequential();
    let create = create.protected_as(|path, uuid| path.push_str(&uuid.simple().to_string()));
    let create = create.owned().submit();
    let (xid, path) = connection.expect_create(7).await;
    let (id, rest) = path.trim_start_matches("/l/").split_at(32);
    assert!(id.bytes().all(|digit| digit.is_ascii_hexdigit()), "{path}");
    assert_eq!(rest, "__lock__0000000007");
    connection.reply_created(xid, &path, FIRST_SESSION_ID).await;
    assert_eq!(create.await.unwrap().created().seq(), Some(7));
}

// --- transactions ---

/// Creates the znode of a writer.
async fn create_owned_master(zk: &Client, connection: &mut FakeConnection) -> OwnedNode {
    let write = zk.create("/master", "").protected().owned().submit();
    let (xid, _) = connection.expect_request(OpCode::CREATE2).await;
    connection
        .reply_created(xid, "/master", FIRST_SESSION_ID)
        .await;
    write.await.unwrap()
}

/// The path in the last operation of a transaction, which is a create.
fn path_created_in_txn(request: &Request) -> String {
    match request {
        Request::Multi(ops) => match ops.last() {
            Some(MultiOp::Create(create)) => format!("{}0000000003", create.path),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_creates_one_owned_znode_and_deletes_another() {
    let (_fake, zk, mut connection) = connect().await;
    let write = create_owned_master(&zk, &mut connection).await;
    let read = zk.create("/l/read-", "").ephemeral().sequential().owned();
    let txn = zk.txn().release(&write).own(read).submit();
    let (xid, request) = connection.expect_request(OpCode::MULTI).await;
    let path = path_created_in_txn(&request);
    let results = vec![MultiResult::Delete, MultiResult::Create(path.clone())];
    connection.reply(xid, Ok(Response::Multi(results))).await;
    let (node, ()) = tokio::join!(txn, connection.expect_exists(&path, FIRST_SESSION_ID));
    let read = node.unwrap();
    assert_eq!(read.path(), path.as_str());
    assert_eq!(read.created().seq(), Some(3));
    // The transaction has already deleted the first znode.
    drop(write);
    drop(read);
    connection.expect_delete(&path).await;
}

#[tokio::test(start_paused = true)]
async fn an_owned_znode_shows_that_a_transaction_was_applied() {
    let (fake, zk, mut connection) = connect().await;
    let write = create_owned_master(&zk, &mut connection).await;
    let read = zk.create("/l/read-", "").ephemeral().sequential().owned();
    let txn = zk.txn().release(&write).own(read).submit();
    let (_, request) = connection.expect_request(OpCode::MULTI).await;
    let path = path_created_in_txn(&request);
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        let names = [path.trim_start_matches("/l/").to_owned()];
        connection.answer_lost_create_lookup("/l", &names).await;
        connection.expect_exists(&path, FIRST_SESSION_ID).await;
        connection
    };
    let (node, _connection) = tokio::join!(txn, server);
    let read = node.unwrap();
    assert_eq!(read.path(), path);
}

// --- commit_once ---

#[tokio::test(start_paused = true)]
async fn an_idempotency_key_shows_that_a_transaction_without_a_reply_was_applied() {
    let (fake, zk, mut connection) = connect().await;
    let refused = |code| {
        let rest = MultiResult::Error(ErrorCode::RUNTIME_INCONSISTENCY);
        Ok(Response::Multi(vec![MultiResult::Error(code), rest]))
    };
    let server = async {
        let (xid, request) = connection.expect_request(OpCode::CREATE2).await;
        connection
            .reply_created(xid, &crate::fake::created_path(&request), FIRST_SESSION_ID)
            .await;
        let (_, first) = connection.expect_request(OpCode::MULTI).await;
        drop(connection);
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        let (xid, again) = connection.expect_request(OpCode::MULTI).await;
        assert_eq!(first, again);
        connection.reply(xid, refused(ErrorCode::BAD_VERSION)).await;
        connection
            .answer_request(OpCode::GET_DATA, crate::fake::empty_data_response())
            .await;
        // The next transaction uses the version after the first one.
        let (xid, next) = connection.expect_request(OpCode::MULTI).await;
        assert!(
            matches!(&next, Request::Multi(ops)
                if matches!(&ops[0], MultiOp::SetData { version: 1, .. })),
            "{next:?}"
        );
        let refusal = [ErrorCode::OK, ErrorCode::NODE_EXISTS].map(MultiResult::Error);
        connection
            .reply(xid, Ok(Response::Multi(refusal.into())))
            .await;
        connection
    };
    let committing = async {
        let first = zk.txn().create("/a", "").commit_once().await;
        let second = zk.txn().create("/a", "").commit_once().await;
        (first, second)
    };
    let ((first, second), _connection) = tokio::join!(committing, server);
    let first = first.unwrap();
    assert!(matches!(&first[..], [TxnResult::Created { path, seq: None, .. }] if path == "/a"));
    let error = second.unwrap_err();
    assert_eq!(error.kind(), &ErrorKind::NodeExists);
    assert_eq!(error.txn_index(), Some(0));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_of_an_expired_session_is_not_applied() {
    let (_fake, client, mut connection) = connect().await;
    let session = client.session();
    let own = async |zk: &zk_client::Handle| {
        let create = zk.create("/a", "").ephemeral().protected().owned();
        zk.txn().own(create).await.unwrap_err()
    };
    let (error, ()) = tokio::join!(own(&client), async {
        connection
            .reject_request(OpCode::MULTI, ErrorCode::SESSION_EXPIRED)
            .await;
    });
    assert!(
        matches!(error.kind(), ErrorKind::SessionEnded(_)),
        "{error}"
    );
    assert_eq!(error.outcome(), Outcome::NotApplied);
    assert_error(&own(&session).await, error.kind(), Outcome::NotApplied);
}
