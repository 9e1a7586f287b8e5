//! Parses the constraints on a value other than its type.

use microcluster_rules::formats;

use super::keywords::{LocatedSchema, Reader};
use super::node::{Bound, Choices, Format, Limits, SchemaType, Sizes};

pub(super) fn read(reader: &mut Reader, source: LocatedSchema<'_>, kind: Option<SchemaType>) -> Limits {
    let mut sizes =
        |least: &str, most: &str| Sizes { least: reader.size(source, least), most: reader.size(source, most) };
    Limits {
        length: sizes("minLength", "maxLength"),
        items: sizes("minItems", "maxItems"),
        properties: sizes("minProperties", "maxProperties"),
        minimum: bound(reader, source, "minimum", "exclusiveMinimum"),
        maximum: bound(reader, source, "maximum", "exclusiveMaximum"),
        multiple_of: reader.number(source, "multipleOf").filter(|factor| *factor > 0.0),
        choices: source.keywords.contains_key("enum").then(|| Choices::new(reader.array(source, "enum"))),
        format: reader.text(source, "format").map(|name| format(name, kind)),
        pattern: reader.pattern(source, "pattern"),
        required: reader.texts(source, "required"),
        ..Limits::default()
    }
}

/// `None` for limits that allow everything: most values have no others.
pub(super) fn used(limits: Limits) -> Option<Box<Limits>> {
    let sizes = [limits.length, limits.items, limits.properties];
    let used = limits.choices.is_some()
        || limits.format.is_some()
        || limits.pattern.is_some()
        || limits.minimum.is_some()
        || limits.maximum.is_some()
        || limits.multiple_of.is_some()
        || limits.not.is_some()
        || sizes.iter().any(|sizes| sizes.least.is_some() || sizes.most.is_some())
        || !limits.required.is_empty()
        || !(limits.all_of.is_empty() && limits.any_of.is_empty() && limits.one_of.is_empty());
    used.then(|| Box::new(limits))
}

fn bound(reader: &mut Reader, source: LocatedSchema<'_>, keyword: &str, exclusive: &str) -> Option<Bound> {
    let exclusive = reader.flag(source, exclusive);
    reader.number(source, keyword).map(|value| Bound { value, exclusive })
}

/// Formats of texts are checked for texts, and `int32` for numbers. Unknown formats are not checked.
fn format(name: &str, kind: Option<SchemaType>) -> Format {
    let is_text = matches!(kind, None | Some(SchemaType::String));
    Format { name: name.into(), is_valid: if is_text { formats::by_name(name) } else { None } }
}
