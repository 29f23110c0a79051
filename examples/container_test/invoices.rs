//! The application under test. It gives no invoice number twice, and skips none if a server fails.
//! A process that crashes before it has stored its invoice still leaves a gap.

use zk_client::Client;
use zk_recipes::AtomicLong;

pub(crate) struct InvoiceNumbers(AtomicLong);

impl InvoiceNumbers {
    pub(crate) async fn connect(servers: &str) -> anyhow::Result<Self> {
        let zk = Client::connect(servers).await?;
        Ok(Self(AtomicLong::new(&zk, "/invoices")))
    }

    pub(crate) async fn next_number(&self) -> anyhow::Result<String> {
        Ok(format!("INV-{:04}", self.0.add(1).await?))
    }
}
