//! Each kind of credential, and the clients that present it.

use cluster_tests::{Fixtures, untrusted};
use http::header::{AUTHORIZATION, COOKIE, SET_COOKIE};
use http::{HeaderName, Method};
use microcluster::testing::Member;
use microcluster_client::{
    Address, Client, Fingerprint, Identity, Invitation, Name, ServerTrust, UserRequest, client_config,
};

/// The name of the certificate of each additional server.
pub const SERVER_NAME: &str = "extra.test";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Nothing,
    /// A certificate that belongs to nobody.
    Untrusted,
    Token,
    Session,
    Certificate,
    Issued,
    /// For the application's authenticator.
    ApiKey,
    Member,
    /// A member's certificate, with the header in which it names the caller of a forwarded request.
    Relayed,
}

#[derive(Clone, Debug)]
pub struct Credential {
    pub kind: Kind,
    /// The name of the user or the member. Unique.
    pub name: String,
    pub identity: Option<Identity>,
    header: Option<(HeaderName, String)>,
}

/// A listener, and the certificate that it presents.
#[derive(Clone, Debug)]
pub struct Listener {
    pub address: Address,
    pub trust: ServerTrust,
}

impl Listener {
    /// The cluster address of a member.
    pub fn of(member: &Member) -> Listener {
        let trust = member.trust();
        Listener { address: member.state().address().unwrap(), trust }
    }
}

impl Credential {
    /// The credentials that no table stores.
    pub fn unstored(issued_token: &str) -> Vec<Credential> {
        vec![
            Credential::new(Kind::Nothing, "nobody"),
            Credential { identity: Some(untrusted("untrusted")), ..Credential::new(Kind::Untrusted, "untrusted") },
            Credential::new(Kind::Issued, "corp:alice@example.com").bearer(issued_token),
            Credential::new(Kind::ApiKey, "app:key").header(HeaderName::from_static("x-api-key"), "key"),
        ]
    }

    /// Creates a user for each kind of stored credential.
    pub async fn users(via: &Member, prefix: &str) -> Vec<Credential> {
        let named = |kind: Kind| Credential::new(kind, &format!("{prefix}-{kind:?}").to_lowercase());
        let add = async |request: fn(Name) -> UserRequest, user: &Credential| {
            let request = request(user.name.parse().unwrap()).groups(["staff".parse().unwrap()]);
            via.client().add_user(&request).await.unwrap()
        };
        let token = async |kind| named(kind).bearer(add(UserRequest::token, &named(kind)).await.expose());
        let listener = Listener::of(via);

        let client = token(Kind::Session).await.client(&listener);
        let response = client.query_raw(Method::POST, "/core/1.0/users/session", "").await.unwrap();
        let cookie = response.headers()[SET_COOKIE].to_str().unwrap().split(';').next().unwrap();

        let certificate = Credential { identity: Some(untrusted("user")), ..named(Kind::Certificate) };
        let invitation: Invitation = add(UserRequest::invitation, &certificate).await.expose().parse().unwrap();
        certificate.client(&listener).accept_invitation(&invitation.secret).await.unwrap();

        vec![token(Kind::Token).await, named(Kind::Session).header(COOKIE, cookie), certificate]
    }

    pub fn of_member(member: &Member) -> Credential {
        let read = |file| std::fs::read_to_string(member.dir().join(file)).unwrap();
        let identity = Some(Identity::new(read("server.crt"), read("server.key")));
        Credential { identity, ..Credential::new(Kind::Member, member.name().as_str()) }
    }

    /// What a member sends when it forwards a request. A real member gives up first if the receiver rejects its pings.
    pub fn relayed_by(member: &Member) -> Credential {
        let credential =
            Credential { kind: Kind::Relayed, name: "relayed".to_owned(), ..Credential::of_member(member) };
        credential.header(HeaderName::from_static("microcluster-passed-on"), "user relayed staff")
    }

    pub async fn revoke(&self, via: &Member) {
        let name = self.name.parse().unwrap();
        match self.kind {
            Kind::Member => via.app().remove_member(&name, true).await.unwrap(),
            _ => via.client().remove_user(&name).await.unwrap(),
        }
    }

    pub fn client(&self, listener: &Listener) -> Client {
        let config = client_config(self.identity.as_ref(), &listener.trust).unwrap();
        let client = Client::tls_with_name(listener.address, SERVER_NAME.try_into().unwrap(), config);
        self.header.iter().fold(client, |client, (name, value)| client.header(name.clone(), value.parse().unwrap()))
    }

    /// The caller that a handler sees while the credential is valid.
    pub fn owner(&self) -> Option<String> {
        match self.kind {
            Kind::Nothing | Kind::Untrusted => None,
            Kind::Member => Some(format!("member {}", self.name)),
            _ => Some(format!("user {}", self.name)),
        }
    }

    /// The caller that a handler sees otherwise.
    pub fn bearer_alone(&self) -> String {
        let certificate = self.identity.as_ref().map(|identity| Fingerprint::of_pem(&identity.cert_pem).unwrap());
        certificate.map_or_else(|| "Anonymous".to_owned(), |certificate| format!("certificate {certificate}"))
    }

    fn new(kind: Kind, name: &str) -> Credential {
        Credential { kind, name: name.to_owned(), identity: None, header: None }
    }

    fn bearer(self, token: &str) -> Credential {
        self.header(AUTHORIZATION, &format!("Bearer {token}"))
    }

    fn header(self, name: HeaderName, value: &str) -> Credential {
        Credential { header: Some((name, value.to_owned())), ..self }
    }
}
