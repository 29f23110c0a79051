//! The history shows who has published each value, and why.

use std::time::Duration;

use zk_client::{Acl, Client, Id, Perms};
use zk_recipes::config::ConfigStoreOptions;
use zk_recipes::{ConfigStore, Error};

fn store_of(zk: &Client, author: &str, message: &str) -> ConfigStore<u32> {
    let options = ConfigStoreOptions::default().author(author);
    ConfigStore::with_options(zk, "/c", options.message(message))
}

/// Returns each revision as `value author: message`.
async fn read_notes(zk: &Client) -> Vec<String> {
    let history = ConfigStore::<u32>::new(zk, "/c").history().await.unwrap();
    Vec::from_iter(history.into_iter().map(|revision| {
        let [author, message] = [revision.author, revision.message].map(Option::unwrap_or_default);
        format!("{} {author}: {message}", revision.value.unwrap())
    }))
}

#[zk_testkit::test]
async fn each_revision_has_its_own_note_and_a_promotion_keeps_the_message(zk: Client) {
    store_of(&zk, "ann", "first").publish(&1).await.unwrap();
    ConfigStore::new(&zk, "/c").publish(&2).await.unwrap();
    let store = store_of(&zk, "bob", "try it");
    store.stage(&3, 0.5).await.unwrap();
    let staged = store.staged().await.unwrap().unwrap();
    assert_eq!(staged.author.as_deref(), Some("bob"));
    let options = ConfigStoreOptions::default().author("eve");
    let promoter = ConfigStore::<u32>::with_options(&zk, "/c", options);
    promoter.promote().await.unwrap();
    assert_eq!(
        read_notes(&zk).await,
        ["1 ann: first", "2 : ", "3 eve: try it"]
    );

    // The notes of a deleted history belong to no later revision.
    zk.delete_all("/c/history").await.unwrap();
    ConfigStore::new(&zk, "/c").publish(&4).await.unwrap();
    store.publish(&5).await.unwrap();
    store.publish(&6).await.unwrap();
    assert_eq!(
        read_notes(&zk).await,
        ["4 : ", "5 bob: try it", "6 bob: try it"]
    );
}

/// Version 0.2.0 counts the children of the history, and deletes old revisions as leaves.
#[zk_testkit::test]
async fn notes_expire_with_their_revisions_and_leave_the_history_as_it_was(zk: Client) {
    for value in 0..103 {
        let store = store_of(&zk, "ann", &value.to_string());
        store.publish(&value).await.unwrap();
    }
    let list = async |path| {
        let mut names = zk.children(path).await.unwrap().names;
        names.sort_unstable();
        names
    };
    assert_eq!(list("/c/history-notes").await, list("/c/history").await);
    assert_eq!(read_notes(&zk).await[0], "3 ann: 3");
    let revision = zk.get("/c/history/v-0000000102").await.unwrap();
    assert_eq!(
        (&*revision.data, revision.stat.num_children),
        (&b"102"[..], 0)
    );
}

#[zk_testkit::test]
async fn only_a_longer_min_ready_makes_an_unwritable_note_an_error(zk: Client) {
    let options = ConfigStoreOptions::default().min_ready(Duration::from_secs(60));
    let careful = ConfigStore::with_options(&zk, "/c", options);
    zk.ensure("/c").await.unwrap();
    let read_only = [Acl::new(Perms::READ, Id::anyone())];
    for (data, acl) in [("mine", [Acl::open()]), ("", read_only)] {
        zk.create("/c/history-notes", data).acl(acl).await.unwrap();
        store_of(&zk, "ann", "why").publish(&1).await.unwrap();
        careful.publish(&2).await.unwrap_err();
        zk.delete("/c/history-notes").await.unwrap();
    }
    assert_eq!(read_notes(&zk).await, ["1 : ", "1 : "]);

    let too_long = store_of(&zk, "ann", &"x".repeat(1001)).publish(&3).await;
    assert!(matches!(
        too_long,
        Err(Error::InvalidArgument {
            name: "message",
            ..
        })
    ));
    assert_eq!(careful.get().await, Ok(Some(1)));
}
