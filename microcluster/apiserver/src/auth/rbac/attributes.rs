//! The attributes of a request that RBAC rules match.

use std::fmt;

use microcluster::State;
use microcluster::axum::http::Method;
use microcluster::axum::http::request::Parts;
use percent_encoding::percent_decode_str;

use crate::auth::custom_auth::Question;
use crate::auth::requester::Requester;
use crate::wire::api_error::{ApiError, Subject};
use crate::wire::request::{Parameters, Path, ResourcePath};

/// What a request wants to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Action {
    /// `get`, `list`, `watch`, `create` and so on; for paths the method of HTTP in small letters.
    pub verb: String,
    pub on: On,
    pub details: Details,
}

/// The attributes that RBAC ignores, but that other authorizers of a host cluster can use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Details {
    pub version: String,
    pub label_selector: Option<String>,
    pub field_selector: Option<String>,
}

/// What an action is done on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum On {
    Resource {
        group: String,
        /// The plural name, with the subresource: `hosts/status`.
        resource: String,
        /// `None` for all namespaces, and for kinds without them.
        namespace: Option<String>,
        /// `None` for lists and new objects.
        name: Option<String>,
    },
    /// A path that is no object.
    Path(String),
}

impl Action {
    /// `path` is that of the request.
    pub fn of(parts: &Parts, path: &Path) -> Action {
        let Path::Resource(resource) = path else {
            // As text, which it is in roles.
            let path = percent_decode_str(parts.uri.path()).decode_utf8_lossy();
            return Action::on_path(&parts.method.as_str().to_lowercase(), &path);
        };
        let ResourcePath { group, version, mut namespace, plural, mut name, subresource, is_watch, .. } =
            resource.clone();
        // The name in the path says enough.
        let query = parts.uri.query().filter(|_| name.is_none());
        let parameters = Parameters::parse(query, &parts.headers);
        let verb = match (&parts.method, &name) {
            (&Method::GET | &Method::HEAD, None) if is_watch || parameters.flag("watch") => "watch",
            (&Method::GET | &Method::HEAD, None) => "list",
            (&Method::GET | &Method::HEAD, Some(_)) => "get",
            (&Method::DELETE, None) => "deletecollection",
            (&Method::POST, _) => "create",
            (&Method::PUT, _) => "update",
            (&Method::PATCH, _) => "patch",
            (&Method::DELETE, Some(_)) => "delete",
            _ => "",
        };
        let mut details = Details { version, ..Details::default() };
        if name.is_none() && ["list", "watch", "deletecollection"].contains(&verb) {
            details.label_selector = parameters.get("labelSelector").map(Into::into);
            details.field_selector = parameters.get("fieldSelector").map(Into::into);
            // Whoever may use one object alone can also wait for it.
            let fields = parameters.get("fieldSelector").unwrap_or_default();
            name =
                fields.strip_prefix("metadata.name=").filter(|name| !name.contains([',', '=', '\\'])).map(Into::into);
        }
        name = resource.watched.clone().or(name);
        // A role in a namespace can allow to read the namespace itself.
        if group.is_empty() && plural == "namespaces" {
            namespace.clone_from(&name);
        }
        let resource = subresource.map_or_else(|| plural.clone(), |part| format!("{plural}/{part}"));
        Action { verb: verb.into(), on: On::Resource { group, resource, namespace, name }, details }
    }

    pub fn on_resource(verb: &str, group: &str, resource: &str, namespace: Option<&str>, name: Option<&str>) -> Action {
        let owned = |text: Option<&str>| text.filter(|text| !text.is_empty()).map(Into::into);
        let (namespace, name) = (owned(namespace), owned(name));
        Action {
            verb: verb.into(),
            on: On::Resource { group: group.into(), resource: resource.into(), namespace, name },
            details: Details::default(),
        }
    }

    pub fn on_path(verb: &str, path: &str) -> Action {
        Action { verb: verb.into(), on: On::Path(path.into()), details: Details::default() }
    }

    /// What a caller must be allowed to do to act for another user.
    pub fn to_act_for(user: &Requester) -> Vec<Action> {
        let act =
            |group, resource: &str, name: &str| Action::on_resource("impersonate", group, resource, None, Some(name));
        let account = user.name.strip_prefix("system:serviceaccount:").and_then(|name| name.split_once(':'));
        let mut actions = vec![match account {
            Some((namespace, name)) => {
                Action::on_resource("impersonate", "", "serviceaccounts", Some(namespace), Some(name))
            }
            None => act("", "users", &user.name),
        }];
        // The name alone brings these groups.
        let by_name = user.groups_by_name();
        let others = user.groups.iter().filter(|group| !by_name.contains(group));
        actions.extend(others.map(|group| act("", "groups", group)));
        if !user.uid.is_empty() {
            actions.push(act("authentication.k8s.io", "uids", &user.uid));
        }
        for (key, values) in &user.extra {
            let resource = format!("userextras/{key}");
            actions.extend(values.iter().map(|value| act("authentication.k8s.io", &resource, value)));
        }
        actions
    }

    /// The rejection of the action.
    pub fn reject(&self, user: &Requester) -> ApiError {
        let (user, verb) = (&user.name, &self.verb);
        match &self.on {
            On::Path(path) => ApiError::forbidden(format!("forbidden: User {user:?} cannot {verb} path {path:?}")),
            On::Resource { group, resource, namespace, name } => {
                let place = match namespace {
                    Some(namespace) => format!("in the namespace {namespace:?}"),
                    None => "at the cluster scope".into(),
                };
                let reason =
                    format!("User {user:?} cannot {verb} resource {resource:?} in API group {group:?} {place}");
                let plural = resource.split('/').next().unwrap_or_default();
                let name = name.clone().unwrap_or_default();
                ApiError::forbidden_for(Subject { group: group.clone(), kind: plural.into(), name }, &reason)
            }
        }
    }

    /// The same for a check of the application.
    pub fn question(&self, user: &Requester, state: &State) -> Question {
        let (user, verb, state) = (user.clone(), self.verb.clone(), state.clone());
        match self.on.clone() {
            On::Path(path) => {
                Question { user, verb, resource: None, namespace: None, name: None, path: Some(path), state }
            }
            On::Resource { group, resource, namespace, name } => {
                let resource = if group.is_empty() { resource } else { format!("{resource}.{group}") };
                Question { user, verb, resource: Some(resource), namespace, name, path: None, state }
            }
        }
    }

    pub fn namespace(&self) -> Option<&str> {
        match &self.on {
            On::Resource { namespace, .. } => namespace.as_deref(),
            On::Path(_) => None,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.on {
            On::Path(path) => write!(f, "{} {path}", self.verb),
            On::Resource { group, resource, namespace, name } => {
                write!(f, "{} {resource}", self.verb)?;
                if !group.is_empty() {
                    write!(f, ".{group}")?;
                }
                if let Some(name) = name {
                    write!(f, " {name:?}")?;
                }
                match namespace {
                    Some(namespace) => write!(f, " in the namespace {namespace:?}"),
                    None => Ok(()),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use microcluster::axum::http::Request;

    use super::*;

    #[test]
    fn requests_have_the_verbs_of_roles() {
        for (method, path, expected) in [
            ("GET", "/apis/a.b/v1/hosts", "list hosts.a.b"),
            ("GET", "/apis/a.b/v1/hosts?watch=1", "watch hosts.a.b"),
            ("GET", "/apis/a.b/v1/watch/hosts", "watch hosts.a.b"),
            ("GET", "/apis/a.b/v1/hosts?fieldSelector=metadata.name%3Dh", "list hosts.a.b \"h\""),
            ("DELETE", "/apis/a.b/v1/namespaces/n/hosts", "deletecollection hosts.a.b in the namespace \"n\""),
            (
                "PATCH",
                "/apis/a.b/v1/namespaces/n/hosts/h/status",
                "patch hosts/status.a.b \"h\" in the namespace \"n\"",
            ),
            ("GET", "/api/v1/namespaces/n", "get namespaces \"n\" in the namespace \"n\""),
            ("POST", "/api/v1/namespaces/n/secrets", "create secrets in the namespace \"n\""),
            ("GET", "/version", "get /version"),
            ("POST", "/reports/a%20b", "post /reports/a b"),
        ] {
            let (parts, ()) = Request::builder().method(method).uri(path).body(()).unwrap().into_parts();
            assert_eq!(Action::of(&parts, &Path::parse(parts.uri.path())).to_string(), expected, "{method} {path}");
        }
    }

    #[test]
    fn a_rejection_has_the_words_of_kubernetes() {
        let user = Requester::new("ann", []);
        let rejection = |action: Action| action.reject(&user).to_string();
        let on = |resource, namespace, name| Action::on_resource("get", "a.b", resource, namespace, name);
        assert_eq!(
            rejection(on("hosts/status", Some("n"), Some("h"))),
            "hosts.a.b \"h\" is forbidden: User \"ann\" cannot get resource \"hosts/status\" in API group \"a.b\" in the \
             namespace \"n\""
        );
        assert_eq!(
            rejection(on("hosts", None, None)),
            "hosts.a.b is forbidden: User \"ann\" cannot get resource \"hosts\" in API group \"a.b\" at the cluster scope"
        );
        assert_eq!(
            rejection(Action::on_path("get", "/metrics")),
            "forbidden: User \"ann\" cannot get path \"/metrics\""
        );
    }
}
