//! The admin listener: the web console and its API, separate from probes and metrics.
//!
//! `auth` identifies the caller. `routes` lists the operations of `api` with the roles that they
//! require. `executor` runs an operation, or audits the refusal. `docs/reference/admin-http.md` describes the
//! API, and `openapi` specifies it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, get, on};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::client::Clocks;
use crate::http::console::{self, AdminPort};
use crate::http::{Listener, report, serve_with};
use crate::lag::Feed;
use crate::lag::report::RecentFailure;
use crate::lag::tenants::Tenants;
use redrive_core::record::replay::ReplayId;
use redrive_kafka::reader::scan::Scan;
use redrive_telemetry::event;
use redrive_topology::model::{AdminListen, Topology};

mod api;
mod auth;
mod executor;
pub mod generated_token;
mod openapi;
mod replays;
pub(super) mod response;
mod roles;
pub(super) mod routes;
mod stream;
pub mod tokens;

use auth::{Authenticator, Caller, OidcLogin, StaticTokens};
use executor::{Executor, Target};
use generated_token::GeneratedToken;
use response::{ApiError, ApiResponse, ErrorCode};
use routes::{MAX_BODY, PREFIX, Queue, Route};
use tokens::{Role, Tokens, TokensError, TokensFile, User};

/// Limits how long a slow upload can hold memory.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves until dropped. Its replays are then interrupted, and any process can resume them.
pub struct Operations {
    listener: Listener,
    shared: Arc<OperationsInner>,
}

/// Why the admin listener did not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The tokens file is invalid.
    #[error(transparent)]
    Tokens(#[from] TokensError),
    /// The client for the OIDC issuer cannot be configured.
    #[error("`http.oidc`: {0}")]
    Oidc(String),
    /// A non-loopback address requires a configured login.
    #[error(
        "`http.admin-listen`: `{0}` is reachable from other machines, which needs a configured login\nhint: set `tokens-file` or `oidc`, or listen on `127.0.0.1`"
    )]
    NeedsTokens(SocketAddr),
    /// The address is in use or is not local.
    #[error(
        "`http.admin-listen` cannot listen on `{address}`: {source}\n\
         hint: the address is in use, or is not a local address; `off` disables the admin API"
    )]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },
}

struct OperationsInner {
    auth: Authenticator,
    executor: Arc<Executor>,
}

/// The caller, and what it can operate.
#[derive(Debug, Serialize, ToSchema)]
struct Session {
    name: String,
    role: Role,
    /// Whether the port accepts static tokens: those of the tokens file, or the generated one.
    tokens: bool,
    /// Whether the caller used an OIDC token.
    oidc: bool,
    pipelines: Vec<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct Failure {
    /// Null if no call has failed recently.
    failure: Option<RecentFailure>,
}

#[derive(Serialize, ToSchema)]
struct NamedTenants {
    /// `None` unless a worker reports tenants.
    tenants: Option<Tenants>,
}

impl Operations {
    /// Returns `None` if the listener is `off`, or is not configured and the default address is in
    /// use. Contacts neither the brokers nor the OIDC issuer.
    pub fn open(topology: &Topology, lag: Feed, clocks: Clocks) -> Result<Option<Self>, OpenError> {
        let wanted = topology.http.admin_listen;
        let (AdminListen::IfFree(address) | AdminListen::At(address)) = wanted else {
            return Ok(None);
        };
        let oidc = oidc_login(topology)?;
        let mut cookie = format!("redrive-{}", topology.app);
        let mut generated = None;
        let tokens = match &topology.http.tokens_file {
            Some(path) => Some(StaticTokens::File(TokensFile::open(path, clocks().mono)?)),
            None if oidc.is_some() => None,
            None if !address.ip().is_loopback() => return Err(OpenError::NeedsTokens(address)),
            None => {
                // Another process of this app on this host has another token.
                cookie = format!("{cookie}-{}", address.port());
                let token = generated.insert(GeneratedToken::new());
                Some(StaticTokens::Generated(Tokens::generated(token)))
            }
        };
        let auth = Authenticator::new(cookie, tokens, oidc, Arc::clone(&clocks));
        let executor = Arc::new(Executor::new(topology, lag, clocks));
        let shared = Arc::new(OperationsInner { auth, executor });
        let offer_token = |bound| {
            let offer = generated.map(|token| token.offer(bound));
            async move {
                if let Some(offer) = offer {
                    offer.await;
                }
            }
        };
        let routes = router(&shared);
        match serve_with(
            "operations",
            address,
            executor::THREADS,
            routes,
            offer_token,
        ) {
            Ok(listener) => {
                event::process::admin_listening(listener.address());
                Ok(Some(Self { listener, shared }))
            }
            Err(error) if wanted == AdminListen::IfFree(address) => {
                event::process::admin_disabled(address, &error);
                Ok(None)
            }
            Err(source) => Err(OpenError::Listen { address, source }),
        }
    }

    /// Fails if [`Self::open`] would refuse the tokens file or `http.oidc`. Does not listen.
    pub fn check_tokens(topology: &Topology) -> Result<(), OpenError> {
        if topology.http.admin_listen != AdminListen::Off {
            if let Some(path) = &topology.http.tokens_file {
                Tokens::load(path)?;
            }
            oidc_login(topology)?;
        }
        Ok(())
    }

    pub const fn address(&self) -> SocketAddr {
        self.listener.address()
    }
}

impl Drop for Operations {
    fn drop(&mut self) {
        self.shared.executor.close();
    }
}

fn oidc_login(topology: &Topology) -> Result<Option<OidcLogin>, OpenError> {
    let login = topology.http.oidc.as_ref().map(OidcLogin::new);
    login.transpose().map_err(OpenError::Oidc)
}

fn router(shared: &Arc<OperationsInner>) -> Router {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(openapi::document);
    let document = || async { ApiResponse::ok(&*DOCUMENT) };
    let mut router = report::routes(shared.executor.lag.for_viewers())
        .route(&format!("{PREFIX}failure"), get(failure))
        .route(&format!("{PREFIX}tenants"), get(tenants))
        .route_layer(middleware::from_fn_with_state(
            Arc::clone(shared),
            require_auth,
        ))
        // These hold no data, and any site may link to them.
        .merge(console::routes(AdminPort::This))
        .route("/api/v1/openapi.json", get(document))
        .route("/api/v1/session", get(session))
        .route("/session", get(session).post(sign_in).delete(sign_out));
    for route in routes::all().into_iter().map(Arc::new) {
        let method = if route.method == Method::GET {
            MethodFilter::GET
        } else {
            MethodFilter::POST
        };
        let path = format!("{PREFIX}{}", route.path);
        let handler = move |shared, path, request| operate(route, shared, path, request);
        router = router.route(&path, on(method, handler));
    }
    router
        // This applies only to the routes that were added before it.
        .method_not_allowed_fallback(wrong_method)
        .fallback(unknown_route)
        .layer(middleware::map_request(auth::session_key::from_query))
        .layer(middleware::map_response(add_security_headers))
        .with_state(Arc::clone(shared))
}

async fn require_auth(
    State(shared): State<Arc<OperationsInner>>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let caller = shared.auth.admit(&head.method, &head.headers).await?;
    let ended = login_ended(shared, &head, caller.user);
    Ok(until(ended, next.run(Request::from_parts(head, body))).await)
}

/// Resolves when the credentials of a request no longer admit `user`.
fn login_ended(
    shared: Arc<OperationsInner>,
    head: &Parts,
    user: User,
) -> impl Future<Output = ApiError> + Send + use<> {
    let method = head.method.clone();
    let headers = head.headers.clone();
    async move { shared.auth.ended(&method, &headers, &user).await }
}

/// Neither the wait for a response nor an event stream outlasts the login. The web UI reconnects,
/// and a sign-in proxy then adds a new token.
async fn until(
    ended: impl Future<Output = ApiError> + Send + 'static,
    response: impl Future<Output = Response>,
) -> Response {
    let mut ended = Box::pin(ended);
    let response = tokio::select! {
        response = response => response,
        refusal = &mut ended => return refusal.into_response(),
    };
    let kind = response.headers().get(header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind == "text/event-stream") {
        response.map(|events| Body::from_stream(events.into_data_stream().take_until(ended)))
    } else {
        response
    }
}

async fn add_security_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    response
}

async fn session(
    State(shared): State<Arc<OperationsInner>>,
    method: Method,
    headers: HeaderMap,
) -> Result<ApiResponse, ApiError> {
    Ok(shared.session_info(&shared.auth.admit(&method, &headers).await?))
}

async fn sign_in(
    State(shared): State<Arc<OperationsInner>>,
    request: Request,
) -> Result<Response, ApiError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct SignIn {
        token: String,
    }
    let (head, body) = request.into_parts();
    let body = read(body, MAX_BODY).await?;
    shared.auth.check(&head.method, &head.headers)?;
    let SignIn { token } = serde_json::from_slice(&body).map_err(routes::unreadable)?;
    let user = shared.auth.holder(Some(&token))?;
    let cookie = shared.auth.cookie(Some(&token), &head.headers);
    let caller = Caller {
        user,
        is_oidc: false,
    };
    Ok((cookie, shared.session_info(&caller)).into_response())
}

async fn sign_out(
    State(shared): State<Arc<OperationsInner>>,
    request: Request,
) -> Result<(HeaderMap, ApiResponse), ApiError> {
    shared.auth.check(request.method(), request.headers())?;
    Ok((
        shared.auth.cookie(None, request.headers()),
        ApiResponse::ok(&Value::Null),
    ))
}

async fn failure(
    State(shared): State<Arc<OperationsInner>>,
    pipeline: Result<Path<String>, PathRejection>,
) -> Result<ApiResponse, ApiError> {
    let Path(pipeline) = pipeline?;
    shared.executor.pool(&pipeline)?;
    let failure = shared.executor.lag.failure(&pipeline);
    Ok(ApiResponse::ok(&Failure { failure }))
}

async fn tenants(
    State(shared): State<Arc<OperationsInner>>,
    pipeline: Result<Path<String>, PathRejection>,
) -> Result<ApiResponse, ApiError> {
    let Path(pipeline) = pipeline?;
    shared.executor.pool(&pipeline)?;
    let lag = shared
        .executor
        .lag
        .latest()
        .ok_or_else(ApiError::not_ready)?;
    let own = lag.pipeline(&pipeline);
    let tenants = own
        .and_then(|lag| lag.tenants.as_ref())
        .map(Tenants::for_viewer);
    Ok(ApiResponse::ok(&NamedTenants { tenants }))
}

async fn operate(
    route: Arc<Route>,
    State(shared): State<Arc<OperationsInner>>,
    path: Result<Path<BTreeMap<String, String>>, PathRejection>,
    request: Request,
) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let OperationsInner { auth, executor } = &*shared;
    let caller = auth.admit(&head.method, &head.headers).await;
    let is_oidc = caller.as_ref().is_ok_and(|caller| caller.is_oidc);
    let user = caller.map(|caller| caller.user);
    let is_permitted = user
        .as_ref()
        .is_ok_and(|user| user.role >= route.permission.role);
    // Read the body of a rejected request too. Closing with unread bytes resets the connection, and
    // the response is lost.
    let body = read(
        body,
        if is_permitted {
            route.max_body
        } else {
            MAX_BODY
        },
    )
    .await;
    let target = path.map_err(ApiError::from).and_then(|Path(mut path)| {
        let id = path.remove("id");
        if let Some(Err(error)) = id.as_deref().map(str::parse::<ReplayId>) {
            return Err(ApiError::input(error.to_string()));
        }
        let pool = executor.pool(&path.remove("pipeline").unwrap_or_default())?;
        Ok(Target { route, pool, id })
    });
    let (user, target) = match (user, target) {
        (Ok(user), Ok(target)) => (user, target),
        (Err(problem), Ok(target)) => {
            return Err(executor.reject_unauthenticated(target, problem).await);
        }
        // Do not reveal the pipelines to an unauthenticated caller.
        (Err(problem), Err(_)) | (Ok(_), Err(problem)) => return Err(problem),
    };
    let call = target.route.parse(&body?)?;
    let scan = Scan::default();
    let is_scan = target.route.queue == Queue::Scan;
    let ended = login_ended(Arc::clone(&shared), &head, user.clone());
    let result = Arc::clone(executor).execute(target, user, call, scan.clone());
    if !is_scan {
        return Ok(result.await.into_response());
    }
    let response = stream::respond(&head.headers, scan, result);
    // OIDC tokens expire routinely, and a scan has a time limit, so that one may finish.
    Ok(if is_oidc {
        response.await
    } else {
        until(ended, response).await
    })
}

async fn unknown_route(State(shared): State<Arc<OperationsInner>>, request: Request) -> ApiError {
    let (head, body) = request.into_parts();
    drop(read(body, MAX_BODY).await);
    let words = format!(
        "there is no `{} {:.200}`\nhint: `GET /api/v1/openapi.json` lists the routes",
        head.method,
        head.uri.path()
    );
    let refusal = shared.auth.admit(&head.method, &head.headers).await.err();
    refusal.unwrap_or_else(|| ApiError::new(ErrorCode::NotFound, words))
}

/// The router adds the `Allow` header. No token is needed: the response depends only on the route,
/// and the OpenAPI document is public.
async fn wrong_method(request: Request) -> ApiError {
    let (head, body) = request.into_parts();
    drop(read(body, MAX_BODY).await);
    let words = format!(
        "this route does not accept `{}`\nhint: the `Allow` header lists its methods",
        head.method
    );
    ApiError::new(ErrorCode::MethodNotAllowed, words)
}

impl OperationsInner {
    fn session_info(&self, caller: &Caller) -> ApiResponse {
        ApiResponse::ok(&Session {
            name: caller.user.name.clone(),
            role: caller.user.role,
            tokens: self.auth.has_tokens(),
            oidc: caller.is_oidc,
            pipelines: self
                .executor
                .pipelines()
                .into_iter()
                .map(str::to_owned)
                .collect(),
        })
    }
}

async fn read(body: Body, most: usize) -> Result<Bytes, ApiError> {
    match tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, most)).await {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(_)) => Err(ApiError::new(
            ErrorCode::BodyTooLarge,
            format!("the body is truncated or longer than {most} bytes"),
        )),
        Err(_) => Err(ApiError::new(
            ErrorCode::BodyTimeout,
            "timed out reading the request body",
        )),
    }
}
