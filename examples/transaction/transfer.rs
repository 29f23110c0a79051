//! Moves an amount from one account to another.

use anyhow::Context;
use zk_client::{Client, ErrorKind, Node, Outcome, Parents};

use crate::{SOURCE_ACCOUNT, TARGET_ACCOUNT, TRANSFER_AMOUNT, TRANSFERS_PATH};

/// Executes the transfer with this name, unless it is already done.
pub(crate) async fn run(servers: &str, name: &str) -> anyhow::Result<()> {
    let zk = Client::connect(servers).await?;
    open_accounts(&zk).await?;
    if transfer(&zk, name).await? {
        println!("moves {TRANSFER_AMOUNT}");
    } else {
        println!("is done already");
    }
    Ok(())
}

/// Creates the accounts if they do not exist.
async fn open_accounts(zk: &Client) -> anyhow::Result<()> {
    for (path, balance) in [
        (SOURCE_ACCOUNT, "100"),
        (TARGET_ACCOUNT, "0"),
        (TRANSFERS_PATH, ""),
    ] {
        let create = zk.create(path, balance).parents(Parents::Persistent);
        match create.await {
            Err(error) if error.kind() == ErrorKind::NodeExists => {}
            created => drop(created?),
        }
    }
    Ok(())
}

/// Changes both accounts in one transaction. Returns `false` if the transfer is already done.
async fn transfer(zk: &Client, name: &str) -> anyhow::Result<bool> {
    loop {
        // The client sends both requests at once.
        let from = zk.get(SOURCE_ACCOUNT).submit();
        let to = zk.get(TARGET_ACCOUNT).submit();
        let from = from.await?;
        let to = to.await?;
        let done = zk
            .txn()
            // The znode with the name of the transfer stays. So a second transfer with the same
            // name fails here.
            .create(format!("{TRANSFERS_PATH}/{name}"), "")
            .op(zk
                .set(SOURCE_ACCOUNT, (balance(&from)? - TRANSFER_AMOUNT).to_string())
                .version(from.stat.version))
            .op(zk
                .set(TARGET_ACCOUNT, (balance(&to)? + TRANSFER_AMOUNT).to_string())
                .version(to.stat.version))
            .await;
        match done {
            Ok(_) => return Ok(true),
            Err(error) if error.kind() == ErrorKind::NodeExists => return Ok(false),
            // Another transfer has changed an account in the meantime.
            Err(error) if error.kind() == ErrorKind::BadVersion => {}
            // The reply was lost. If the transfer was applied, the next attempt finds its name.
            Err(error) if error.outcome() == Outcome::Unknown => {}
            Err(error) => return Err(error.into()),
        }
    }
}

pub(crate) fn balance(account: &Node) -> anyhow::Result<i64> {
    let text = std::str::from_utf8(&account.data)?;
    text.parse().with_context(|| format!("balance {text:?}"))
}
