//! `zk top`: shows the clients that cause the most load, from the four-letter word `load`.

use std::cmp::Reverse;
use std::io::{self, Write};

use futures::future::join_all;
use serde::Serialize;
use zk_survey::{ClientLoad, UnknownReason};

use crate::ensemble::EnsembleAccess;
use crate::error::{CliError, Result, print_notice};
use crate::options::GlobalOptions;
use crate::output::{Printable, Printer};

#[derive(Debug, Serialize)]
struct LoadReport {
    clients: Vec<ClientRow>,
}

#[derive(Debug, Serialize)]
struct ClientRow {
    server: String,
    client: String,
    session: String,
    work_us_per_second: u64,
    memory_bytes: u64,
}

/// Queries every server of `--server`, and prints the busiest clients first.
pub(crate) async fn print_top(options: &GlobalOptions) -> Result {
    let access = EnsembleAccess::new(options)?;
    let asked = access.named_addresses().iter().map(async |address| {
        let answer = access.send_word_to(address, "load").await;
        let loads = answer.and_then(|answer| ClientLoad::parse_list(&answer));
        (address.to_string(), loads)
    });
    let (mut clients, mut has_answer) = (Vec::new(), false);
    let mut is_withheld = false;
    for (server, loads) in join_all(asked).await {
        match loads {
            Ok(loads) => {
                has_answer = true;
                clients.extend(loads.into_iter().map(|load| ClientRow::new(&server, load)));
            }
            Err(reason) => {
                is_withheld |= matches!(reason, UnknownReason::NotInWhitelist(_));
                let hint = "only zk-server has the word load, if 4lw.commands.whitelist allows it";
                print_notice(options.json, format_args!("{server}: {reason}; {hint}"));
            }
        }
    }
    if !has_answer && is_withheld {
        let message = "no server reports its load: add load to 4lw.commands.whitelist";
        return Err(CliError::InvalidData(message.to_owned()));
    }
    if !has_answer {
        return Err(CliError::NoServingServer);
    }
    clients.sort_by_key(|row| Reverse((row.work_us_per_second, row.memory_bytes)));
    Ok(Printer::new(options.json).print(&LoadReport { clients })?)
}

impl ClientRow {
    fn new(server: &str, load: ClientLoad) -> Self {
        Self {
            server: server.to_owned(),
            client: load.address,
            session: load.session,
            work_us_per_second: load.work_us_per_second,
            memory_bytes: load.memory_bytes,
        }
    }
}

impl Printable for LoadReport {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let header = ["work µs/s", "memory bytes", "session", "client", "server"];
        let rows = self.clients.iter().map(|row| {
            let [work, memory] =
                [row.work_us_per_second, row.memory_bytes].map(|number| number.to_string());
            [
                work,
                memory,
                row.session.clone(),
                row.client.clone(),
                row.server.clone(),
            ]
        });
        for [work, memory, session, client, server] in
            [header.map(Into::into)].into_iter().chain(rows)
        {
            writeln!(
                out,
                "{work:>9}  {memory:>12}  {session:18}  {client:21}  {server}"
            )?;
        }
        Ok(())
    }
}
