//! Strict mocks of the identity endpoints, stores and registries of AWS, Google and Azure.
//!
//! Each accepts only an unexpired credential for its own audience, and only the newest token of the
//! pod. Errors quote the request, as careless servers do.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use data_encoding::BASE64;
use serde_json::json;
use shoal_base::clock::wall_ms;
use shoal_http::message::date;

use super::super::signature::{SignatureInput, compute_signature, hash_payload};
use super::server::{CloudRequest, CloudResponse, start_server};

pub(super) const CONTENT: &str = "private content";
/// Every token, key and password contains this word.
pub(super) const SECRET_MARK: &str = "s3cretOfTheCloud";
pub(super) const REGION: &str = "eu-west-1";
const ROLE: &str = "arn:aws:iam::123456789012:role/shoal";
const AZURE_TENANT: &str = "tenant-1";
const AZURE_CLIENT: &str = "client-1";
const STORAGE_SCOPE: &str = "https://storage.azure.com/.default";
const REGISTRY_SCOPE: &str = "https://containerregistry.azure.net/.default";
/// The audiences of the pod's tokens, which are also the names of their files.
const POD_AUDIENCES: [&str; 3] = ["sts", "agent", "entra"];
const MONTHS: &str = "JanFebMarAprMayJunJulAugSepOctNovDec";

/// Handles a request to a service; returns `None` to refuse it.
type ServiceHandler = fn(&mut CloudState, &CloudRequest) -> Option<CloudResponse>;

/// Each service's name, the status of its refusals, and its handler.
const SERVICES: [(&str, u16, ServiceHandler); 12] = [
    ("sts", 400, CloudState::assume_role),
    ("agent", 400, CloudState::serve_pod_identity),
    ("ecr-api", 400, CloudState::issue_ecr_password),
    ("metadata", 403, CloudState::issue_google_token),
    ("entra", 401, CloudState::issue_azure_token),
    ("s3", 400, CloudState::serve_s3),
    ("ecr", 403, CloudState::serve_ecr),
    ("gcs", 401, CloudState::serve_gcs),
    ("gar", 401, CloudState::serve_artifact_registry),
    ("blob", 401, CloudState::serve_blob),
    ("acr", 401, CloudState::serve_acr),
    ("unlisted", 401, |_, _| None),
];

#[derive(Default)]
pub(super) struct CloudState {
    pub(super) lifetime_s: u64,
    /// The service that answers 503.
    pub(super) failing: &'static str,
    /// Replaces the registries' own URL in challenges.
    pub(super) realm: Option<String>,
    /// The audience and the expiry of each valid credential.
    valid: HashMap<String, (String, u64)>,
    issued: usize,
    /// The service and the status of each request so far.
    requests: Vec<(&'static str, u16)>,
}

impl CloudState {
    fn issue(&mut self, audience: &str, expires_ms: u64) -> String {
        self.issued += 1;
        let credential = format!("{SECRET_MARK}-{}", self.issued);
        self.valid.insert(credential.clone(), (audience.to_owned(), expires_ms));
        credential
    }

    /// Issues a credential, and returns it with its expiry in Unix seconds.
    fn issue_temporary(&mut self, audience: &str) -> (String, u64) {
        let expires_s = wall_ms() / 1_000 + self.lifetime_s;
        (self.issue(audience, expires_s * 1_000), expires_s)
    }

    fn check(&self, credential: &str, audience: &str) -> Option<()> {
        let (own, expires_ms) = self.valid.get(credential)?;
        (own == audience && wall_ms() < *expires_ms).then_some(())
    }

    fn check_bearer(&self, request: &CloudRequest, audience: &str) -> Option<()> {
        self.check(request.header("authorization").strip_prefix("Bearer ")?, audience)
    }

    fn check_basic(&self, request: &CloudRequest, user: &str, audience: &str) -> Option<()> {
        let encoded = request.header("authorization").strip_prefix("Basic ")?;
        let pair = String::from_utf8(BASE64.decode(encoded.as_bytes()).ok()?).ok()?;
        self.check(pair.strip_prefix(user)?.strip_prefix(':')?, audience)
    }

    /// Checks session, key, scope, time, payload, signed headers and signature.
    fn check_signature(&self, request: &CloudRequest, service: &str) -> Option<()> {
        let session = request.header("x-amz-security-token");
        self.check(session, "aws")?;
        let (id, secret) = derive_key(session);
        let authorization = request.header("authorization").strip_prefix("AWS4-HMAC-SHA256 ")?;
        let part = |name: &str| authorization.split(", ").find_map(|it| it.strip_prefix(name));
        let time = request.header("x-amz-date");
        let signed = part("SignedHeaders=")?;
        let scope = format!("{}/{REGION}/{service}/aws4_request", time.get(..8)?);
        let earliest = format_time(wall_ms() / 1_000 - 900).replace(['-', ':'], "");
        let payload = hash_payload(&request.body);
        let mut required =
            request.headers.keys().filter(|it| it.starts_with("x-amz-") || *it == "host");
        let expected = compute_signature(
            &secret,
            SignatureInput {
                method: &request.method,
                target: &request.target,
                hash: &payload,
                time,
                scope: &scope,
            },
            signed,
            |name| request.header(name).to_owned(),
        );
        let is_valid = part("Credential=")? == format!("{id}/{scope}")
            && time >= earliest.as_str()
            && request.header("x-amz-content-sha256") == payload
            && required.all(|name| signed.split(';').any(|it| it == name))
            && part("Signature=")? == expected;
        is_valid.then_some(())
    }

    fn assume_role(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        self.check(&request.field("WebIdentityToken"), "sts")?;
        let fields =
            ["Action", "Version", "RoleArn", "RoleSessionName"].map(|it| request.field(it));
        (fields == ["AssumeRoleWithWebIdentity", "2011-06-15", ROLE, "shoal"]).then_some(())?;
        let (session, expires_s) = self.issue_temporary("aws");
        let (id, secret) = derive_key(&session);
        let expiry = format_time(expires_s);
        succeed(format!(
            "<AssumeRoleWithWebIdentityResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\">\
             <AssumeRoleWithWebIdentityResult><Audience>sts.amazonaws.com</Audience><Credentials>\
             <SessionToken>{session}</SessionToken><SecretAccessKey>{secret}</SecretAccessKey>\
             <Expiration>{expiry}</Expiration><AccessKeyId>{id}</AccessKeyId></Credentials>\
             </AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
        ))
    }

    fn serve_pod_identity(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        self.check(request.header("authorization"), "agent")?;
        (request.method == "GET" && request.target == "/v1/credentials").then_some(())?;
        let (session, expires_s) = self.issue_temporary("aws");
        let (id, secret) = derive_key(&session);
        succeed(json!({
            "AccessKeyId": id, "SecretAccessKey": secret, "Token": session,
            "AccountId": "123456789012", "Expiration": format_time(expires_s),
        }))
    }

    fn issue_ecr_password(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        self.check_signature(request, "ecr")?;
        let operation = "AmazonEC2ContainerRegistry_V20150921.GetAuthorizationToken";
        let sent =
            [request.header("x-amz-target"), request.header("content-type"), &request.method];
        (sent == [operation, "application/x-amz-json-1.1", "POST"]).then_some(())?;
        let (password, expires_s) = self.issue_temporary("ecr");
        let token = BASE64.encode(format!("AWS:{password}").as_bytes());
        let data = json!({ "authorizationToken": token, "expiresAt": expires_s as f64 + 0.25 });
        succeed(json!({ "authorizationData": [data] }))
    }

    fn issue_access_token(&mut self, audience: &str) -> Option<CloudResponse> {
        let token = self.issue_temporary(audience).0;
        let lifetime_s = self.lifetime_s - 1;
        succeed(json!({ "access_token": token, "expires_in": lifetime_s, "token_type": "Bearer" }))
    }

    fn issue_google_token(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        let path = "/computeMetadata/v1/instance/service-accounts/default/token";
        (request.path() == path && request.header("metadata-flavor") == "Google").then_some(())?;
        self.issue_access_token("google")
    }

    fn issue_azure_token(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        self.check(&request.field("client_assertion"), "entra")?;
        let fields =
            ["grant_type", "client_id", "client_assertion_type"].map(|it| request.field(it));
        let kind = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
        (fields == ["client_credentials", AZURE_CLIENT, kind]).then_some(())?;
        (request.target == format!("/{AZURE_TENANT}/oauth2/v2.0/token")).then_some(())?;
        self.issue_access_token(&request.field("scope"))
    }

    fn serve_s3(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        self.check_signature(request, "s3").map(|()| serve_object(request))
    }

    fn serve_gcs(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        self.check_bearer(request, "google").map(|()| serve_object(request))
    }

    fn serve_blob(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        date::parse(request.header("x-ms-date").as_bytes())?;
        (request.header("x-ms-version") >= "2017-11-09").then_some(())?;
        self.check_bearer(request, STORAGE_SCOPE).map(|()| serve_object(request))
    }

    fn serve_ecr(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        if request.header("authorization").is_empty() {
            return Some((401, "www-authenticate: Basic realm=\"ecr\"\r\n".into(), String::new()));
        }
        self.check_basic(request, "AWS", "ecr").map(|()| serve_object(request))
    }

    fn serve_artifact_registry(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        self.serve_token_registry(request, "oauth2accesstoken", "google")
    }

    fn serve_acr(&mut self, request: &CloudRequest) -> Option<CloudResponse> {
        if request.target != "/oauth2/exchange" {
            return self.serve_token_registry(
                request,
                "00000000-0000-0000-0000-000000000000",
                "acr",
            );
        }
        self.check(&request.field("access_token"), REGISTRY_SCOPE)?;
        let fields = ["grant_type", "service", "tenant"].map(|it| request.field(it));
        (fields == ["access_token", request.header("host"), AZURE_TENANT]).then_some(())?;
        succeed(json!({ "refresh_token": self.issue_temporary("acr").0 }))
    }

    /// A registry that exchanges the password of `user` for tokens of its own.
    fn serve_token_registry(
        &mut self,
        request: &CloudRequest,
        user: &str,
        audience: &str,
    ) -> Option<CloudResponse> {
        let host = request.header("host");
        if request.path() == "/token" {
            self.check_basic(request, user, audience)?;
            return self.issue_access_token(host);
        }
        if self.check_bearer(request, host).is_some() {
            return Some(serve_object(request));
        }
        let realm = self.realm.clone().unwrap_or_else(|| format!("http://{host}"));
        Some((401, format!("www-authenticate: Bearer realm=\"{realm}/token\"\r\n"), String::new()))
    }
}

fn succeed(body: impl ToString) -> Option<CloudResponse> {
    Some((200, String::new(), body.to_string()))
}

fn serve_object(request: &CloudRequest) -> CloudResponse {
    if request.target.contains("denied") {
        (403, String::new(), String::new())
    } else {
        (200, "etag: \"1\"\r\n".to_owned(), CONTENT.to_owned())
    }
}

/// The id and the secret of the key that belongs to a session token.
fn derive_key(session: &str) -> (String, String) {
    (session.replace(SECRET_MARK, "ASIA"), format!("key/{session}"))
}

/// Formats a Unix time like `2013-05-24T00:00:00Z`.
fn format_time(unix_s: u64) -> String {
    let text = date::format(unix_s * 1_000);
    let words: Vec<&str> = text.split(' ').collect();
    let month = 1 + MONTHS.find(words[2]).unwrap() / 3;
    format!("{}-{month:02}-{}T{}Z", words[3], words[1], words[4])
}

/// All services, each on a port of its own.
pub(super) struct Clouds {
    state: Arc<Mutex<CloudState>>,
    urls: HashMap<&'static str, String>,
    token_folder: PathBuf,
}

impl Clouds {
    /// Starts the services, and writes the pod's tokens into `token_folder`.
    pub(super) fn start(token_folder: &Path, lifetime_s: u64) -> Self {
        let state = Arc::new(Mutex::new(CloudState { lifetime_s, ..CloudState::default() }));
        let urls = SERVICES.map(|(name, refusal, handler)| {
            let state = Arc::clone(&state);
            let url = start_server(move |request| {
                let mut state = state.lock().unwrap();
                let is_failing = state.failing == name;
                let response = if is_failing { None } else { handler(&mut state, request) };
                let response = response.unwrap_or_else(|| {
                    let quote = format!("{:?} {}", request.headers, request.body);
                    let body =
                        format!("<Error><Code>Refused</Code><Message>{quote}</Message></Error>");
                    (if is_failing { 503 } else { refusal }, String::new(), body)
                });
                state.requests.push((name, response.0));
                response
            });
            (name, url)
        });
        let clouds = Self { state, urls: urls.into(), token_folder: token_folder.to_owned() };
        clouds.revoke_and_rotate();
        clouds
    }

    pub(super) fn url(&self, service: &str) -> &str {
        &self.urls[service]
    }

    pub(super) fn state(&self) -> MutexGuard<'_, CloudState> {
        self.state.lock().unwrap()
    }

    /// The statuses of a service's responses so far.
    pub(super) fn statuses(&self, service: &str) -> Vec<u16> {
        self.state().requests.iter().filter(|it| it.0 == service).map(|it| it.1).collect()
    }

    /// Revokes every credential, and replaces the pod's token files.
    pub(super) fn revoke_and_rotate(&self) {
        let mut state = self.state();
        state.valid.clear();
        for audience in POD_AUDIENCES {
            fs::write(self.token_folder.join(audience), state.issue(audience, u64::MAX)).unwrap();
        }
    }

    /// The variables that the clouds set in a pod, with every endpoint on loopback. An empty value hides
    /// a variable of the machine that runs the test.
    pub(super) fn pod_variables(&self, uses_web_identity: bool) -> Vec<(&'static str, String)> {
        let file = |name: &str| self.token_folder.join(name).to_str().unwrap().to_owned();
        vec![
            ("AWS_REGION", REGION.to_owned()),
            ("AWS_ROLE_ARN", if uses_web_identity { ROLE } else { "" }.to_owned()),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", file("sts")),
            ("AWS_ENDPOINT_URL_STS", self.url("sts").to_owned()),
            ("AWS_ENDPOINT_URL_ECR", self.url("ecr-api").to_owned()),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{}/v1/credentials", self.url("agent"))),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file("agent")),
            ("GCE_METADATA_HOST", self.url("metadata").replace("http://", "")),
            ("AZURE_AUTHORITY_HOST", format!("{}/", self.url("entra"))),
            ("AZURE_TENANT_ID", AZURE_TENANT.to_owned()),
            ("AZURE_CLIENT_ID", AZURE_CLIENT.to_owned()),
            ("AZURE_FEDERATED_TOKEN_FILE", file("entra")),
        ]
    }
}
