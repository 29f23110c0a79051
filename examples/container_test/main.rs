//! Tests an application against an ensemble in containers. See `README.md`.

mod invoices;

use zk_testkit::container::Ensemble;
use zk_testkit::container::testcontainers::{GenericImage, ImageExt};

use self::invoices::InvoiceNumbers;

#[tokio::test(flavor = "multi_thread")]
async fn invoice_numbers_continue_when_the_leader_fails() -> anyhow::Result<()> {
    let builder = Ensemble::builder().servers(3).image("zk-server", "latest");
    let ensemble = builder.start().await?;
    let invoices = InvoiceNumbers::connect(&ensemble.connect_string()).await?;
    assert_eq!(invoices.next_number().await?, "INV-0001");

    let leader = ensemble.leader().await?;
    ensemble.server(leader).kill().await?;
    assert_eq!(invoices.next_number().await?, "INV-0002");

    ensemble.server(leader).start().await?;
    ensemble.wait_until_serving(&ensemble.ids()).await?;
    assert_eq!(invoices.next_number().await?, "INV-0003");

    // Any other container can join the network. This one finds the servers in `ZK_SERVER`.
    let request = GenericImage::new("zk-server", "latest").with_cmd(["zk", "ls", "/"]);
    let listing = ensemble.start_container(request).await?;
    assert_eq!(listing.wait_for_exit().await?, 0);
    assert!(listing.log().await?.contains("invoices"));
    Ok(())
}
