//! Syntax checks for names and labels, and Kubernetes' wording of field errors, which the tests of operators compare.

use std::fmt::Display;

use serde_json::Value;

use crate::wire::field_path::shorten;
use crate::{Cause, FieldError};

pub(crate) use microcluster_rules::formats::{
    is_label as is_dns_label, is_label_value, is_old_label as is_dns_1035_label, is_qualified_name,
    is_subdomain as is_dns_name,
};

pub(crate) const DNS_LABEL: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or \
    '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for \
    validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
pub(crate) const DNS_1035_LABEL: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', \
    start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex \
    used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')";
pub(crate) const MIXED_CASE: &str = "may have mixed case, but should otherwise match: ";
const DNS_NAME: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', \
    and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is \
    '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const NAME_PART: &str = "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an \
    alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is \
    '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";
const LABEL_VALUE: &str = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or \
    '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex \
    used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')";
const TOO_LONG: &str = "must be no more than 63 characters";

/// An error such as `spec.size: Invalid value: 3: detail`. Only some causes show the value.
pub(crate) fn reject<'v>(
    field: impl Display,
    cause: Cause,
    value: impl Into<Option<&'v Value>>,
    detail: &str,
) -> FieldError {
    let (heading, shows_value) = match cause {
        Cause::Required => ("Required value", false),
        Cause::Forbidden => ("Forbidden", false),
        Cause::TooLong => ("Too long", false),
        Cause::TooMany => ("Too many", false),
        Cause::Duplicate => ("Duplicate value", true),
        Cause::NotSupported => ("Unsupported value", true),
        _ => ("Invalid value", true),
    };
    let shown = value.into().filter(|_| shows_value).map(shorten).unwrap_or_default();
    let parts: Vec<&str> = [heading, &shown, detail].into_iter().filter(|part| !part.is_empty()).collect();
    FieldError::new(shorten(&field), cause, parts.join(": "))
}

pub(crate) fn supported_values(values: impl IntoIterator<Item = impl Into<Value>>) -> String {
    let quoted: Vec<String> = values.into_iter().map(|value| Value::to_string(&value.into())).collect();
    format!("supported values: {}", quoted.join(", "))
}

pub(crate) fn dns_name_fault(text: &str) -> Option<&'static str> {
    (!is_dns_name(text)).then_some(if text.len() > 253 { "must be no more than 253 characters" } else { DNS_NAME })
}

pub(crate) fn label_value_fault(text: &str) -> Option<&'static str> {
    (!is_label_value(text)).then_some(if text.len() > 63 { TOO_LONG } else { LABEL_VALUE })
}

pub(crate) fn path_segment_fault(text: &str) -> Option<&'static str> {
    text.contains('/').then_some("may not contain '/'").or(text.contains('%').then_some("may not contain '%'"))
}

pub(crate) fn qualified_name_fault(text: &str) -> Option<String> {
    let (prefix, name) = text.split_once('/').map_or((None, text), |(prefix, name)| (Some(prefix), name));
    (!is_qualified_name(text)).then(|| match prefix.and_then(dns_name_fault) {
        _ if name.contains('/') => format!(
            "a qualified name {NAME_PART} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
        ),
        Some(fault) => format!("prefix part {fault}"),
        None => format!("name part {}", if name.len() > 63 { TOO_LONG } else { NAME_PART }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_their_forms() {
        assert!(is_dns_name("a.b-c.d") && is_dns_name("0"));
        assert!(!is_dns_name("") && !is_dns_name("a..b") && !is_dns_name("A") && !is_dns_name(&"a".repeat(254)));
        assert!(is_qualified_name("shop.example/Part_1") && is_qualified_name("tier"));
        assert!(!is_qualified_name("shop.example/") && !is_qualified_name("-tier") && !is_qualified_name("a/b/c"));
        assert!(is_label_value("") && !is_label_value("a b") && !is_label_value(&"a".repeat(64)));
    }
}
