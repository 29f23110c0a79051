//! Four-letter words: short commands on the client port (`server.command`, 3.9.5). The server
//! answers with a text and closes the connection. The texts match Apache's byte for byte, because
//! tools parse them.

pub(crate) mod dump;
pub(crate) mod environment;
mod extra_settings;
pub(crate) mod lists;
pub(crate) mod load;
pub(crate) mod monitor;
pub(crate) mod report;
pub(crate) mod values;

use std::fmt;
use std::io::Write as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tracing::debug;
use zk_server_core::Core;

use crate::access::{Action, Credentials};
use crate::context::ServerContext;
use AnswerError::NotServing;
use lists::ListWriter;
pub(crate) use report::{CoreStats, ServerMode};

/// A four-letter word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FourLetterWord {
    Conf,
    Cons,
    Crst,
    Dirs,
    Dump,
    Envi,
    Gtmk,
    Hash,
    Hist,
    Isro,
    Link,
    Load,
    Mntr,
    Ruok,
    Srst,
    Srvr,
    Stat,
    Stmk,
    Wchc,
    Wchp,
    Wchs,
}

impl FourLetterWord {
    pub(crate) const ALL: [Self; 21] = [
        Self::Conf,
        Self::Cons,
        Self::Crst,
        Self::Dirs,
        Self::Dump,
        Self::Envi,
        Self::Gtmk,
        Self::Hash,
        Self::Hist,
        Self::Isro,
        Self::Link,
        Self::Load,
        Self::Mntr,
        Self::Ruok,
        Self::Srst,
        Self::Srvr,
        Self::Stat,
        Self::Stmk,
        Self::Wchc,
        Self::Wchp,
        Self::Wchs,
    ];

    /// Returns the word in the first bytes of a connection. A frame of this length would exceed
    /// every limit, so a handshake cannot be mistaken for a word.
    pub(crate) fn parse(bytes: &[u8; 4]) -> Option<Self> {
        let matches = |word: &Self| word.as_str().as_bytes() == bytes;
        Self::ALL.into_iter().find(matches)
    }

    /// The purpose of the word, for the access policy.
    pub(crate) const fn action(self) -> Action {
        let name = self.as_str();
        match self {
            Self::Dirs
            | Self::Gtmk
            | Self::Hist
            | Self::Isro
            | Self::Ruok
            | Self::Srvr
            | Self::Wchs => Action::Monitor(name),
            Self::Conf
            | Self::Cons
            | Self::Crst
            | Self::Envi
            | Self::Hash
            | Self::Link
            | Self::Load
            | Self::Mntr
            | Self::Srst
            | Self::Stat
            | Self::Stmk => Action::Inspect(name),
            Self::Dump | Self::Wchc | Self::Wchp => Action::ListPaths(name),
        }
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Conf => "conf",
            Self::Cons => "cons",
            Self::Crst => "crst",
            Self::Dirs => "dirs",
            Self::Dump => "dump",
            Self::Envi => "envi",
            Self::Gtmk => "gtmk",
            Self::Hash => "hash",
            Self::Hist => "hist",
            Self::Isro => "isro",
            Self::Link => "link",
            Self::Load => "load",
            Self::Mntr => "mntr",
            Self::Ruok => "ruok",
            Self::Srst => "srst",
            Self::Srvr => "srvr",
            Self::Stat => "stat",
            Self::Stmk => "stmk",
            Self::Wchc => "wchc",
            Self::Wchp => "wchp",
            Self::Wchs => "wchs",
        }
    }
}

impl fmt::Display for FourLetterWord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Why a word or an admin command has no regular answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AnswerError {
    #[error("This ZooKeeper instance is not currently serving requests")]
    NotServing,
    #[error("The answer is too large for limits.memoryBytes")]
    TooLarge,
}

/// Reads the eight-byte mask that follows `stmk`. Returns `None` if it has not arrived completely,
/// and 0 for all other words.
pub(crate) fn parse_trace_mask(
    word: FourLetterWord,
    input: &[u8],
    server: &ServerContext,
) -> Option<i64> {
    let whitelist = &server.config.client_port.four_letter_words;
    if word == FourLetterWord::Stmk && whitelist.allows(word.as_str()) {
        let mask = input.get(4..)?.first_chunk()?;
        Some(i64::from_be_bytes(*mask))
    } else {
        Some(0)
    }
}

/// The complete answer to a word. `mask` is the argument of `stmk`.
pub(crate) async fn answer(
    word: FourLetterWord,
    mask: i64,
    caller: &Credentials,
    server: &Arc<ServerContext>,
) -> String {
    if let Err(refusal) = caller.authorize(word.action()) {
        debug!(%word, %refusal, "refusing a four-letter word");
        return format!("{word} is not executed because {refusal}.\n");
    }
    debug!(%word, "four-letter word");
    answer_unchecked(word, mask, caller.peer, server).await
}

/// The same without the access policy, for the console, which filters the answer.
pub(crate) async fn answer_unchecked(
    word: FourLetterWord,
    mask: i64,
    client: IpAddr,
    server: &Arc<ServerContext>,
) -> String {
    match try_answer(word, mask, client, server).await {
        Ok(text) => text,
        Err(NotServing) if word == FourLetterWord::Isro => "null".to_owned(),
        Err(NotServing) if word == FourLetterWord::Hash => NotServing.to_string(),
        Err(error) => format!("{error}\n"),
    }
}

async fn try_answer(
    word: FourLetterWord,
    mask: i64,
    client: IpAddr,
    server: &Arc<ServerContext>,
) -> Result<String, AnswerError> {
    Ok(match word {
        FourLetterWord::Ruok => "imok".to_owned(),
        FourLetterWord::Envi => environment::render(),
        FourLetterWord::Hist => server.recent_metrics.render(server.clock.elapsed()),
        FourLetterWord::Link => match &server.peers {
            Some(peers) => peers.check_links().await,
            None => String::new(),
        },
        FourLetterWord::Gtmk => server.trace_mask.load(Relaxed).to_string(),
        FourLetterWord::Stmk => {
            server.trace_mask.store(mask, Relaxed);
            mask.to_string()
        }
        FourLetterWord::Conf => report::render_configuration(server).await?,
        FourLetterWord::Dirs => {
            query_if_serving(server, |_| ()).await?;
            report::render_dir_sizes(server).await
        }
        FourLetterWord::Isro => {
            let is_read_only = query_if_serving(server, Core::is_read_only).await?;
            if is_read_only { "ro" } else { "rw" }.to_owned()
        }
        FourLetterWord::Crst => {
            query_if_serving(server, |_| ()).await?;
            server.reset_connection_stats();
            "Connection stats reset.\n".to_owned()
        }
        FourLetterWord::Srst => {
            let counters = query_if_serving(server, Core::counters).await?;
            server.reset_stats(counters);
            "Server stats reset.\n".to_owned()
        }
        FourLetterWord::Srvr => {
            let state = CoreStats::query(server).await?;
            report::render_version(&state) + &report::render_server_stats(server, &state)
        }
        FourLetterWord::Hash => query_if_serving(server, report::render_digests).await?,
        FourLetterWord::Wchs => query_if_serving(server, report::watch_summary).await?,
        FourLetterWord::Cons
        | FourLetterWord::Stat
        | FourLetterWord::Load
        | FourLetterWord::Mntr => {
            let list = render_list(word, Arc::clone(server));
            server.short_lists.run(client, list).await?
        }
        FourLetterWord::Dump | FourLetterWord::Wchc | FourLetterWord::Wchp => {
            let list = render_list(word, Arc::clone(server));
            server.long_lists.run(client, list).await?
        }
    })
}

async fn render_list(
    word: FourLetterWord,
    server: Arc<ServerContext>,
) -> Result<String, AnswerError> {
    let state = CoreStats::query(&server).await?;
    let mut list = ListWriter::new(&server);
    match word {
        FourLetterWord::Load => return load::render(&server).await,
        FourLetterWord::Mntr => return monitor::render_mntr(&server, true).await,
        FourLetterWord::Cons => report::write_connections(&mut list, false),
        FourLetterWord::Stat => {
            _ = writeln!(list, "{}Clients:", report::render_version(&state));
            report::write_connections(&mut list, true);
            _ = write!(list, "{}", report::render_server_stats(&server, &state));
        }
        FourLetterWord::Dump => dump::write(&dump::SessionDump::query(&mut list).await?, &mut list),
        FourLetterWord::Wchc => {
            let watches = list.collect_watches().await?;
            report::write_groups(&mut list, &lists::group_by_session(&watches));
        }
        _ => {
            let watches = list.collect_watches().await?;
            report::write_groups(&mut list, &watches);
        }
    }
    list.finish()
}

/// Runs `query` in the loop, with access to the core. Returns an error if the core does not
/// serve clients.
pub(crate) async fn query_if_serving<T: Send + 'static>(
    server: &ServerContext,
    query: impl FnOnce(&Core) -> T + Send + 'static,
) -> Result<T, AnswerError> {
    let answer = server.query_core(|core| core.is_serving().then(|| query(core)));
    answer.await.flatten().ok_or(NotServing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_knows_the_same_words() {
        let words = FourLetterWord::ALL.map(FourLetterWord::as_str);
        assert_eq!(words, zk_startup::config::FOUR_LETTER_WORDS);
    }
}
