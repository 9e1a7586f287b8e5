//! Parses and validates request bodies, so that nothing of a malformed request runs.
//!
//! Tagged unions are read as flat structs, because serde would first copy each one, with its unknown fields, into a
//! tree.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use microcluster::db::Value;
use microcluster_db::internal::has_only_queries;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::error::{Code, Error};

/// Maximum number of requests and batch steps in one body. Each has a result, which no size limit may suppress.
const STEPS_MAX: usize = 65_536;

/// What one HTTP request asks of a stream.
#[derive(Debug, Deserialize)]
pub(crate) struct Pipeline {
    pub baton: Option<String>,
    pub requests: Vec<Request>,
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "RequestFields")]
pub(crate) enum Request {
    Close,
    Execute(Stmt),
    Batch(Vec<Step>),
    /// Steps without conditions, of which the first error fails the request.
    Series(Vec<Step>),
    Sequence(Sql),
    Describe(Sql),
    StoreSql(i32, String),
    CloseSql(i32),
    GetAutocommit,
}

#[derive(Debug)]
pub(crate) enum Sql {
    Text(String),
    Stored(i32),
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "StmtFields")]
pub(crate) struct Stmt {
    pub sql: Sql,
    pub positional: Vec<Value>,
    pub named: Vec<(String, Value)>,
    pub want_rows: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Step {
    pub condition: Option<Condition>,
    pub stmt: Stmt,
}

/// serde_json's recursion limit bounds the depth.
#[derive(Debug, Deserialize, PartialEq, Eq)]
#[serde(try_from = "ConditionFields")]
pub(crate) enum Condition {
    Ok(usize),
    Error(usize),
    Not(Box<Condition>),
    And(Vec<Condition>),
    Or(Vec<Condition>),
    IsAutocommit,
}

impl Pipeline {
    pub fn parse(body: &str) -> Result<Pipeline, Error> {
        from_json::<Pipeline>(body)?.validated()
    }

    /// Parses the body of a cursor, as a pipeline with one batch.
    pub fn parse_cursor(body: &str) -> Result<Pipeline, Error> {
        let BatchBody { baton, batch } = from_json(body)?;
        Pipeline { baton, requests: vec![Request::Batch(batch.steps)] }.validated()
    }

    /// Parses a statement of version 1, which has a stream to itself.
    pub fn parse_execute(body: &str) -> Result<Pipeline, Error> {
        #[derive(Deserialize)]
        struct Body {
            stmt: Stmt,
        }
        let Body { stmt } = from_json(body)?;
        Ok(Pipeline { baton: None, requests: vec![Request::Execute(stmt), Request::Close] })
    }

    /// Parses a batch of version 1, which has a stream to itself.
    ///
    /// Django's backend sends a transaction without conditions, and ignores the errors of steps. If the batch continued
    /// after an error, as the specification says, it would silently commit a part of the transaction.
    pub fn parse_batch(body: &str) -> Result<Pipeline, Error> {
        let steps = from_json::<BatchBody>(body)?.batch.steps;
        let has_conditions = steps.iter().any(|step| step.condition.is_some());
        let request = if has_conditions { Request::Batch(steps) } else { Request::Series(steps) };
        Pipeline { baton: None, requests: vec![request, Request::Close] }.validated()
    }

    pub fn closes(&self) -> bool {
        self.requests.iter().any(|request| matches!(request, Request::Close))
    }

    /// Whether the requests change neither the database nor the stream, so that any member can run them.
    pub fn only_reads(&self) -> bool {
        let is_query = |sql: &Sql| matches!(sql, Sql::Text(text) if has_only_queries(text));
        self.requests.iter().all(|request| match request {
            Request::Close | Request::GetAutocommit | Request::Describe(_) => true,
            Request::Execute(Stmt { sql, .. }) | Request::Sequence(sql) => is_query(sql),
            Request::Batch(steps) | Request::Series(steps) => steps.iter().all(|step| is_query(&step.stmt.sql)),
            Request::StoreSql(..) | Request::CloseSql(_) => false,
        })
    }

    fn validated(self) -> Result<Pipeline, Error> {
        let mut count = self.requests.len();
        for request in &self.requests {
            let (Request::Batch(steps) | Request::Series(steps)) = request else { continue };
            count += steps.len();
            for (index, step) in steps.iter().enumerate() {
                if let Some(other) = step.condition.as_ref().and_then(Condition::last_step)
                    && other >= index
                {
                    return Err(invalid(format!("step {index} depends on step {other}, which is not before it")));
                }
            }
        }
        if count > STEPS_MAX {
            return Err(invalid(format!("it has {count} requests and steps; send at most {STEPS_MAX} at a time")));
        }
        Ok(self)
    }
}

impl Condition {
    /// The highest step that the condition refers to.
    fn last_step(&self) -> Option<usize> {
        match self {
            Condition::Ok(step) | Condition::Error(step) => Some(*step),
            Condition::Not(inner) => inner.last_step(),
            Condition::And(all) | Condition::Or(all) => all.iter().filter_map(Condition::last_step).max(),
            Condition::IsAutocommit => None,
        }
    }
}

fn from_json<T: DeserializeOwned>(body: &str) -> Result<T, Error> {
    let repaired = |error| serde_json::from_str(&replace_unpaired_surrogates(body).ok_or(error)?);
    serde_json::from_str(body).or_else(repaired).map_err(invalid)
}

fn invalid(reason: impl std::fmt::Display) -> Error {
    Error::new(Code::RequestInvalid, format!("invalid request body: {reason}"))
}

fn required<T>(field: Option<T>, name: &str) -> Result<T, String> {
    field.ok_or_else(|| format!("missing field `{name}`"))
}

fn sql_of(sql: Option<String>, sql_id: Option<i32>) -> Result<Sql, String> {
    match (sql, sql_id) {
        (Some(text), None) => Ok(Sql::Text(text)),
        (None, Some(id)) => Ok(Sql::Stored(id)),
        _ => Err("expected exactly one of `sql` and `sql_id`".into()),
    }
}

#[derive(Deserialize)]
struct RequestFields {
    r#type: RequestType,
    stmt: Option<Stmt>,
    batch: Option<Batch>,
    sql: Option<String>,
    sql_id: Option<i32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum RequestType {
    Close,
    Execute,
    Batch,
    Sequence,
    Describe,
    StoreSql,
    CloseSql,
    GetAutocommit,
}

#[derive(Deserialize)]
struct BatchBody {
    baton: Option<String>,
    batch: Batch,
}

#[derive(Deserialize)]
struct Batch {
    steps: Vec<Step>,
}

impl TryFrom<RequestFields> for Request {
    type Error = String;

    fn try_from(RequestFields { r#type, stmt, batch, sql, sql_id }: RequestFields) -> Result<Request, String> {
        Ok(match r#type {
            RequestType::Close => Request::Close,
            RequestType::Execute => Request::Execute(required(stmt, "stmt")?),
            RequestType::Batch => Request::Batch(required(batch, "batch")?.steps),
            RequestType::Sequence => Request::Sequence(sql_of(sql, sql_id)?),
            RequestType::Describe => Request::Describe(sql_of(sql, sql_id)?),
            RequestType::StoreSql => Request::StoreSql(required(sql_id, "sql_id")?, required(sql, "sql")?),
            RequestType::CloseSql => Request::CloseSql(required(sql_id, "sql_id")?),
            RequestType::GetAutocommit => Request::GetAutocommit,
        })
    }
}

#[derive(Deserialize)]
struct StmtFields {
    sql: Option<String>,
    sql_id: Option<i32>,
    args: Option<Vec<Argument>>,
    named_args: Option<Vec<NamedArgument>>,
    want_rows: Option<bool>,
}

#[derive(Deserialize)]
struct NamedArgument {
    name: String,
    value: Argument,
}

impl TryFrom<StmtFields> for Stmt {
    type Error = String;

    fn try_from(StmtFields { sql, sql_id, args, named_args, want_rows }: StmtFields) -> Result<Stmt, String> {
        Ok(Stmt {
            sql: sql_of(sql, sql_id)?,
            positional: args.into_iter().flatten().map(|argument| argument.0).collect(),
            named: named_args.into_iter().flatten().map(|named| (named.name, named.value.0)).collect(),
            want_rows: want_rows.unwrap_or(true),
        })
    }
}

#[derive(Deserialize)]
struct ConditionFields {
    r#type: ConditionType,
    step: Option<usize>,
    cond: Option<Box<Condition>>,
    conds: Option<Vec<Condition>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum ConditionType {
    Ok,
    Error,
    Not,
    And,
    Or,
    IsAutocommit,
}

impl TryFrom<ConditionFields> for Condition {
    type Error = String;

    fn try_from(ConditionFields { r#type, step, cond, conds }: ConditionFields) -> Result<Condition, String> {
        Ok(match r#type {
            ConditionType::Ok => Condition::Ok(required(step, "step")?),
            ConditionType::Error => Condition::Error(required(step, "step")?),
            ConditionType::Not => Condition::Not(required(cond, "cond")?),
            ConditionType::And => Condition::And(required(conds, "conds")?),
            ConditionType::Or => Condition::Or(required(conds, "conds")?),
            ConditionType::IsAutocommit => Condition::IsAutocommit,
        })
    }
}

#[derive(Deserialize)]
#[serde(try_from = "ValueFields")]
struct Argument(Value);

#[derive(Deserialize)]
struct ValueFields {
    r#type: ValueType,
    value: Option<Box<RawValue>>,
    base64: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum ValueType {
    Null,
    Integer,
    /// Django's backend uses the alias.
    #[serde(alias = "real")]
    Float,
    Text,
    Blob,
}

impl TryFrom<ValueFields> for Argument {
    type Error = &'static str;

    fn try_from(ValueFields { r#type, value, base64 }: ValueFields) -> Result<Argument, &'static str> {
        let json = value.as_deref().map_or("", RawValue::get);
        let string = || serde_json::from_str::<String>(json).ok();
        let value = match r#type {
            ValueType::Null => Ok(Value::Null),
            ValueType::Integer => string()
                .and_then(|digits| digits.parse().ok())
                .map(Value::Integer)
                .ok_or("the `value` of an integer must be a string with a 64-bit signed number"),
            // Unlike serde_json, this reads 1e999 as infinity, as SQLite does.
            ValueType::Float => json.parse().map(Value::Real).map_err(|_| "the `value` of a float must be a number"),
            ValueType::Text => string().map(Value::Text).ok_or("the `value` of a text must be a Unicode string"),
            // Some drivers send padding, and Django's backend uses `value`.
            ValueType::Blob => base64
                .or_else(string)
                .and_then(|text| STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok())
                .map(Value::Blob)
                .ok_or("the `base64` of a blob must be a string in Base64"),
        };
        value.map(Argument)
    }
}

const ESCAPE_BYTES: usize = r"\ud83c".len();

/// Replaces each unpaired surrogate with U+FFFD, as drivers do for a local file. `None` if there is none.
fn replace_unpaired_surrogates(json: &str) -> Option<String> {
    let unit = |at: usize| u16::from_str_radix(json.get(at..at + ESCAPE_BYTES)?.strip_prefix(r"\u")?, 16).ok();
    let (mut repaired, mut copied, mut next) = (String::new(), 0, 0);
    while let Some(at) = json.get(next..).and_then(|rest| rest.find('\\')).map(|offset| next + offset) {
        next = match (unit(at), unit(at + ESCAPE_BYTES)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => at + 2 * ESCAPE_BYTES,
            (Some(0xd800..=0xdfff), _) => {
                repaired.extend([&json[copied..at], "\u{fffd}"]);
                copied = at + ESCAPE_BYTES;
                copied
            }
            // The escaped character may be another backslash.
            _ => at + 2,
        };
    }
    (copied > 0).then(|| repaired + &json[copied..])
}
