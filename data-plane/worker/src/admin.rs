//! The worker's admin port, which serves health and metrics even while the data path is busy.

use std::convert::Infallible;
use std::net::ToSocketAddrs;

use axum::body::Body;
use axum::extract::{RawQuery, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::StreamExt as _;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use towpath_telemetry::prometheus;
use towpath_transport::{Connection, DIRECT_ROUTE, Protection, ROUTE_HEADER, Server};

use crate::metrics::{Metrics, Names};

/// How many chunks of a metrics response may be buffered before they are sent.
const PIECES: usize = 4;

/// Binds the port without tying it to a Tokio runtime.
pub(crate) fn bind(address: impl ToSocketAddrs) -> std::io::Result<std::net::TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Returns the routes that a worker serves itself rather than proxying to the control plane.
pub(crate) fn router(state: Metrics) -> Router {
    Router::new()
        .route(
            "/health",
            get(health).layer(middleware::from_fn(confirm_direct_route)),
        )
        .route("/metrics", get(metrics))
        .with_state(state)
}

/// Serves until stopped.
pub(crate) async fn serve(
    (listener, protection): (std::net::TcpListener, Protection),
    routes: Router,
    stop: CancellationToken,
) {
    if let Ok(address) = listener.local_addr() {
        protection.warn_if_exposed(address, "use https in `listeners`");
    }
    match TcpListener::from_std(listener) {
        Ok(listener) => Server::new(routes, protection).run(listener, stop).await,
        Err(error) => tracing::warn!(%error, "a port cannot be served"),
    }
}

/// Returns 200 when the worker is healthy, and 500 while Kafka is unavailable. Returns 503 without a control plane
/// session or before Kafka has first responded; in both cases the worker starts no new connectors or tasks.
async fn health(State(state): State<Metrics>) -> (StatusCode, Json<Value>) {
    let mut answer = json!({ "status": "healthy", "worker_id": state.worker_id.as_ref() });
    let (code, status, message) = if !*state.registered.borrow() {
        let message =
            "the control plane is unreachable or has rejected this worker; no new connectors or tasks are started".to_owned();
        (StatusCode::SERVICE_UNAVAILABLE, "disconnected", message)
    } else if let Some(error) = &*state.kafka_error.borrow() {
        let message = format!("Kafka cannot be used: {error}");
        (StatusCode::INTERNAL_SERVER_ERROR, "unhealthy", message)
    } else if state.kafka_cluster_id.get().is_none() {
        let message = "Kafka has not answered yet".to_owned();
        (StatusCode::SERVICE_UNAVAILABLE, "starting", message)
    } else {
        return (StatusCode::OK, Json(answer));
    };
    answer["status"] = status.into();
    answer["message"] = message.into();
    (code, Json(answer))
}

/// Tells the control plane whether its request arrived without a proxy. Only on a direct route does the control plane
/// treat a refused connection as proof that this process is dead.
async fn confirm_direct_route(request: Request, next: Next) -> Response {
    let seen = request
        .extensions()
        .get::<Connection>()
        .and_then(|connection| connection.route);
    let claimed = request.headers().get(ROUTE_HEADER);
    let is_direct = seen
        .zip(claimed)
        .is_some_and(|(seen, claimed)| *claimed == seen.to_header_value());
    let mut response = next.run(request).await;
    if is_direct {
        response
            .headers_mut()
            .insert(ROUTE_HEADER, HeaderValue::from_static(DIRECT_ROUTE));
    }
    response
}

/// Serves Prometheus metrics. The text is rendered on a blocking thread and streamed as it is produced.
async fn metrics(State(state): State<Metrics>, RawQuery(query): RawQuery) -> Response {
    let names = match names_in(query.as_deref().unwrap_or_default()) {
        Ok(names) => names,
        Err(wrong) => return (StatusCode::BAD_REQUEST, format!("{wrong}\n")).into_response(),
    };
    let (sender, pieces) = mpsc::channel(PIECES);
    let _ends_by_itself = tokio::task::spawn_blocking(move || {
        // Ignore send errors: they mean that the client has disconnected.
        let mut text = prometheus::Text::new(|piece| drop(sender.blocking_send(piece)));
        state.write(names, &mut text);
        text.finish();
    });
    let body = Body::from_stream(ReceiverStream::new(pieces).map(Ok::<String, Infallible>));
    ([(CONTENT_TYPE, prometheus::CONTENT_TYPE)], body).into_response()
}

fn names_in(query: &str) -> Result<Names, String> {
    let mut names = Names::default();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let known = parameter.strip_prefix("names=").and_then(Names::parse);
        names = known.ok_or_else(|| {
            format!(
                "metrics were not written: the query has `{parameter}`, but it may only have `names=strimzi` or \
                 `names=confluent`, which choose the rules that names follow"
            )
        })?;
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    #[tokio::test]
    async fn worker_is_unhealthy_while_kafka_is_unavailable() {
        let registered = watch::Sender::new(true);
        let kafka_error = watch::Sender::new(None);
        let state = Metrics {
            kafka_cluster_id: std::sync::Arc::default(),
            ..crate::metrics::test_metrics(&registered, &kafka_error)
        };
        let asked = || health(State(state.clone()));
        let (code, answer) = asked().await;
        assert_eq!((code.as_u16(), &answer["status"]), (503, &json!("starting")));

        state.kafka_cluster_id.set("kafka".to_owned()).unwrap();
        let (code, answer) = asked().await;
        assert_eq!((code.as_u16(), &answer["status"]), (200, &json!("healthy")));

        kafka_error.send_replace(Some("refused".to_owned()));
        let (code, answer) = asked().await;
        assert_eq!(
            (code.as_u16(), &answer["message"]),
            (500, &json!("Kafka cannot be used: refused"))
        );

        registered.send_replace(false);
        assert_eq!(asked().await.0.as_u16(), 503);
    }

    #[tokio::test]
    async fn direct_route_header_is_returned_only_without_a_tcp_proxy() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        use tokio::net::TcpStream;

        let registered = watch::Sender::new(true);
        let kafka_error = watch::Sender::new(None);
        let routes = router(crate::metrics::test_metrics(&registered, &kafka_error));
        let listener = bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap();
        let forwarder = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let forwarded_port = forwarder.local_addr().unwrap();
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(serve(
            (listener, Protection::default()),
            routes,
            CancellationToken::new(),
        ));
        tasks.spawn(async move {
            let (mut client, _) = forwarder.accept().await.unwrap();
            let mut server = TcpStream::connect(port).await.unwrap();
            tokio::io::copy_bidirectional(&mut client, &mut server).await.ok();
        });
        for (address, is_direct) in [(port, true), (forwarded_port, false)] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let route = towpath_transport::Route::from_client_socket(&stream)
                .unwrap()
                .to_header_value();
            let request = format!(
                "GET /health HTTP/1.1\r\nHost: w\r\nConnection: close\r\ntowpath-route: {route}\r\n\r\n"
            );
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
            assert_eq!(
                answer.contains("\r\ntowpath-route: direct\r\n"),
                is_direct,
                "{answer}"
            );
        }
    }

    #[test]
    fn invalid_metrics_query_is_quoted_in_the_error() {
        assert_eq!(names_in(""), Ok(Names::Strimzi));
        assert_eq!(names_in("names=confluent&"), Ok(Names::Confluent));
        for wrong in ["names=dd", "name=confluent", "names"] {
            let error = names_in(wrong).unwrap_err();
            assert!(error.contains(&format!("has `{wrong}`")), "{error}");
        }
    }
}
