//! The control calls under `/v1/`, by which others change a member or the cluster. One table lists
//! them; `guard` decides who may call them before a handler runs.
//!
//! Invariant: a handler runs on the member's own runtime, not on the admin thread, and has a
//! deadline. This module does not know what the handlers do.

use std::pin::Pin;
use std::time::Duration;

use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use shoal_base::metrics::AdminRefusal;
use shoal_base::tasks;
use shoal_definition::wording;
use shoal_proto::{ErrorKind, RpcError};
use tokio::runtime::Handle;

use super::client::ControlRequest;
use super::earlier_releases::split_remedy;
use super::tokens::{Target, Token, Verb};

/// Deadline of a handler: recovery and catching up take some time.
const CALL_DEADLINE: Duration = Duration::from_secs(120);

/// A call whose token has the required verb. The handler checks the target with
/// [`ControlCall::authorize`].
#[derive(Clone, Debug)]
pub struct ControlCall {
    /// The body; null if there is none.
    pub body: Value,
    /// The value of `{..}` in the endpoint's path.
    pub(super) name: String,
    /// The query without its question mark.
    pub(super) query: String,
    /// The call's method, path and token, for passing it on. The body is null.
    pub(super) request: ControlRequest,
    pub(super) caller: Token,
    pub(super) verb: Verb,
}

impl ControlCall {
    /// The body as `T`.
    ///
    /// # Errors
    /// `invalid` if the body has another form.
    pub fn parse_body<T: for<'de> Deserialize<'de>>(&self) -> Result<T, ControlError> {
        // A missing body is treated as an empty object.
        let body = if self.body.is_null() { json!({}) } else { self.body.clone() };
        Self::parse_value(body)
    }

    /// A part of a body as `T`.
    ///
    /// # Errors
    /// `invalid` if the value has another form.
    pub fn parse_value<T: for<'de> Deserialize<'de>>(value: Value) -> Result<T, ControlError> {
        serde_json::from_value(value).map_err(|error| {
            let remedy = "send one JSON object with the keys that this call takes";
            let error = error.to_string();
            let error = wording::expected(&error).unwrap_or(error);
            ControlError::invalid(format!("the body: {error}"), remedy)
        })
    }

    /// The same call with the caller's token, for another member.
    pub fn to_request(&self) -> ControlRequest {
        ControlRequest { body: self.body.clone(), ..self.request.clone() }
    }

    /// The value of `{..}` in the call's path; empty if the path has none.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The call's only query parameter, if it is given.
    ///
    /// # Errors
    /// `invalid` if the query contains anything else.
    pub fn parameter(&self, key: &str) -> Result<Option<&str>, ControlError> {
        self.parameters([key]).map(|[value]| value)
    }

    /// The values of the call's query parameters, in the order of `keys`.
    ///
    /// # Errors
    /// `invalid` if the query contains anything else, or a key twice.
    pub fn parameters<const N: usize>(
        &self,
        keys: [&str; N],
    ) -> Result<[Option<&str>; N], ControlError> {
        let pairs = || self.query.split_terminator('&');
        let values =
            keys.map(|key| pairs().find_map(|pair| pair.strip_prefix(key)?.strip_prefix('=')));
        if values.iter().flatten().count() == pairs().count() {
            return Ok(values);
        }
        let remedy =
            format!("the call takes \"{}\" in its query, and nothing else", keys.join("\", \""));
        Err(ControlError::invalid("an unknown parameter", remedy))
    }

    /// The name of the caller's token, for logs.
    pub fn caller(&self) -> &str {
        &self.caller.name
    }

    /// Checks that the caller may do this to `target`.
    ///
    /// # Errors
    /// `scope` if it may not.
    pub fn authorize(&self, target: Target<'_>) -> Result<(), ControlError> {
        self.authorize_as(self.verb, target)
    }

    /// Like [`ControlCall::authorize`], for a part of the call that needs another verb.
    ///
    /// # Errors
    /// `scope` if the caller may not.
    pub fn authorize_as(&self, verb: Verb, target: Target<'_>) -> Result<(), ControlError> {
        if self.caller.allows(verb, target) {
            return Ok(());
        }
        let verb = verb.name();
        let name = &self.caller.name;
        let (what, limit) = match target {
            Target::Everything => ("the whole cluster".to_owned(), String::new()),
            Target::Site(site) => (format!("site {site:?} as a whole"), format!(":site={site}")),
            Target::Path(site, _) => {
                (format!("that part of site {site:?}"), format!(":site={site}"))
            }
        };
        Err(ControlError::scope(
            format!("token {name:?} may not {verb} {what}"),
            format!("use a token with the scope {:?}", format!("{verb}{limit}")),
        ))
    }
}

/// An error for the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, JsonSchema)]
#[error("{message}; {remedy}")]
pub struct ControlError {
    #[serde(skip, default)]
    pub(super) status: StatusCode,
    /// Why the caller is at fault, for the counters; `None` if it is not.
    #[serde(skip)]
    pub(super) refusal: Option<AdminRefusal>,
    /// A fixed code for programs.
    pub code: String,
    /// What happened.
    pub message: String,
    /// The remedy.
    pub remedy: String,
    /// The rule under which the tier refused a change, such as [`STALE`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub rule: Option<String>,
    /// The results of a call that has run but failed. The response has its keys beside `error`.
    #[serde(skip)]
    pub report: Option<Box<Value>>,
}

/// The rule that a change must be based on the current membership.
pub const STALE: &str = "stale";

impl ControlError {
    /// An error with its own code.
    pub fn new(
        status: StatusCode,
        code: &str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        let refusal = (status == StatusCode::BAD_REQUEST).then_some(AdminRefusal::Invalid);
        let code = code.to_owned();
        let message = message.into();
        let remedy = remedy.into();
        Self { status, refusal, code, message, remedy, rule: None, report: None }
    }

    /// The call is invalid: 400.
    pub fn invalid(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid", message, remedy)
    }

    /// Something that the call names does not exist: 404.
    pub fn not_found(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", message, remedy)
    }

    /// The state differs from what the call expects: 409.
    pub fn conflict(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "conflict", message, remedy)
    }

    /// The call cannot be carried out now: 503.
    pub fn unavailable(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message, remedy)
    }

    pub(super) fn scope(message: String, remedy: String) -> Self {
        Self::new(StatusCode::FORBIDDEN, "scope", message, remedy).refused(AdminRefusal::Scope)
    }

    /// Marks the error as a refusal, for the counters.
    pub(super) fn refused(self, refusal: AdminRefusal) -> Self {
        Self { refusal: Some(refusal), ..self }
    }

    /// Reads the body of an error response.
    ///
    /// # Errors
    /// When it has no valid `error`.
    pub fn from_body(status: StatusCode, body: &[u8]) -> Result<Self, serde_json::Error> {
        let mut keys: Map<String, Value> = serde_json::from_slice(body)?;
        let error: Self = serde_json::from_value(keys.remove("error").unwrap_or_default())?;
        let report = (!keys.is_empty()).then(|| Box::new(Value::Object(keys)));
        Ok(Self { status, report, ..error })
    }

    /// The body of the response.
    pub(super) fn to_body(&self) -> Value {
        let report = self.report.as_deref().and_then(Value::as_object);
        let mut keys = report.cloned().unwrap_or_default();
        keys.insert("error".to_owned(), json!(self));
        Value::Object(keys)
    }

    /// Its HTTP status.
    pub fn status(&self) -> StatusCode {
        self.status
    }
}

impl From<RpcError> for ControlError {
    fn from(error: RpcError) -> Self {
        let stated = error.problem().map(|problem| (problem, &*error.remedy));
        if error.kind == ErrorKind::Invalid
            && let Some((message, remedy)) = stated.or_else(|| split_remedy(&error.message))
        {
            return Self::invalid(message, remedy);
        }
        let (status, code, remedy) = match error.kind {
            ErrorKind::Invalid => (StatusCode::BAD_REQUEST, "invalid", "correct the call"),
            ErrorKind::NotFound => (StatusCode::NOT_FOUND, "not-found", "check `shoal status`"),
            ErrorKind::Denied => {
                let remedy = "the tier refuses this member; check its log";
                (StatusCode::FORBIDDEN, "denied", remedy)
            }
            ErrorKind::Corrupt | ErrorKind::Bug => {
                let remedy = "check the logs of the super-nodes";
                (StatusCode::INTERNAL_SERVER_ERROR, "internal", remedy)
            }
            ErrorKind::Retry | ErrorKind::Busy | ErrorKind::Redirect | ErrorKind::Closed => {
                if let Some((message, remedy)) = stated {
                    return Self::unavailable(message, remedy);
                }
                let remedy = "try again once `shoal status` shows that the tier has a leader";
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable", remedy)
            }
        };
        Self::new(status, code, error.message, remedy)
    }
}

type HandlerFuture = Pin<Box<dyn Future<Output = Result<Value, ControlError>> + Send>>;

/// One control call.
pub(super) struct Endpoint {
    pub(super) method: &'static str,
    path: &'static str,
    pub(super) verb: Verb,
    handler: Box<dyn Fn(ControlCall) -> HandlerFuture + Send + Sync>,
}

impl Endpoint {
    /// The name in `path`; empty if the endpoint takes none, `None` if the path belongs to another
    /// endpoint.
    pub(super) fn name<'a>(&self, path: &'a str) -> Option<&'a str> {
        match self.path.split_once('{') {
            None => (path == self.path).then_some(""),
            Some((above, _)) => {
                path.strip_prefix(above).filter(|name| !name.is_empty() && !name.contains('/'))
            }
        }
    }
}

/// The control calls of a member.
pub struct ControlRouter {
    endpoints: Vec<Endpoint>,
    runtime: Handle,
}

impl ControlRouter {
    /// No calls yet; handlers will run on the current runtime.
    #[expect(clippy::new_without_default, reason = "it depends on the current runtime")]
    pub fn new() -> Self {
        Self { endpoints: Vec::new(), runtime: Handle::current() }
    }

    /// Adds a call such as `POST /v1/purge`, which requires a scope for `verb`. The handler
    /// receives a clone of `context`. The path may end in `{..}`, which matches one name.
    #[must_use]
    pub fn route<T, A>(
        mut self,
        context: &T,
        call: &'static str,
        verb: Verb,
        handler: fn(T, ControlCall) -> A,
    ) -> Self
    where
        T: Clone + Send + Sync + 'static,
        A: Future<Output = Result<Value, ControlError>> + Send + 'static,
    {
        let (method, path) = call.split_once(' ').unwrap_or(("GET", call));
        let context = context.clone();
        let handler =
            Box::new(move |call| -> HandlerFuture { Box::pin(handler(context.clone(), call)) });
        self.endpoints.push(Endpoint { method, path, verb, handler });
        self
    }

    /// Adds a call that lists all calls, itself included.
    #[must_use]
    pub fn with_list(self) -> Self {
        let others =
            self.endpoints.iter().map(|endpoint| (endpoint.method, endpoint.path, endpoint.verb));
        let all = others.chain([("GET", "/v1/calls", Verb::Read)]);
        let calls = all.map(
            |(method, path, verb)| json!({ "method": method, "path": path, "scope": verb.name() }),
        );
        let list = json!({ "calls": calls.collect::<Vec<_>>() });
        self.route(&list, "GET /v1/calls", Verb::Read, |list, _| std::future::ready(Ok(list)))
    }

    /// The calls at `path`, one per method.
    pub(super) fn endpoints_at(&self, path: &str) -> Vec<&Endpoint> {
        self.endpoints.iter().filter(|endpoint| endpoint.name(path).is_some()).collect()
    }

    /// Runs the endpoint's handler on the member's own runtime.
    pub(super) async fn run(
        &self,
        endpoint: &Endpoint,
        call: ControlCall,
    ) -> Result<Value, ControlError> {
        let answer = (endpoint.handler)(call);
        let answer = async { tokio::time::timeout(CALL_DEADLINE, answer).await };
        let message = match tasks::run_on(&self.runtime, "control-call", answer).await {
            Ok(Ok(answer)) => return answer,
            Ok(Err(_)) => format!("no result within {} s", CALL_DEADLINE.as_secs()),
            Err(lost) => lost.to_string(),
        };
        let remedy = if endpoint.method == "GET" || endpoint.verb == Verb::Read {
            "check `shoal status`"
        } else {
            "the call may still take effect; check `shoal status`"
        };
        Err(ControlError::unavailable(message, remedy))
    }
}
