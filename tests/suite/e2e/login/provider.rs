//! A mock identity provider, which has the endpoints of both OIDC and GitHub Enterprise Server.

use crate::issuer::Signer;
use crate::tokens::now;
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use jsonwebtoken::Algorithm;
use percent_encoding::percent_decode_str;
use pico_support::e2e::Head;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

pub(super) const CLIENT_ID: &str = "pico-client";
/// A client secret that changes when it is form-encoded.
pub(super) const SECRET: &str = "hush+0123456789:abcdef";
/// The start of every code and access token, so that a test can search logs for them.
pub(super) const CONFIDENTIAL: &str = "hush";

type Form = BTreeMap<String, String>;

pub(super) struct Provider {
    pub(super) url: String,
    state: Arc<Mutex<State>>,
}

pub(super) struct State {
    url: String,
    pub(super) mode: Mode,
    pub(super) secret: &'static str,
    pub(super) client_auth: ClientAuth,
    /// The statuses of the next requests with an access token, the last one first.
    pub(super) statuses: Vec<u16>,
    /// The key that signs ID tokens.
    pub(super) signer: Signer,
    pub(super) jwks: String,
    /// Claims that replace those of a valid ID token. `null` removes a claim.
    pub(super) claims: Value,
    /// Members that replace those of the discovery document.
    pub(super) metadata: Value,
    /// The responses to requests with an access token, by request target. Others get 500.
    pub(super) resources: BTreeMap<String, Value>,
    /// The connections that [`Mode::Silent`] has left without a response.
    pub(super) held: Vec<TcpStream>,
    /// The authorization request of each unused code.
    codes: BTreeMap<String, Form>,
    issued: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Up,
    Failing,
    Silent,
}

/// The only way in which the provider accepts the secret, whatever its discovery document lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ClientAuth {
    Basic,
    UnencodedBasic,
    Form,
}

impl Provider {
    /// Starts a provider whose user is `ann@example.com`, a member of `support`.
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("the socket is bound"));
        let signer = Signer::new("first", Algorithm::ES256);
        let state = Arc::new(Mutex::new(State {
            url: url.clone(),
            mode: Mode::Up,
            secret: SECRET,
            client_auth: ClientAuth::Basic,
            statuses: Vec::new(),
            jwks: signer.set(),
            signer,
            claims: json!({}),
            metadata: json!({}),
            resources: BTreeMap::new(),
            held: Vec::new(),
            codes: BTreeMap::new(),
            issued: 0,
        }));
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // The node may have been stopped during its request.
                _ = serve(stream, &shared);
            }
        });
        Self { url, state }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the lock is not poisoned")
    }

    /// Logs the user in at the authorization URL `url`, and returns the URL of the callback.
    #[track_caller]
    pub(super) fn authorize(&self, url: &str) -> String {
        let (endpoint, query) = url.split_once('?').expect("the URL has a query");
        let base = endpoint.strip_suffix("/authorize").expect("the authorization endpoint");
        let request = form(query);
        let scope = if base == self.url { "openid email profile" } else { "user:email read:org" };
        assert!(base.starts_with(&self.url) && request["scope"].starts_with(scope), "{url}");
        assert_eq!(request["client_id"], CLIENT_ID);
        assert_eq!(request["code_challenge_method"], "S256");
        let mut state = self.state();
        state.issued += 1;
        let code = format!("{CONFIDENTIAL}-code-{}", state.issued);
        let callback = format!(
            "{}?code={code}&state={}&iss={base}",
            request["redirect_uri"], request["state"]
        );
        state.codes.insert(code, request);
        callback
    }
}

impl State {
    fn respond(&mut self, head: &Head, body: &str) -> (u16, String) {
        let has_token = head.get("authorization") == Some("Bearer hush-access");
        let (status, body) = match head.word(1) {
            _ if self.mode == Mode::Failing => (503, Value::Null),
            "/.well-known/openid-configuration" => (200, self.discovery_document()),
            "/jwks" => return (200, self.jwks.clone()),
            "/token" => self.oidc_tokens(head, &form(body)),
            "/login/oauth/access_token" => (200, self.github_tokens(&form(body))),
            _ if !has_token => (401, Value::Null),
            _ if self.statuses.last().is_some_and(|it| *it != 200) => {
                (self.statuses[self.statuses.len() - 1], Value::Null)
            }
            target => self.resources.get(target).map_or((500, Value::Null), |it| (200, it.clone())),
        };
        self.statuses.pop_if(|_| has_token);
        (status, body.as_str().map_or_else(|| body.to_string(), Into::into))
    }

    fn discovery_document(&self) -> Value {
        let url = &self.url;
        let document = json!({
            "issuer": url,
            "authorization_endpoint": format!("{url}/authorize"),
            "token_endpoint": format!("{url}/token"),
            "userinfo_endpoint": format!("{url}/userinfo"),
            "jwks_uri": format!("{url}/jwks"),
            "authorization_response_iss_parameter_supported": true,
        });
        merge(document, &self.metadata)
    }

    fn oidc_tokens(&mut self, head: &Head, form: &Form) -> (u16, Value) {
        let basic = head.get("authorization").and_then(|value| value.strip_prefix("Basic "));
        let basic = BASE64.decode(basic.unwrap_or_default().as_bytes()).unwrap_or_default();
        let basic = String::from_utf8_lossy(&basic);
        let credentials: Vec<_> = match self.client_auth {
            ClientAuth::Basic => basic.split(':').map(decode).collect(),
            ClientAuth::UnencodedBasic => basic.splitn(2, ':').map(String::from).collect(),
            ClientAuth::Form => ["client_id", "client_secret"]
                .iter()
                .filter_map(|it| form.get(*it).cloned())
                .collect(),
        };
        // Like some real providers, this one repeats the request in its errors.
        let description = format!("{credentials:?} {form:?}");
        let error = |name: &str| json!({"error": name, "error_description": description});
        if credentials != [CLIENT_ID, self.secret] {
            return (401, error("invalid_client"));
        }
        let Some(request) = self.take_code(form) else { return (400, error("invalid_grant")) };
        let claims = json!({
            "iss": self.url, "aud": CLIENT_ID, "sub": "u-1", "nonce": request["nonce"],
            "iat": now(), "exp": now() + 600,
            "email": "ann@example.com", "email_verified": true, "groups": ["support"],
        });
        let claims = merge(claims, &self.claims);
        (200, json!({"access_token": "hush-access", "id_token": self.signer.sign(claims)}))
    }

    fn github_tokens(&mut self, form: &Form) -> Value {
        if form["client_id"] != CLIENT_ID || form["client_secret"] != self.secret {
            return json!({"error": "incorrect_client_credentials"});
        }
        match self.take_code(form) {
            Some(_) => json!({"access_token": "hush-access"}),
            None => json!({"error": "bad_verification_code"}),
        }
    }

    /// Uses up a code, and returns its authorization request if the token request matches it.
    fn take_code(&mut self, form: &Form) -> Option<Form> {
        let challenge = digest(&SHA256, form["code_verifier"].as_bytes());
        self.codes.remove(&form["code"]).filter(|request| {
            request["code_challenge"] == BASE64URL_NOPAD.encode(challenge.as_ref())
                && request["redirect_uri"] == form["redirect_uri"]
        })
    }
}

fn serve(mut stream: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let Some(head) = Head::read(&mut reader)? else { return Ok(()) };
    let length = head.get("content-length").and_then(|text| text.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let mut state = state.lock().expect("the lock is not poisoned");
    if state.mode == Mode::Silent {
        state.held.push(stream);
        return Ok(());
    }
    let (status, body) = state.respond(&head, &String::from_utf8_lossy(&body));
    let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes())
}

/// Replaces members of an object with those of `changes`, in which `null` removes a member.
pub(super) fn merge(mut object: Value, changes: &Value) -> Value {
    let members = object.as_object_mut().expect("an object");
    members.extend(changes.as_object().expect("an object").clone());
    members.retain(|_, value| !value.is_null());
    object
}

fn form(text: &str) -> Form {
    let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), decode(value))).collect()
}

fn decode(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}
