//! Syntax checks for names, labels and annotations.

/// A part of a host name: small letters, digits, hyphens.
pub(crate) fn is_dns_label(text: &str) -> bool {
    text.len() <= 63 && is_part(text, |character| matches!(character, b'a'..=b'z' | b'0'..=b'9'), |c| c == b'-')
}

/// A host name: labels with dots between them.
pub(crate) fn is_dns_name(text: &str) -> bool {
    let is_label = |text: &str| is_part(text, |c| matches!(c, b'a'..=b'z' | b'0'..=b'9'), |c| c == b'-');
    text.len() <= 253 && text.split('.').all(is_label)
}

/// The key of a label or an annotation: a name, perhaps after a domain and a slash.
pub(crate) fn is_qualified_name(text: &str) -> bool {
    let (domain, name) = match text.split_once('/') {
        Some((domain, name)) => (Some(domain), name),
        None => (None, text),
    };
    domain.is_none_or(is_dns_name) && !name.is_empty() && is_label_value(name)
}

/// The value of a label. It can be empty.
pub(crate) fn is_label_value(text: &str) -> bool {
    let is_inner = |character| matches!(character, b'-' | b'_' | b'.');
    text.is_empty() || (text.len() <= 63 && is_part(text, |character| character.is_ascii_alphanumeric(), is_inner))
}

/// Whether the text begins and ends with an outer character, and has only outer and inner ones.
fn is_part(text: &str, is_outer: impl Fn(u8) -> bool, is_inner: impl Fn(u8) -> bool) -> bool {
    let bytes = text.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else { return false };
    is_outer(*first) && is_outer(*last) && bytes.iter().all(|byte| is_outer(*byte) || is_inner(*byte))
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
