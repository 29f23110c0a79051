//! Members stop, hang, or lose their disks or their network, and the membership grows and shrinks.

use zk_client::Client;
use zk_testkit::container::{Ensemble, Error};

use crate::common::{BackgroundWriters, WAIT_TIMEOUT, ensemble_builder};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaderFault {
    Stopped,
    Killed,
    Paused,
    Disconnected,
    /// The leader and the others do not receive anything from each other.
    Isolated,
    /// The others do not receive what the leader sends.
    OutboundDropped,
    /// The leader does not receive what the others send.
    InboundDropped,
    DataLost,
}

use LeaderFault::{
    DataLost, Disconnected, InboundDropped, Isolated, Killed, OutboundDropped, Paused, Stopped,
};

impl LeaderFault {
    async fn inject(self, ensemble: &Ensemble, id: u8) -> Result<(), Error> {
        let server = ensemble.server(id);
        let others = ensemble.ids().into_iter().filter(|other| *other != id);
        match self {
            Stopped => server.stop().await?,
            Killed | DataLost => server.kill().await?,
            Paused => server.pause().await?,
            Disconnected => server.disconnect().await?,
            Isolated => ensemble.isolate(id).await?,
            OutboundDropped => {
                for other in others {
                    server.drop_packets_to(ensemble.server(other)).await?;
                }
            }
            InboundDropped => {
                for other in others {
                    ensemble.server(other).drop_packets_to(server).await?;
                }
            }
        }
        Ok(())
    }

    async fn repair(self, ensemble: &mut Ensemble, id: u8) -> Result<(), Error> {
        let server = ensemble.server(id);
        match self {
            Stopped | Killed => server.start().await?,
            Paused => server.unpause().await?,
            Disconnected => server.reconnect().await?,
            Isolated | OutboundDropped | InboundDropped => ensemble.heal_partitions().await?,
            DataLost => ensemble.restart_without_data(id).await?,
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_acknowledged_write_survives_each_fault_of_a_leader() {
    let mut ensemble = ensemble_builder().start().await.unwrap();
    let writers = BackgroundWriters::start(&ensemble);
    for fault in [
        Stopped,
        Killed,
        Paused,
        Disconnected,
        Isolated,
        OutboundDropped,
        InboundDropped,
        DataLost,
    ] {
        writers.wait_for_more_writes();
        let leader = ensemble.leader().await.unwrap();
        fault.inject(&ensemble, leader).await.unwrap();
        let next = wait_for_other_leader(&ensemble, leader).await;
        println!("{fault:?}: server {next} leads instead of server {leader}");
        writers.wait_for_more_writes();
        fault.repair(&mut ensemble, leader).await.unwrap();
        ensemble.wait_until_serving(&ensemble.ids()).await.unwrap();
    }
    writers.stop_and_check(&ensemble);
}

/// Waits until another server leads. The old leader may still believe that it leads.
async fn wait_for_other_leader(ensemble: &Ensemble, old: u8) -> u8 {
    let others: Vec<_> = ensemble.ids().into_iter().filter(|id| *id != old).collect();
    let leader = async {
        loop {
            for &id in &others {
                if ensemble.role(id).await.as_deref() == Some("leader") {
                    return id;
                }
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    let leader = tokio::time::timeout(WAIT_TIMEOUT, leader).await;
    leader.expect("the other servers elect a leader")
}

/// The members have internal addresses, so this test needs a route to the containers.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_outside_follows_while_the_ensemble_grows_to_five_and_shrinks_to_three() {
    let settings = ensemble_builder().config_line("reconfigEnabled=true");
    let mut ensemble = settings.start().await.unwrap();
    let zk = Client::builder()
        .servers(ensemble.connect_string())
        .auth("digest", "super:golden")
        .follow_members(true);
    let zk = zk.connect().await.unwrap();
    let session = zk.session().id();
    zk.create("/grown", "0").await.unwrap();

    for _ in 0..2 {
        let id = ensemble.add_server().await.unwrap();
        ensemble.wait_until_serving(&[id]).await.unwrap();
        zk.reconfig()
            .joining(ensemble.server_line(id))
            .await
            .unwrap();
    }
    zk.set("/grown", "5").await.unwrap();
    // None of the servers that the client knew at first remains.
    for id in [1, 2, 3] {
        zk.reconfig().leaving(id.to_string()).await.unwrap();
        ensemble.remove_server(id);
        if id == 2 {
            let id = ensemble.add_server().await.unwrap();
            ensemble.wait_until_serving(&[id]).await.unwrap();
            zk.reconfig()
                .joining(ensemble.server_line(id))
                .await
                .unwrap();
        }
    }
    zk.set("/grown", "3").await.unwrap();

    assert_eq!(ensemble.ids(), [4, 5, 6]);
    let config = zk.get_config().await.unwrap();
    let config = String::from_utf8(config.data.to_vec()).unwrap();
    assert_eq!(config.matches("server.").count(), 3, "{config}");
    assert_eq!(zk.session().id(), session, "the session is still the first");
}
