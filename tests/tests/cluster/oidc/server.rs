//! A mock OpenID Connect issuer at which Alice is always signed in.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use microcluster::axum::extract::{Query, State};
use microcluster::axum::http::{StatusCode, Uri};
use microcluster::axum::response::{IntoResponse, Redirect, Response};
use microcluster::axum::{Json, Router, serve};
use microcluster_client::Timestamp;
use ring::digest::{SHA256, digest};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

type Parameters = BTreeMap<String, String>;

pub struct IssuerServer {
    issuer: Arc<Mutex<Issuer>>,
    _serving: JoinSet<()>,
}

#[derive(Default)]
pub struct Issuer {
    pub url: String,
    /// Chooses the key.
    pub key: u8,
    /// How many other keys come before it in the set.
    pub other_keys: usize,
    /// The set is empty.
    pub has_no_keys: bool,
    pub is_down: bool,
    /// Alice cannot renew her token.
    pub has_left: bool,
    /// How long the tokens for clients last.
    pub token_seconds: i64,
    /// How many tokens clients have got. Only the last refresh token is valid.
    pub granted: u32,
    /// Behaves like Google: each flow has its own client with a secret, and the device flow has `verification_url`.
    pub is_google: bool,
    /// A refresh returns an ID token only if it names the scope.
    pub needs_scope: bool,
    /// A refresh never returns an ID token.
    pub omits_id_token: bool,
    /// How many of the next token requests get a 502.
    pub failures: u32,
    /// The client that has started the last flow.
    client_id: String,
    challenge: String,
}

impl IssuerServer {
    pub async fn start() -> IssuerServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let issuer = Arc::new(Mutex::new(Issuer { url, key: rand::random(), token_seconds: 300, ..Issuer::default() }));
        let app = Router::new().fallback(reply).with_state(Arc::clone(&issuer));
        let mut serving = JoinSet::new();
        serving.spawn(async { serve(listener, app).await.unwrap() });
        IssuerServer { issuer, _serving: serving }
    }

    pub fn issuer(&self) -> MutexGuard<'_, Issuer> {
        self.issuer.lock().unwrap()
    }
}

impl Issuer {
    /// A token for Alice, with these claims in place of the usual ones.
    pub fn token(&self, changes: Value) -> String {
        let now = Timestamp::now().unix_seconds();
        let mut claims = json!({
            "iss": self.url, "aud": "cluster", "iat": now, "exp": now + self.token_seconds,
            "email": "alice@example.com", "groups": ["platform team", "admins"],
        });
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let header = json!({"alg": "EdDSA", "kid": self.key.to_string()});
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.key_pair().sign(signed.as_bytes())))
    }

    fn key_pair(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(digest(&SHA256, format!("{} {}", self.url, self.key).as_bytes()).as_ref())
            .unwrap()
    }

    fn grant(&mut self, form: &Parameters) -> Response {
        if self.failures > 0 {
            self.failures -= 1;
            return StatusCode::BAD_GATEWAY.into_response();
        }
        let secret = self.is_google.then(|| format!("secret of {}", self.client_id));
        if form["client_id"] != self.client_id || form.get("client_secret") != secret.as_ref() {
            return (StatusCode::UNAUTHORIZED, Json(json!({"error": "invalid_client"}))).into_response();
        }
        let is_right = match form.get("refresh_token") {
            Some(token) => *token == self.granted.to_string() && !self.has_left,
            None => URL_SAFE_NO_PAD.encode(digest(&SHA256, form["code_verifier"].as_bytes())) == self.challenge,
        };
        if !is_right {
            return (StatusCode::BAD_REQUEST, Json(json!({"error": "invalid_grant"}))).into_response();
        }
        self.granted += 1;
        let is_omitted = self.omits_id_token || (self.needs_scope && !form.contains_key("scope"));
        let id_token = Some(self.token(json!({"aud": self.client_id})));
        let id_token = id_token.filter(|_| !(is_omitted && form.contains_key("refresh_token")));
        Json(json!({"id_token": id_token, "refresh_token": self.granted.to_string()})).into_response()
    }
}

async fn reply(State(issuer): State<Arc<Mutex<Issuer>>>, uri: Uri, body: String) -> Response {
    let Query::<Parameters>(fields) =
        Query::try_from_uri(&format!("/?{}", uri.query().unwrap_or(&body)).parse().unwrap()).unwrap();
    let mut issuer = issuer.lock().unwrap();
    let url = issuer.url.clone();
    if let Some(challenge) = fields.get("code_challenge") {
        issuer.challenge.clone_from(challenge);
        issuer.client_id.clone_from(&fields["client_id"]);
    }
    let document = match uri.path() {
        _ if issuer.is_down => return StatusCode::BAD_GATEWAY.into_response(),
        "/authorize" => {
            return Redirect::to(&format!("{}/?code=1&state={}", fields["redirect_uri"], fields["state"]))
                .into_response();
        }
        "/token" => return issuer.grant(&fields),
        "/device" if issuer.is_google && fields["client_id"] != "tv" => json!({}),
        "/device" if issuer.is_google => {
            json!({"device_code": "1", "user_code": "ABCD", "verification_url": url, "interval": 1})
        }
        "/device" => json!({"device_code": "1", "user_code": "ABCD", "verification_uri": url, "interval": "1"}),
        "/keys" if issuer.has_no_keys => json!({"keys": []}),
        "/keys" => {
            let public = URL_SAFE_NO_PAD.encode(issuer.key_pair().public_key());
            let key = |id: String| json!({"kty": "OKP", "crv": "Ed25519", "kid": id, "x": public});
            let ids = (0..issuer.other_keys).map(|number| format!("other-{number}")).chain([issuer.key.to_string()]);
            json!({"keys": ids.map(key).collect::<Vec<_>>()})
        }
        _ => json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"), "authorization_endpoint": format!("{url}/authorize"),
            "token_endpoint": format!("{url}/token"), "device_authorization_endpoint": format!("{url}/device"),
        }),
    };
    Json(document).into_response()
}
