//! String formats that rules and schemas refer to by name.

use std::net::{Ipv4Addr, Ipv6Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::value::network::Cidr;
use crate::value::url::Url;
use crate::value::{quantity, time};

/// Returns the canonical form of a Kubernetes quantity, or `None` if `text` is not a quantity.
///
/// ```
/// assert_eq!(microcluster_rules::formats::canonical_quantity("0.5").as_deref(), Some("500m"));
/// ```
pub fn canonical_quantity(text: &str) -> Option<String> {
    quantity::canonical(text)
}

/// Returns a Kubernetes quantity in billionths, or `None` if `text` is not a quantity.
///
/// ```
/// assert_eq!(microcluster_rules::formats::quantity_nanos("500m"), Some(500_000_000));
/// ```
pub fn quantity_nanos(text: &str) -> Option<i128> {
    quantity::Quantity::parse(text).map(quantity::Quantity::nanos)
}

/// Returns the validator for a schema `format`, or `None` if the format is not validated.
///
/// ```
/// let is_uuid = microcluster_rules::formats::by_name("uuid").unwrap();
/// assert!(is_uuid("5a3c0f5e-1111-4222-8333-abcdefabcdef"));
/// assert!(microcluster_rules::formats::by_name("colour").is_none());
/// ```
pub fn by_name(name: &str) -> Option<fn(&str) -> bool> {
    Some(match name.replace('-', "").as_str() {
        "bsonobjectid" => |text| text.len() == 24 && is_hexadecimal(text),
        "uri" => is_uri,
        "email" => is_email,
        "hostname" => is_hostname,
        "ipv4" => |text| text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => |text| text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => |text| Cidr::parse(text).is_some(),
        "mac" => is_mac,
        "uuid" => is_uuid,
        "uuid3" => |text| is_uuid_of_version(text, '3'),
        "uuid4" => |text| is_uuid_of_version(text, '4'),
        "uuid5" => |text| is_uuid_of_version(text, '5'),
        "isbn" => |text| is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10,
        "isbn13" => is_isbn13,
        "creditcard" => is_credit_card,
        "ssn" => is_ssn,
        "hexcolor" => is_hex_colour,
        "rgbcolor" => is_rgb_colour,
        "byte" => is_base64,
        "date" => is_date,
        "datetime" => is_date_time,
        "duration" => |text| time::Duration::from_field(text).is_some(),
        "k8sshortname" => is_label,
        "k8slongname" => is_subdomain,
        _ => return None,
    })
}

/// `2024-02-29`.
pub(crate) fn is_date(text: &str) -> bool {
    time::date(text).is_some()
}

/// `2024-02-29T12:30:45Z`, with any offset and fraction of a second.
pub(crate) fn is_date_time(text: &str) -> bool {
    time::Timestamp::parse(&text.to_ascii_uppercase()).is_some()
}

pub(crate) fn is_base64(text: &str) -> bool {
    !text.is_empty() && BASE64.decode(text).is_ok()
}

pub(crate) fn is_uri(text: &str) -> bool {
    Url::parse(text).is_some()
}

/// 32 hexadecimal digits. The hyphens may be left out.
pub(crate) fn is_uuid(text: &str) -> bool {
    uuid_digits(text).is_some()
}

fn is_uuid_of_version(text: &str, version: char) -> bool {
    let variant = |digits: &str| version == '3' || digits[16..].starts_with(['8', '9', 'a', 'b', 'A', 'B']);
    uuid_digits(text).is_some_and(|digits| digits[12..].starts_with(version) && variant(&digits))
}

fn uuid_digits(text: &str) -> Option<String> {
    let mut rest = text;
    let mut digits = String::with_capacity(32);
    for length in [8, 4, 4, 4, 12] {
        rest = if digits.is_empty() { rest } else { rest.strip_prefix('-').unwrap_or(rest) };
        digits.push_str(rest.get(..length).filter(|part| is_hexadecimal(part))?);
        rest = &rest[length..];
    }
    rest.is_empty().then_some(digits)
}

fn is_hexadecimal(text: &str) -> bool {
    text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// The label of a DNS name (RFC 1123), in lower case.
pub fn is_label(text: &str) -> bool {
    text.len() <= 63 && !text.contains('.') && is_subdomain(text)
}

/// A DNS name (RFC 1123), in lower case. Its labels may have any length.
pub fn is_subdomain(text: &str) -> bool {
    let is_allowed = |next: u8| next.is_ascii_lowercase() || next.is_ascii_digit() || next == b'-';
    let is_part = |part: &str| !part.starts_with('-') && !part.ends_with('-') && part.bytes().all(is_allowed);
    text.len() <= 253 && text.split('.').all(|part| !part.is_empty() && is_part(part))
}

/// The label of a DNS name that begins with a letter (RFC 1035).
pub fn is_old_label(text: &str) -> bool {
    is_label(text) && text.starts_with(|first: char| first.is_ascii_lowercase())
}

/// `name`, or `example.org/name`.
pub fn is_qualified_name(text: &str) -> bool {
    let (domain, name) = text.split_once('/').map_or((None, text), |(domain, name)| (Some(domain), name));
    domain.is_none_or(is_subdomain) && !name.is_empty() && is_label_value(name)
}

/// The value of a label of an object.
pub fn is_label_value(text: &str) -> bool {
    let ends = |end: Option<char>| end.is_none_or(|end| end.is_ascii_alphanumeric());
    text.len() <= 63
        && ends(text.chars().next())
        && ends(text.chars().next_back())
        && text.bytes().all(|next| next.is_ascii_alphanumeric() || b"-_.".contains(&next))
}

/// A name of labels with letters of any alphabet. A name with dots ends in letters.
fn is_hostname(text: &str) -> bool {
    let mut labels = text.split('.').rev();
    let last = labels.next().unwrap_or_default();
    let letters = last.chars().count() > 1 && last.chars().all(char::is_alphabetic);
    let is_label = |label: &str| {
        let inside = |next: char| next == '-' || next.is_alphanumeric() || !next.is_ascii();
        (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-') && label.chars().all(inside)
    };
    text.len() <= 255 && is_label(last) && (letters || !text.contains('.')) && labels.all(is_label)
}

/// `ann@example.org`, or `Ann <ann@example.org>`.
fn is_email(text: &str) -> bool {
    let bracketed = text.strip_suffix('>').and_then(|text| text.rsplit_once('<'));
    let address = bracketed.map_or(text, |(_name, address)| address);
    let is_word = |next: char| next.is_alphanumeric() || !next.is_ascii() || "!#$%&'*+-/=?^_`{|}~".contains(next);
    let are_words = |text: &str| text.split('.').all(|word| !word.is_empty() && word.chars().all(is_word));
    address.rsplit_once('@').is_some_and(|(user, domain)| {
        let quoted =
            user.len() > 2 && user.starts_with('"') && user.ends_with('"') && !user[1..user.len() - 1].contains('"');
        (quoted || are_words(user)) && are_words(domain)
    })
}

/// 6, 8 or 20 bytes: `01:23:45:67:89:ab`, the same with `-`, or `0123.4567.89ab`.
fn is_mac(text: &str) -> bool {
    let parts = |separator: char, length: usize| {
        let parts: Vec<_> = text.split(separator).collect();
        let valid = parts.iter().all(|part| part.len() == length && is_hexadecimal(part));
        valid && [6, 8, 20].contains(&(parts.len() * length / 2))
    };
    parts(':', 2) || parts('-', 2) || parts('.', 4)
}

/// The digits of a number that people write with spaces and hyphens.
fn digits(text: &str) -> Option<Vec<u32>> {
    text.chars().filter(|next| !matches!(next, ' ' | '-')).map(|next| next.to_digit(10)).collect()
}

fn is_isbn10(text: &str) -> bool {
    let (number, check) = text.strip_suffix(['X', 'x']).map_or((text, None), |number| (number, Some(10)));
    digits(number).is_some_and(|mut digits| {
        digits.extend(check);
        digits.len() == 10 && digits.iter().zip(1..).map(|(digit, weight)| digit * weight).sum::<u32>() % 11 == 0
    })
}

fn is_isbn13(text: &str) -> bool {
    let Some(digits) = digits(text) else { return false };
    let sum: u32 = digits.iter().zip([1_u32, 3].into_iter().cycle()).map(|(digit, weight)| digit * weight).sum();
    digits.len() == 13 && sum.is_multiple_of(10)
}

/// The Luhn checksum.
fn is_credit_card(text: &str) -> bool {
    let Some(digits) = digits(text) else { return false };
    let products = digits.iter().rev().zip([1_u32, 2].into_iter().cycle()).map(|(digit, weight)| digit * weight);
    let sum: u32 = products.map(|product: u32| product / 10 + product % 10).sum();
    (13..=16).contains(&digits.len()) && sum.is_multiple_of(10)
}

/// `123-45-6789`. Spaces may replace the hyphens, or nothing.
fn is_ssn(text: &str) -> bool {
    digits(text).is_some_and(|digits| digits.len() == 9)
        && text.len() <= 11
        && text.char_indices().all(|(offset, next)| next.is_ascii_digit() || matches!(offset, 3 | 5 | 6))
}

fn is_hex_colour(text: &str) -> bool {
    let digits = text.strip_prefix('#').unwrap_or(text);
    matches!(digits.len(), 3 | 6) && is_hexadecimal(digits)
}

/// `rgb(255, 255, 255)`.
fn is_rgb_colour(text: &str) -> bool {
    let parts = text.strip_prefix("rgb(").and_then(|text| text.strip_suffix(')'));
    parts.is_some_and(|parts| {
        let parts: Vec<_> = parts.split(',').map(|part| part.trim().parse::<u8>()).collect();
        parts.len() == 3 && parts.iter().all(Result::is_ok)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_formats() {
        let cases = [
            ("uuid4", "5a3c0f5e-1111-4222-8333-abcdefabcdef", "5a3c0f5e-1111-3222-8333-abcdefabcdef"),
            ("uuid", "5a3c0f5e111142228333abcdefabcdef", "5a3c0f5e"),
            ("email", "ann@example.org", "me"),
            ("email", "Ann <ann@example.org>", "ann@"),
            ("hostname", "a-host.example.org", "a_b!"),
            ("ipv4", "10.0.0.1", "10.0.0.256"),
            ("ipv6", "::1", "10.0.0.1"),
            ("cidr", "10.0.0.0/8", "10.0.0.0/33"),
            ("mac", "01:23:45:67:89:ab", "01:23"),
            ("isbn", "0321751043", "0321751044"),
            ("isbn13", "978-0321751041", "978-0321751042"),
            ("creditcard", "4111 1111 1111 1111", "4111 1111 1111 1112"),
            ("ssn", "123-45-6789", "1234-5-6789"),
            ("hexcolor", "#ffffff", "#ffff"),
            ("rgbcolor", "rgb(255, 0, 1)", "rgb(256, 0, 1)"),
            ("byte", "aGk=", "a?"),
            ("date", "2024-02-29", "2023-02-29"),
            ("date-time", "2024-02-29T12:00:00.123+02:00", "29.02.2024"),
            ("duration", "5 minutes", "soon"),
            ("uri", "https://example.org/", "://"),
            ("k8s-short-name", "a-1", "a.1"),
            ("k8s-long-name", "a.1", "a..1"),
            ("bsonobjectid", "0123456789abcdef01234567", "größe-größe-größe-größe"),
        ];
        for (name, good, bad) in cases {
            let is_valid = by_name(name).unwrap();
            assert!(is_valid(good), "{name}: {good}");
            assert!(!is_valid(bad), "{name}: {bad}");
            assert!(!is_valid("ß\u{0}é-é.é:é"), "{name}");
        }
    }
}
