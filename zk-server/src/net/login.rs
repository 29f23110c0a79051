//! The SASL login of a client's connection. The core answers its requests, in their order.

use bytes::Bytes;
use zk_proto::Request;
use zk_sasl::{SaslError, SaslService, ServerExchange, ServerLogin, ServerStep};
use zk_server_core::{IncomingRequest, PreparedAnswer, SaslOutcome};

use crate::clients::ClientLink;
use crate::context::ServerContext;
use crate::limits::log_limit::warn_limited;
use crate::limits::places::PlaceOwner;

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
        link: &ClientLink,
        server: &ServerContext,
    ) {
        for incoming in requests {
            let Ok(Request::Sasl { token }) = &mut incoming.request else {
                continue;
            };
            let token = token.take().unwrap_or_default();
            let outcome = match self.step(token, login, link, server).await {
                Some(step) => step.and_then(|step| to_outcome(step, server)),
                None => Ok(SaslOutcome::Failed),
            };
            let outcome = outcome.unwrap_or_else(|error| {
                warn_limited!(peer = %link.peer, ?error, "a SASL login has failed");
                SaslOutcome::Failed
            });
            incoming.prepared = Some(Box::new(PreparedAnswer::Sasl(outcome)));
        }
    }

    /// Returns `None` if the login has ended before.
    async fn step(
        &mut self,
        token: Bytes,
        login: &ServerLogin,
        link: &ClientLink,
        server: &ServerContext,
    ) -> Option<Result<ServerStep, SaslError>> {
        let mut exchange = match std::mem::replace(self, Self::Ended) {
            Self::NotBegun => Box::new(login.begin(SaslService::Clients)),
            Self::InProgress(exchange) => exchange,
            Self::Ended => return None,
        };
        let work = async move { (exchange.step(&token), exchange) };
        let (step, exchange) = server
            .security
            .client_worker
            .run(&PlaceOwner::new(link.peer.ip()), work)
            .await;
        if step.as_ref().is_ok_and(|step| step.name.is_none()) {
            *self = Self::InProgress(exchange);
        }
        Some(step)
    }
}

fn to_outcome(step: ServerStep, server: &ServerContext) -> Result<SaslOutcome, SaslError> {
    let id = step
        .name
        .map(|name| server.security.name_rules.id_of(&name));
    Ok(SaslOutcome::Accepted {
        answer: step.token.map(Bytes::from),
        id: id.transpose()?,
    })
}
