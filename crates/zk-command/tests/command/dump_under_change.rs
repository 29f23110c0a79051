//! A dump shows one state that the tree has had, or it warns.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use zk_client::{Acl, Client, Id, Perms};
use zk_testkit::TestServer;

use super::{ZkOutput, run_zk, run_zk_with_input};

/// The data of each znode, and the number of entries in its ACL.
type TreeState = BTreeMap<String, (String, usize)>;

/// Runs `zk dump /t`, and calls `before_request` with the number of each request that it sends.
async fn dump_with(server: &TestServer, mut before_request: impl AsyncFnMut(usize)) -> ZkOutput {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let line = format!("--server {} dump /t", listener.local_addr().unwrap());
    let forward = async {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut server = TcpStream::connect(server.address()).await.unwrap();
        client.set_nodelay(true).unwrap();
        server.set_nodelay(true).unwrap();
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = server.split();
        let requests = async {
            let mut number = 0;
            while let Ok(length) = from_client.read_u32().await {
                let mut frame = vec![0; length as usize];
                from_client.read_exact(&mut frame).await.unwrap();
                before_request(number).await;
                number += 1;
                // The server ends the connection when the session is closed.
                let frame = [&length.to_be_bytes()[..], &frame].concat();
                _ = to_server.write_all(&frame).await;
            }
        };
        _ = tokio::join!(requests, tokio::io::copy(&mut from_server, &mut to_client));
    };
    tokio::join!(run_zk(server, &line), forward).0
}

fn parse_dump(dump: &ZkOutput) -> TreeState {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let parse = |line: &Value| {
        let entry_count = line["acl"].as_array().unwrap().len();
        (text(&line["path"]), (text(&line["data"]), entry_count))
    };
    let lines = dump.json();
    let state = TreeState::from_iter(lines.iter().map(parse));
    assert_eq!(state.len(), lines.len(), "{}", dump.out);
    state
}

/// Makes one random change in the tree and in its model.
async fn change_randomly(zk: &Client, state: &mut TreeState, random: &mut StdRng) {
    let mut choose = |state: &TreeState| state.keys().choose(random).unwrap().clone();
    let (path, other) = (choose(state), choose(state));
    let data = random.random::<u32>().to_string();
    let name = ["a", "a-", "m", "z"].into_iter().choose(random).unwrap();
    let child = format!("{other}/{name}");
    let is_leaf = !state
        .keys()
        .any(|below| below.starts_with(&format!("{path}/")));
    match random.random_range(0..6) {
        0 => {
            zk.txn().set(&path, &data).set(&other, &data).await.unwrap();
            state.get_mut(&path).unwrap().0.clone_from(&data);
            state.get_mut(&other).unwrap().0 = data;
        }
        1 => {
            let entry_count = &mut state.get_mut(&path).unwrap().1;
            *entry_count = 3 - *entry_count;
            let acl = [Acl::open(), Acl::new(Perms::READ, Id::new("ip", "::1"))];
            let acl = Vec::from_iter(acl.into_iter().take(*entry_count));
            zk.set_acl(&path, acl).await.unwrap();
        }
        2 if path.matches('/').count() > 2 => {
            zk.delete_all(&path).await.unwrap();
            state.retain(|kept, _| *kept != path && !kept.starts_with(&format!("{path}/")));
        }
        _ if state.contains_key(&child) => {}
        3 | 4 if is_leaf && path != other => {
            zk.txn().delete(&path).create(&child, &data).await.unwrap();
            state.remove(&path);
            state.insert(child, (data, 1));
        }
        _ => {
            zk.create(&child, &data).await.unwrap();
            state.insert(child, (data, 1));
        }
    }
}

#[tokio::test]
async fn a_dump_of_a_tree_that_settles_is_one_of_its_states() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.create("/t", "").await.unwrap();
    let mut state = TreeState::from([("/t".to_owned(), (String::new(), 1))]);
    let mut random = StdRng::seed_from_u64(1);
    while state.len() < 15 {
        change_randomly(&zk, &mut state, &mut random).await;
    }
    for seed in 0..30 {
        let mut random = StdRng::seed_from_u64(seed);
        // The first pass has at least two requests for each znode, and each further pass has one.
        // So the changes end early enough.
        let end = random.random_range(1..=state.len() * 4);
        let changing_requests = end.saturating_sub(12)..end;
        let mut states = vec![state.clone()];
        let change = async |number| {
            if changing_requests.contains(&number) {
                change_randomly(&zk, &mut state, &mut random).await;
                states.push(state.clone());
            }
        };
        let dump = dump_with(&server, change).await;
        assert_eq!(dump.err, "", "seed {seed}");
        assert!(
            states.contains(&parse_dump(&dump)),
            "seed {seed}: {}",
            dump.out
        );
    }
}

#[tokio::test]
async fn a_dump_of_a_tree_that_does_not_settle_has_all_that_it_saw_and_warns() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.ensure("/t/moved/job").await.unwrap();
    let change = async |number: usize| {
        zk.set("/t", number.to_string()).await.unwrap();
        // The first pass has ended by now.
        if number == 15 {
            zk.delete_all("/t/moved").await.unwrap();
        }
    };
    let dump = dump_with(&server, change).await;
    dump.assert_exit(0, "kept changing");
    dump.assert_exit(0, "zk backup");
    assert!(parse_dump(&dump).contains_key("/t/moved/job"));
    zk.delete_all("/t").await.unwrap();
    run_zk_with_input(&server, &["load"], &dump.out)
        .await
        .text();
}

#[tokio::test]
async fn changes_outside_of_the_subtree_cause_no_warning() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.ensure("/t/a").await.unwrap();
    let change = async |_| _ = zk.create("/other-", "").sequential().await.unwrap();
    let dump = dump_with(&server, change).await;
    assert_eq!((parse_dump(&dump).len(), &*dump.err), (2, ""));
}
