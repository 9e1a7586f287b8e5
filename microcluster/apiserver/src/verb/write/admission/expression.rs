//! CEL expressions in policies and match conditions, and the variables available to them.

use std::cell::RefCell;
use std::collections::HashMap;

use microcluster_rules::{Budget, Environment, EvaluationError, Rule, Type};
use serde_json::{Value, json};

use super::errors::Errors;
use super::request::{AdmissionRequest, View};
use crate::Cause;
use crate::auth::rbac::Action;
use crate::auth::requester::Requester;
use crate::wire::api_error::Result;
use crate::wire::object::text;
use crate::wire::offload;

/// What all expressions of a policy may cost for one object, as in Kubernetes.
const COST_MAX: u64 = 10_000_000;
/// An expression that costs more leaves the thread of the runtime to other requests.
const COST_SMALL: u64 = 20_000;
/// How often an expression runs again after the server has resolved its calls to the authorizer.
const ROUNDS_MAX: usize = 32;
const CONDITIONS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Expression {
    pub text: String,
    rule: Result<Rule, String>,
}

/// The values for the expressions of one policy or webhook, and what these may still cost.
pub(super) struct Scope<'a> {
    attempt: &'a AdmissionRequest<'a>,
    pub view: View,
    params: Value,
    authorizer: Value,
    /// The responses of the authorizer, by the text of the check.
    answers: HashMap<String, bool>,
    cost_left: u64,
}

/// The names that all expressions have, with the types that Kubernetes declares. `object` is the type of the objects.
pub(super) fn environment(object: Type) -> Environment {
    let texts = |names: &[&'static str]| names.iter().map(|name| (*name, Type::string())).collect::<Vec<_>>();
    let with =
        |names: &[&'static str], others: Vec<(&'static str, Type)>| Type::object([texts(names), others].concat());
    let (list, map) = (|| Type::list(Type::string()), || Type::map(Type::string()));
    let (kind, resource) =
        (with(&["group", "version", "kind"], vec![]), with(&["group", "version", "resource"], vec![]));
    let request = with(
        &["name", "namespace", "operation", "requestSubResource", "subResource"],
        vec![
            ("dryRun", Type::bool()),
            ("kind", kind.clone()),
            ("options", Type::any()),
            ("requestKind", kind),
            ("requestResource", resource.clone()),
            ("resource", resource),
            ("userInfo", with(&["uid", "username"], vec![("extra", Type::map(list())), ("groups", list())])),
        ],
    );
    let metadata = with(
        &["UID", "generateName", "name", "namespace", "resourceVersion"],
        vec![
            ("annotations", map()),
            ("creationTimestamp", Type::timestamp()),
            ("deletionGracePeriodSeconds", Type::int()),
            ("deletionTimestamp", Type::timestamp()),
            ("finalizers", list()),
            ("generation", Type::int()),
            ("labels", map()),
        ],
    );
    let condition = with(&["message", "reason", "status", "type"], vec![("lastTransitionTime", Type::timestamp())]);
    let namespace = Type::object([
        ("metadata", metadata),
        ("spec", Type::object([("finalizers", list())])),
        ("status", with(&["phase"], vec![("conditions", Type::list(condition))])),
    ]);
    let names = untyped_environment().with("request", request).with("namespaceObject", namespace);
    names.with("object", object.clone()).with("oldObject", object)
}

/// The same names without types, for stored expressions: an earlier release has accepted any field.
pub(super) fn untyped_environment() -> Environment {
    let names = ["authorizer", "namespaceObject", "object", "oldObject", "params", "request"].into_iter();
    names.fold(Environment::new().for_admission(), |names, name| names.with(name, Type::any()))
}

impl Expression {
    /// Compiles the text in a field. `result` is the type that it has to give.
    pub fn parse(source: &Value, field: &str, names: &Environment, result: &Type, errors: &mut Errors) -> Expression {
        let text = source[field].as_str().unwrap_or_default().trim().to_owned();
        let rule = match Rule::compile(&text, names) {
            Ok(rule) if rule.may_give(result) => Ok(rule),
            Ok(_) => Err(format!("must evaluate to {result}")),
            Err(error) => Err(format!("compilation failed: {error}")),
        };
        Expression { text, rule: rule.inspect_err(|message| errors.add(field, Cause::Invalid, message)) }
    }

    /// Compiles the `matchConditions` of a policy or a webhook.
    pub fn parse_conditions(source: &Value, names: &Environment, errors: &mut Errors) -> Vec<Expression> {
        let parse = |condition: &Value, errors: &mut Errors| {
            Expression::parse(condition, "expression", names, &Type::bool(), errors)
        };
        let conditions = errors.each(source, "matchConditions", parse);
        if conditions.len() > CONDITIONS_MAX {
            errors.add("matchConditions", Cause::TooMany, format!("must have at most {CONDITIONS_MAX} items"));
        }
        conditions
    }
}

impl<'a> Scope<'a> {
    pub fn new(attempt: &'a AdmissionRequest<'a>, view: View, params: Value) -> Scope<'a> {
        let kind = &view.served.kind;
        let resource = json!({
            "group": kind.group, "resource": kind.names.plural, "subresource": attempt.subresource(),
            "namespace": attempt.namespace, "name": attempt.name,
        });
        let authorizer = json!({"requestResource": resource});
        Scope { attempt, view, params, authorizer, answers: HashMap::new(), cost_left: COST_MAX }
    }

    /// Whether all conditions hold. A false one makes up for errors of the others.
    pub async fn meets(&mut self, conditions: &[Expression]) -> Result<Result<bool, String>> {
        let mut outcome = Ok(true);
        for condition in conditions {
            match self.holds(condition).await? {
                Ok(true) => {}
                Ok(false) => return Ok(Ok(false)),
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        Ok(outcome)
    }

    pub async fn holds(&mut self, condition: &Expression) -> Result<Result<bool, String>> {
        let wrong = || format!("expression '{}' resulted in error: the result is not a bool", condition.text);
        Ok(self.evaluate(condition).await?.and_then(|value| value.as_bool().ok_or_else(wrong)))
    }

    /// The inner error is one of the expression, and the outer one a failure of the server.
    pub async fn evaluate(&mut self, expression: &Expression) -> Result<Result<Value, String>> {
        let failed =
            |error: &dyn std::fmt::Display| format!("expression '{}' resulted in error: {error}", expression.text);
        let rule = match &expression.rule {
            Ok(rule) => rule,
            Err(error) => return Ok(Err(failed(error))),
        };
        let namespace =
            if rule.uses("namespaceObject") { self.attempt.namespace_object().await? } else { &Value::Null };
        let mut limit = COST_SMALL.min(self.cost_left);
        for _ in 0..ROUNDS_MAX {
            let (result, spent, questions) = self.run(rule, namespace, limit);
            if !questions.is_empty() {
                for question in questions {
                    let response = self.ask(&question).await?;
                    self.answers.insert(question.to_string(), response);
                }
            } else if result == Err(EvaluationError::BudgetExceeded) && limit < self.cost_left {
                offload::announce(usize::MAX).await;
                limit = self.cost_left;
            } else {
                self.cost_left -= spent;
                return Ok(result.map_err(|error| failed(&error)));
            }
        }
        Ok(Err(failed(&"too many authorizer checks")))
    }

    /// The result, its cost, and the authorizer checks that have no response yet.
    fn run(&self, rule: &Rule, namespace: &Value, limit: u64) -> (Result<Value, EvaluationError>, u64, Vec<Value>) {
        let values = [
            ("object", &self.view.object),
            ("oldObject", &self.view.old),
            ("request", &self.view.request),
            ("params", &self.params),
            ("namespaceObject", namespace),
            ("authorizer", &self.authorizer),
        ];
        let (mut budget, questions) = (Budget::new(limit), RefCell::new(Vec::new()));
        let authorize = |question: &Value| {
            let response = self.answers.get(&question.to_string()).copied();
            questions.borrow_mut().extend(response.is_none().then(|| question.clone()));
            response.unwrap_or_default()
        };
        let result = rule.evaluate_authorized(&values, &mut budget, &authorize);
        (result, budget.spent(), questions.into_inner())
    }

    async fn ask(&self, question: &Value) -> Result<bool> {
        let admission = self.attempt.admission;
        let field = |name: &str| question[name].as_str();
        let mut user = admission.user.clone();
        if let (Some(namespace), Some(name)) = (field("accountNamespace"), field("accountName")) {
            user = Requester::new(format!("system:serviceaccount:{namespace}:{name}"), []);
            user.groups = user.groups_by_name();
        }
        let (verb, group) = (text(question, "/verb"), text(question, "/group"));
        let resource = [text(question, "/resource"), text(question, "/subresource")].join("/");
        let action = match field("path") {
            Some(path) => Action::on_path(verb, path),
            None => Action::on_resource(verb, group, resource.trim_end_matches('/'), field("namespace"), field("name")),
        };
        admission.rbac.allows(&admission.state, &user, &action).await
    }
}
