//! The HTTP interface.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use tokio::time::timeout;

use crate::database::PaymentId;
use crate::shop::{PaymentResult, Shop};

/// A request ends after this time, also if ZooKeeper or the database does not answer.
const REQUEST_DEADLINE: Duration = Duration::from_secs(2);

type Answer = (StatusCode, &'static str);

pub(crate) fn routes(shop: Arc<Shop>) -> Router {
    Router::new()
        .route("/orders/{order}/payments/{payment}", put(pay))
        .route("/ready", get(report_readiness))
        .with_state(shop)
}

async fn pay(State(shop): State<Arc<Shop>>, Path(id): Path<PaymentId>, body: String) -> Answer {
    let Ok(cents) = body.trim().parse() else {
        return (
            StatusCode::BAD_REQUEST,
            "the body must be a number of cents",
        );
    };
    let paid = timeout(REQUEST_DEADLINE, shop.pay(id, cents)).await;
    match paid.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(PaymentResult::Stored) => (StatusCode::OK, "paid"),
        Ok(PaymentResult::AboveLimit) => (StatusCode::CONFLICT, "above the order's limit"),
        Ok(PaymentResult::IdInUse) => (StatusCode::CONFLICT, "this payment has another amount"),
        Err(error) => {
            println!("cannot finish a payment: {error:#}");
            (StatusCode::SERVICE_UNAVAILABLE, "retry this request")
        }
    }
}

/// An instance is ready when it has settings. An outage of ZooKeeper does not change that, because
/// it would remove all instances from the load balancer together.
async fn report_readiness(State(shop): State<Arc<Shop>>) -> Answer {
    match shop.settings.current() {
        None => (StatusCode::SERVICE_UNAVAILABLE, "no settings"),
        Some(_) if shop.settings.is_stale() => (StatusCode::OK, "stale settings"),
        Some(_) => (StatusCode::OK, "ok"),
    }
}
