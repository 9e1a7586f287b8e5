//! Access and token reviews, as used by `kubectl auth can-i` and `whoami`. Review objects are not stored.

use microcluster::State;
use serde::Deserialize as _;
use serde_json::{Map, Value, json};

use super::{Action, Rbac, Rule};
use crate::auth::requester::Requester;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{map, text};
use crate::wire::request::ResourcePath;

const AUTHORIZATION: &str = "authorization.k8s.io";
const AUTHENTICATION: &str = "authentication.k8s.io";

/// An access review or a token review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Review {
    /// May I do this?
    OwnAccess,
    /// May another user do this?
    Access,
    /// What may I do in this namespace?
    OwnRules,
    /// Who am I?
    OwnName,
    /// Whose token is this?
    Token,
}

/// A review kind, for discovery.
#[derive(Debug)]
pub(crate) struct ReviewKind {
    pub group: &'static str,
    pub plural: &'static str,
    pub kind: &'static str,
    pub is_namespaced: bool,
    review: Review,
}

/// All review kinds, in the order of their groups and names. All have the version v1.
pub(crate) const REVIEWS: [ReviewKind; 6] = [
    ReviewKind::new(AUTHENTICATION, "selfsubjectreviews", "SelfSubjectReview", Review::OwnName),
    ReviewKind::new(AUTHENTICATION, "tokenreviews", "TokenReview", Review::Token),
    ReviewKind {
        is_namespaced: true,
        ..ReviewKind::new(AUTHORIZATION, "localsubjectaccessreviews", "LocalSubjectAccessReview", Review::Access)
    },
    ReviewKind::new(AUTHORIZATION, "selfsubjectaccessreviews", "SelfSubjectAccessReview", Review::OwnAccess),
    ReviewKind::new(AUTHORIZATION, "selfsubjectrulesreviews", "SelfSubjectRulesReview", Review::OwnRules),
    ReviewKind::new(AUTHORIZATION, "subjectaccessreviews", "SubjectAccessReview", Review::Access),
];

impl ReviewKind {
    const fn new(group: &'static str, plural: &'static str, kind: &'static str, review: Review) -> ReviewKind {
        ReviewKind { group, plural, kind, is_namespaced: false, review }
    }
}

impl Review {
    /// The review that a path serves.
    pub fn at(path: &ResourcePath) -> Option<Review> {
        if path.version != "v1" || path.name.is_some() {
            return None;
        }
        let is_asked = |kind: &&ReviewKind| {
            (kind.group, kind.plural, kind.is_namespaced) == (&path.group, &path.plural, path.namespace.is_some())
        };
        REVIEWS.iter().find(is_asked).map(|kind| kind.review)
    }
}

/// The object of the client with the response in its status. `owner` has the token that a review is about, with the
/// audiences that the token is for.
pub(crate) async fn complete_review(
    rbac: &Rbac,
    state: &State,
    user: &Requester,
    review: Review,
    namespace: Option<&str>,
    mut object: Value,
    owner: Option<(Requester, Vec<String>)>,
) -> Result<Value> {
    if !object.is_object() {
        return Err(ApiError::bad_request("the body must be an object"));
    }
    let status = match review {
        Review::OwnAccess => access(rbac, state, user, None, &object["spec"]).await?,
        Review::Access => {
            let other = subject(&object["spec"])?;
            access(rbac, state, &other, namespace, &object["spec"]).await?
        }
        Review::OwnRules => rules(rbac, state, user, text(&object, "/spec/namespace")).await?,
        Review::OwnName => json!({"userInfo": user_info(user)}),
        Review::Token => match owner {
            Some((user, audiences)) => {
                json!({"authenticated": true, "user": user_info(&user), "audiences": audiences})
            }
            None => json!({"authenticated": false, "error": "the token is not valid for any user or service account"}),
        },
    };
    map(&mut object, "metadata");
    object["status"] = status;
    Ok(object)
}

async fn access(rbac: &Rbac, state: &State, user: &Requester, namespace: Option<&str>, spec: &Value) -> Result<Value> {
    let field = |field: &str| spec["resourceAttributes"][field].as_str().unwrap_or_default();
    let action = match (&spec["resourceAttributes"], &spec["nonResourceAttributes"]) {
        (Value::Object(_), Value::Null) => {
            if namespace.is_some_and(|namespace| namespace != field("namespace")) {
                let message = "spec.resourceAttributes.namespace must be the namespace of the path";
                return Err(ApiError::bad_request(message));
            }
            let resource = match field("subresource") {
                "" => field("resource").to_owned(),
                part => format!("{}/{part}", field("resource")),
            };
            let (namespace, name) = (Some(field("namespace")), Some(field("name")));
            Action::on_resource(field("verb"), field("group"), &resource, namespace, name)
        }
        (Value::Null, path @ Value::Object(_)) => Action::on_path(text(path, "/verb"), text(path, "/path")),
        _ => {
            let message = "spec needs either resourceAttributes or nonResourceAttributes";
            return Err(ApiError::bad_request(message));
        }
    };
    match rbac.allows(state, user, &action).await? {
        true => Ok(json!({"allowed": true})),
        false => Ok(json!({"allowed": false, "reason": format!("no role of {:?} allows it", user.name)})),
    }
}

async fn rules(rbac: &Rbac, state: &State, user: &Requester, namespace: &str) -> Result<Value> {
    let rules = rbac.roles(&state.database()?).await?.list(user, Some(namespace));
    let mut except: Vec<&str> = rules.iter().flat_map(|rule| rule.except.iter().copied()).collect();
    except.sort_unstable();
    except.dedup();
    let (paths, resources): (Vec<Rule>, Vec<Rule>) = rules.into_iter().partition(|rule| !rule.paths.is_empty());
    let mut status = json!({"resourceRules": resources, "nonResourceRules": paths, "incomplete": false});
    if !except.is_empty() {
        // Rules have no words for what they leave out.
        status["incomplete"] = true.into();
        status["evaluationError"] = format!("a wildcard rule excludes {}", except.join(", ")).into();
    }
    Ok(status)
}

/// The user that a review is about.
fn subject(spec: &Value) -> Result<Requester> {
    let groups = Vec::<String>::deserialize(&spec["groups"]).unwrap_or_default();
    match text(spec, "/user") {
        "" if groups.is_empty() => Err(ApiError::bad_request("spec needs a user or groups")),
        name => Ok(Requester { name: name.into(), uid: text(spec, "/uid").into(), groups, ..Requester::default() }),
    }
}

/// A user as clients of Kubernetes know it.
pub(crate) fn user_info(user: &Requester) -> Value {
    let mut info = Map::new();
    info.insert("username".into(), user.name.as_str().into());
    if !user.uid.is_empty() {
        info.insert("uid".into(), user.uid.as_str().into());
    }
    info.insert("groups".into(), json!(user.groups));
    if !user.extra.is_empty() {
        info.insert("extra".into(), json!(user.extra));
    }
    Value::Object(info)
}
