//! A shop. It gives each order a number and an id.

use std::time::Duration;

use tokio::time::sleep;
use zk_client::Client;
use zk_recipes::value::{IdOptions, WorkerId};
use zk_recipes::{IdAllocator, WorkerIds};

use crate::snowflake::Snowflake;
use crate::{ORDERS_PATH, WORKERS_PATH};

/// The start of the line that a shop prints when it gets a worker number.
pub(crate) const WORKER_LINE_PREFIX: &str = "has worker number ";

/// The start of the line that a shop prints for each order.
pub(crate) const ORDER_LINE_PREFIX: &str = "order ";

/// The maximum difference between the clocks of two shops.
const CLOCK_SKEW_MAX: Duration = Duration::from_millis(500);

/// The time between two orders of a shop.
const ORDER_INTERVAL: Duration = Duration::from_secs(1);

/// Handles orders until the process is killed.
pub(crate) async fn run(servers: &str) -> anyhow::Result<()> {
    let zk = Client::builder()
        .servers(servers)
        // If a shop hangs, its worker number is free after this time.
        .session_timeout(Duration::from_secs(4))
        .connect()
        .await?;
    // Each shop reserves ten numbers at a time, so most of them cost no request.
    let orders = IdAllocator::with_options(&zk, ORDERS_PATH, IdOptions::default().block(10));
    let workers = WorkerIds::new(&zk, WORKERS_PATH);
    loop {
        let worker = workers.acquire().await?;
        println!("{WORKER_LINE_PREFIX}{}", worker.id());
        // The previous owner of the number may have a clock that is ahead. So wait before the first
        // id.
        sleep(CLOCK_SKEW_MAX).await;
        handle_orders(&worker, &orders).await?;
        println!("has lost its worker number");
    }
}

/// Handles orders until another shop can get the worker number.
async fn handle_orders(worker: &WorkerId, orders: &IdAllocator) -> anyhow::Result<()> {
    let mut ids = Snowflake::new(worker.id());
    loop {
        let number = orders.next().await?;
        let id = ids.next()?;
        // The id contains the time of its creation. If the shop still has the number after that
        // time, no other shop can create the same id. So a pause of this process does no harm.
        // A suspended machine can, because its monotonic clock stands still.
        if !worker.is_held() {
            return Ok(());
        }
        println!("{ORDER_LINE_PREFIX}{number} has the id {id}");
        sleep(ORDER_INTERVAL).await;
    }
}
