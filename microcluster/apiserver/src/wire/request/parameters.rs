//! Parses query parameters into request options.

use std::time::Duration;

use form_urlencoded::parse;
use jiff::SignedDuration;
use microcluster::axum::http::HeaderMap;
use microcluster::axum::http::header::USER_AGENT;
use microcluster_rules::formats;
use serde_json::Value;

use crate::wire::api_error::{ApiError, Result, Subject};
use crate::{Cause, FieldError};

/// The longest name of a field manager, in bytes.
const MANAGER_MAX: usize = 128;

/// The decoded parameters of a URL.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parameters {
    values: Vec<(String, String)>,
    /// The name of the client's program.
    program: String,
}

/// The options of create, update and patch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WriteParameters {
    /// Does everything except the write.
    pub dry_run: bool,
    pub field_validation: FieldValidation,
    /// Who owns the fields that the request sets.
    pub manager: String,
    /// Whether the manager takes fields from others.
    pub force: bool,
}

/// What happens to unknown and repeated fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FieldValidation {
    Ignore,
    #[default]
    Warn,
    Strict,
}

/// The options of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ListParameters {
    pub limit: Option<usize>,
    pub continuation: Option<String>,
    pub labels: String,
    pub fields: String,
    /// `None` for the newest version.
    pub version: Option<u64>,
    pub version_match: Option<Match>,
}

/// The options of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WatchParameters {
    pub labels: String,
    pub fields: String,
    /// `None` and 0 begin with the objects that there are.
    pub version: Option<u64>,
    /// Whether the watch begins with the objects, and a bookmark marks their end. `None` leaves it to the version.
    pub sends_initial: Option<bool>,
    pub has_bookmarks: bool,
    pub timeout_seconds: Option<u64>,
}

/// How a list fits to the given version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Match {
    Exact,
    NotOlderThan,
}

/// How much of an object each row of a table has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum IncludeObject {
    None,
    #[default]
    Metadata,
    Object,
}

impl Parameters {
    pub fn parse(query: Option<&str>, headers: &HeaderMap) -> Parameters {
        let values = parse(query.unwrap_or_default().as_bytes()).into_owned().collect();
        let agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let program = agent.split('/').next().unwrap_or_default();
        let program = match program.len() {
            ..=MANAGER_MAX => program.to_owned(),
            _ => program.chars().take(MANAGER_MAX).collect(),
        };
        Parameters { values, program }
    }

    /// Narrows the field selector to one object.
    pub fn select_name(&mut self, name: &str) {
        let name = name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
        let selector = format!("metadata.name={name},{}", self.get("fieldSelector").unwrap_or_default());
        self.values.insert(0, ("fieldSelector".into(), selector));
    }

    /// The first value of the parameter that is not empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).find(|value| !value.is_empty())
    }

    /// Everything but absence, `0` and `false` is true, because some clients send `True`.
    pub fn flag(&self, name: &str) -> bool {
        self.all(name).next().is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    /// How long the client waits for the response. `None` if it sets no limit.
    pub fn timeout(&self) -> Result<Option<Duration>> {
        let is_duration = formats::by_name("duration");
        match self.get("timeout") {
            Some(time) if is_duration.is_some_and(|is_duration| !is_duration(time)) => {
                Err(ApiError::bad_request(format!("invalid timeout specified in the request URL: {time:?}")))
            }
            time => Ok(time
                .and_then(|time| Duration::try_from(time.parse::<SignedDuration>().ok()?).ok())
                .filter(|time| !time.is_zero())),
        }
    }

    pub fn version(&self) -> Result<Option<u64>> {
        self.number("resourceVersion")
    }

    /// The options of a write. `kind` names them in errors: `CreateOptions`.
    pub fn for_write(&self, kind: &str) -> Result<WriteParameters> {
        let mut causes = Vec::new();
        let dry_run = dry_run_of(self.all("dryRun").filter(|value| !value.is_empty()), &mut causes);
        let field_validation = match self.get("fieldValidation") {
            None | Some("Warn") => FieldValidation::Warn,
            Some("Ignore") => FieldValidation::Ignore,
            Some("Strict") => FieldValidation::Strict,
            Some(other) => {
                causes.push(unsupported("fieldValidation", other, "Ignore, Warn, Strict"));
                FieldValidation::Warn
            }
        };
        let manager = self.get("fieldManager");
        if manager.is_some_and(|manager| manager.len() > MANAGER_MAX) {
            let message = format!("must have at most {MANAGER_MAX} bytes");
            causes.push(FieldError { field: "fieldManager".into(), cause: Cause::TooLong, message });
        }
        reject(kind, causes)?;
        let manager = manager.or(Some(&self.program)).filter(|manager| !manager.is_empty()).unwrap_or("unknown").into();
        Ok(WriteParameters { dry_run, field_validation, manager, force: self.flag("force") })
    }

    /// The options of a write that webhooks and policies see.
    pub fn for_admission(&self) -> Value {
        let given =
            ["fieldManager", "fieldValidation"].into_iter().filter_map(|name| Some((name, self.get(name)?.into())));
        let dry_run = self.get("dryRun").map(|mode| ("dryRun", Value::Array(vec![mode.into()])));
        given.chain(dry_run).collect()
    }

    /// The options of a patch. Only server-side apply can force, and it needs the name of a manager.
    pub fn for_patch(&self, is_apply: bool) -> Result<WriteParameters> {
        let options = self.for_write("PatchOptions")?;
        let reject =
            |field: &str, cause, message: &str| reject("PatchOptions", vec![FieldError::new(field, cause, message)]);
        match is_apply {
            true if self.get("fieldManager").is_none() => {
                reject("fieldManager", Cause::Required, "is required for server-side apply")?;
            }
            false if self.get("force").is_some() => {
                reject("force", Cause::Forbidden, "is only for server-side apply")?;
            }
            _ => {}
        }
        Ok(options)
    }

    pub fn for_list(&self) -> Result<ListParameters> {
        let version = self.version()?;
        let mut causes = Vec::new();
        let version_match = match self.get("resourceVersionMatch") {
            None => None,
            Some("Exact") => Some(Match::Exact),
            Some("NotOlderThan") => Some(Match::NotOlderThan),
            Some(other) => {
                causes.push(unsupported("resourceVersionMatch", other, "Exact, NotOlderThan"));
                None
            }
        };
        let mut forbid = |field: &str, message: &str| causes.push(FieldError::new(field, Cause::Forbidden, message));
        let continuation = self.get("continue").map(Into::into);
        match version_match {
            Some(_) if version.is_none() => forbid("resourceVersionMatch", "requires a resourceVersion"),
            Some(_) if continuation.is_some() => forbid("resourceVersionMatch", "cannot be used with continue"),
            Some(Match::Exact) if version == Some(0) => forbid("resourceVersionMatch", "excludes resourceVersion 0"),
            _ => {}
        }
        if self.get("sendInitialEvents").is_some() {
            forbid("sendInitialEvents", "is only for watches");
        }
        reject("ListOptions", causes)?;
        if continuation.is_some() && version.is_some_and(|version| version > 0) {
            return Err(ApiError::bad_request("resourceVersion cannot be used with continue"));
        }
        Ok(ListParameters {
            limit: self.number("limit")?.filter(|limit| *limit > 0).map(|limit| limit as usize),
            continuation,
            labels: self.get("labelSelector").unwrap_or_default().into(),
            fields: self.get("fieldSelector").unwrap_or_default().into(),
            version,
            version_match,
        })
    }

    pub fn for_watch(&self) -> Result<WatchParameters> {
        let version = self.version()?;
        let (initial, given) = (self.get("sendInitialEvents"), self.get("resourceVersionMatch"));
        let message = match (initial, given) {
            (Some(_), Some("NotOlderThan")) | (None, None) => None,
            (Some(_), _) => Some("must be NotOlderThan with sendInitialEvents"),
            (None, Some(_)) => Some("requires sendInitialEvents in a watch"),
        };
        let cause = message.map(|message| FieldError::new("resourceVersionMatch", Cause::Forbidden, message));
        reject("ListOptions", cause.into_iter().collect())?;
        Ok(WatchParameters {
            labels: self.get("labelSelector").unwrap_or_default().into(),
            fields: self.get("fieldSelector").unwrap_or_default().into(),
            version,
            sends_initial: initial.map(|_| self.flag("sendInitialEvents")),
            has_bookmarks: self.flag("allowWatchBookmarks"),
            timeout_seconds: self.number("timeoutSeconds")?.filter(|seconds| *seconds > 0),
        })
    }

    pub fn include_object(&self) -> Result<IncludeObject> {
        match self.get("includeObject") {
            None | Some("Metadata") => Ok(IncludeObject::Metadata),
            Some("None") => Ok(IncludeObject::None),
            Some("Object") => Ok(IncludeObject::Object),
            Some(other) => {
                let message = format!("includeObject cannot be {other:?}; supported values: None, Metadata, Object");
                Err(ApiError::bad_request(message))
            }
        }
    }

    /// `DeleteOptions` from the URL, for clients that send no body.
    pub fn delete_options(&self) -> Value {
        let mut options = serde_json::Map::new();
        if let Some(policy) = self.get("propagationPolicy") {
            options.insert("propagationPolicy".into(), policy.into());
        }
        if let Some(seconds) = self.get("gracePeriodSeconds") {
            let seconds = seconds.parse::<i64>().map_or_else(|_| seconds.into(), Value::from);
            options.insert("gracePeriodSeconds".into(), seconds);
        }
        if self.get("orphanDependents").is_some() {
            options.insert("orphanDependents".into(), self.flag("orphanDependents").into());
        }
        let dry_run: Vec<&str> = self.all("dryRun").filter(|value| !value.is_empty()).collect();
        if !dry_run.is_empty() {
            options.insert("dryRun".into(), dry_run.into());
        }
        Value::Object(options)
    }

    /// All values of the parameter.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.values.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    fn number(&self, name: &str) -> Result<Option<u64>> {
        let Some(text) = self.get(name) else { return Ok(None) };
        // SQLite has no larger numbers.
        let number = text.parse().ok().filter(|number| i64::try_from(*number).is_ok());
        let wrong = || ApiError::bad_request(format!("the parameter {name} must be a number, not {text:?}"));
        number.map(Some).ok_or_else(wrong)
    }
}

/// What the body or the URL of a delete says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeleteOptions {
    pub dry_run: bool,
    /// The finalizer that the propagation policy adds.
    pub finalizer: Option<&'static str>,
    /// Whether the client asks for the policy without a finalizer, also after it has asked for another one.
    pub is_background: bool,
    /// The finalizer to add if neither the request nor the object has a policy.
    pub default_finalizer: Option<&'static str>,
    /// `orphanDependents: false`. A deletion that has to wait then gets a 202, and a namespace the foreground policy.
    pub is_legacy_cascade: bool,
    pub uid: Option<String>,
    pub version: Option<String>,
    /// The grace period for a pod, in place of its own.
    pub grace_seconds: Option<i64>,
    /// Whether an `Eviction` has asked for the deletion.
    pub is_eviction: bool,
}

/// Reads `DeleteOptions`.
pub(crate) fn delete_options(options: &Value) -> Result<DeleteOptions> {
    let mut causes = Vec::new();
    let dry_run = options["dryRun"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let dry_run = dry_run_of(dry_run, &mut causes);
    // An older name for two of the policies.
    let given = options["propagationPolicy"].as_str();
    let policy = match options["orphanDependents"].as_bool() {
        Some(_) if given.is_some() => {
            causes.push(FieldError::new("propagationPolicy", Cause::Invalid, "cannot be used with orphanDependents"));
            given
        }
        Some(orphans) => Some(if orphans { "Orphan" } else { "Background" }),
        None => given,
    };
    let finalizer = match policy {
        None | Some("" | "Background") => None,
        Some("Foreground") => Some("foregroundDeletion"),
        Some("Orphan") => Some("orphan"),
        Some(other) => {
            causes.push(unsupported("propagationPolicy", other, "Background, Foreground, Orphan"));
            None
        }
    };
    reject("DeleteOptions", causes)?;
    let grace = &options["gracePeriodSeconds"];
    if !grace.is_null() && !grace.is_i64() {
        return Err(ApiError::bad_request("gracePeriodSeconds must be an integer"));
    }
    let precondition = |field: &str| options["preconditions"][field].as_str().map(Into::into);
    let is_background = policy == Some("Background");
    Ok(DeleteOptions {
        dry_run,
        finalizer,
        is_background,
        default_finalizer: None,
        is_legacy_cascade: options["orphanDependents"] == false,
        uid: precondition("uid"),
        version: precondition("resourceVersion"),
        grace_seconds: grace.as_i64(),
        is_eviction: false,
    })
}

fn dry_run_of<'a>(values: impl Iterator<Item = &'a str>, causes: &mut Vec<FieldError>) -> bool {
    let mut is_dry = false;
    for value in values {
        is_dry = true;
        if value != "All" {
            causes.push(unsupported("dryRun", value, "All"));
        }
    }
    is_dry
}

fn unsupported(field: &str, value: &str, possible: &str) -> FieldError {
    FieldError::new(field, Cause::NotSupported, format!("cannot be {value:?}; supported values: {possible}"))
}

fn reject(kind: &str, causes: Vec<FieldError>) -> Result<()> {
    if causes.is_empty() {
        return Ok(());
    }
    let subject = Subject { group: "meta.k8s.io".into(), kind: kind.into(), name: String::new() };
    Err(ApiError::invalid(subject, causes))
}
