//! Named string formats: `format.dns1123Label().validate(name)`.

use super::Row;
use crate::cost::Cost::*;
use crate::formats;
use crate::value::Value;

#[derive(Debug)]
pub(crate) struct NamedFormat {
    pub(crate) name: &'static str,
    is_valid: fn(&str) -> bool,
    /// What a valid text looks like, for the message that `validate` returns.
    rule: &'static str,
}

const LABEL: &str = "at most 63 lower case letters, digits and '-', with a letter or digit at both ends";
const SUBDOMAIN: &str = "at most 253 lower case letters, digits, '-' and '.', with a letter or digit around each '.'";
const OLD_LABEL: &str = "at most 63 lower case letters, digits and '-', with a letter first and no '-' at the end";
const PREFIX: &str = "a name prefix of lower case letters, digits and '-'";
const QUALIFIED: &str = "a name of at most 63 letters, digits, '-', '_' and '.', after a domain and '/' if it has one";
const LABEL_VALUE: &str = "empty, or at most 63 letters, digits, '-', '_' and '.', with a letter or digit at both ends";

static NAMED: [NamedFormat; 13] = [
    NamedFormat { name: "dns1123Label", is_valid: formats::is_label, rule: LABEL },
    NamedFormat { name: "dns1123Subdomain", is_valid: formats::is_subdomain, rule: SUBDOMAIN },
    NamedFormat { name: "dns1035Label", is_valid: formats::is_old_label, rule: OLD_LABEL },
    NamedFormat { name: "dns1123LabelPrefix", is_valid: |text| formats::is_label(&completed(text)), rule: PREFIX },
    NamedFormat {
        name: "dns1123SubdomainPrefix",
        is_valid: |text| formats::is_subdomain(&completed(text)),
        rule: PREFIX,
    },
    NamedFormat { name: "dns1035LabelPrefix", is_valid: |text| formats::is_old_label(&completed(text)), rule: PREFIX },
    NamedFormat { name: "qualifiedName", is_valid: formats::is_qualified_name, rule: QUALIFIED },
    NamedFormat { name: "labelValue", is_valid: formats::is_label_value, rule: LABEL_VALUE },
    NamedFormat { name: "uri", is_valid: formats::is_uri, rule: "a URI" },
    NamedFormat { name: "uuid", is_valid: formats::is_uuid, rule: "a UUID" },
    NamedFormat { name: "byte", is_valid: formats::is_base64, rule: "bytes in Base64" },
    NamedFormat { name: "date", is_valid: formats::is_date, rule: "a date such as 2024-02-29" },
    NamedFormat { name: "datetime", is_valid: formats::is_date_time, rule: "a time such as 2024-02-29T12:30:45Z" },
];

pub(super) const FORMATS: &[Row] = &[
    ("format.dns1123Label() -> format", Fixed, |_| Ok(Value::Format(&NAMED[0]))),
    ("format.dns1123Subdomain() -> format", Fixed, |_| Ok(Value::Format(&NAMED[1]))),
    ("format.dns1035Label() -> format", Fixed, |_| Ok(Value::Format(&NAMED[2]))),
    ("format.dns1123LabelPrefix() -> format", Fixed, |_| Ok(Value::Format(&NAMED[3]))),
    ("format.dns1123SubdomainPrefix() -> format", Fixed, |_| Ok(Value::Format(&NAMED[4]))),
    ("format.dns1035LabelPrefix() -> format", Fixed, |_| Ok(Value::Format(&NAMED[5]))),
    ("format.qualifiedName() -> format", Fixed, |_| Ok(Value::Format(&NAMED[6]))),
    ("format.labelValue() -> format", Fixed, |_| Ok(Value::Format(&NAMED[7]))),
    ("format.uri() -> format", Fixed, |_| Ok(Value::Format(&NAMED[8]))),
    ("format.uuid() -> format", Fixed, |_| Ok(Value::Format(&NAMED[9]))),
    ("format.byte() -> format", Fixed, |_| Ok(Value::Format(&NAMED[10]))),
    ("format.date() -> format", Fixed, |_| Ok(Value::Format(&NAMED[11]))),
    ("format.datetime() -> format", Fixed, |_| Ok(Value::Format(&NAMED[12]))),
    ("format.named(string) -> optional<format>", Fixed, |a| {
        let name = a.text(0)?;
        let format = NAMED.iter().find(|format| format.name == name);
        Ok(format.map_or(Value::Optional(None), |format| Value::some(Value::Format(format))))
    }),
    // Returns what is wrong, and no value for a valid text.
    ("(format).validate(string) -> optional<list<string>>", Validate, |a| {
        let (format, text) = (a.format(0)?, a.text(1)?);
        a.budget.spend(text.len() as u64)?;
        if (format.is_valid)(text) {
            return Ok(Value::Optional(None));
        }
        Ok(Value::some(Value::list(vec![Value::text(format!("must be {}", format.rule))])))
    }),
];

/// A prefix may end with `-`, because more follows.
fn completed(prefix: &str) -> String {
    prefix.strip_suffix('-').map_or_else(|| prefix.to_owned(), |start| format!("{start}a"))
}
