//! The SASL login of a client's connection. The core answers its requests, in their order.

use bytes::Bytes;
use zk_proto::Request;
use zk_sasl::{SaslError, SaslService, ServerAnswer, ServerExchange, ServerLogin};
use zk_server_core::{IncomingRequest, PreparedAnswer, SaslOutcome};

use crate::clients::ConnectionHandle;
use crate::context::ServerContext;
use crate::limits::log_limit::warn_limited;
use crate::limits::slots::SlotOwner;

/// A connection has one login. After it, each further token fails without any work.
#[derive(Debug, Default)]
pub(super) enum ConnectionLogin {
    #[default]
    NotBegun,
    InProgress(Box<ServerExchange>),
    Ended,
}

impl ConnectionLogin {
    /// Adds its outcome to each SASL request.
    pub(super) async fn check_tokens(
        &mut self,
        requests: &mut [IncomingRequest],
        login: &ServerLogin,
        handle: &ConnectionHandle,
        server: &ServerContext,
    ) {
        for incoming in requests {
            let Ok(Request::Sasl { token }) = &mut incoming.request else {
                continue;
            };
            let token = token.take().unwrap_or_default();
            let outcome = match self.evaluate(token, login, handle, server).await {
                Some(answer) => answer.and_then(|answer| to_outcome(answer, server)),
                None => Ok(SaslOutcome::Failed),
            };
            let outcome = outcome.unwrap_or_else(|error| {
                warn_limited!(peer = %handle.peer, ?error, "a SASL login has failed");
                SaslOutcome::Failed
            });
            incoming.prepared = Some(Box::new(PreparedAnswer::Sasl(outcome)));
        }
    }

    /// Returns `None` if the login has ended before.
    async fn evaluate(
        &mut self,
        token: Bytes,
        login: &ServerLogin,
        handle: &ConnectionHandle,
        server: &ServerContext,
    ) -> Option<Result<ServerAnswer, SaslError>> {
        let mut exchange = match std::mem::replace(self, Self::Ended) {
            Self::NotBegun => Box::new(login.begin(SaslService::Clients)),
            Self::InProgress(exchange) => exchange,
            Self::Ended => return None,
        };
        let work = async move { (exchange.evaluate(&token), exchange) };
        let (answer, exchange) = server
            .security
            .client_worker
            .run(&SlotOwner::new(handle.peer.ip()), work)
            .await;
        if answer.as_ref().is_ok_and(|answer| answer.name.is_none()) {
            *self = Self::InProgress(exchange);
        }
        Some(answer)
    }
}

fn to_outcome(answer: ServerAnswer, server: &ServerContext) -> Result<SaslOutcome, SaslError> {
    let id = answer
        .name
        .map(|name| server.security.name_rules.id_of(&name));
    Ok(SaslOutcome::Accepted {
        answer: answer.token.map(Bytes::from),
        id: id.transpose()?,
    })
}
