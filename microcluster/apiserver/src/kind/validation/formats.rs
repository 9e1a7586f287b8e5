//! The string formats that the tables refer to by name.

use std::net::IpAddr;

use jiff::tz::TimeZone;

use crate::wire::name_syntax::{is_dns_label, is_dns_name, is_label_value, is_qualified_name};

/// The fields of a cron schedule: the lowest value, the highest, and the names of the values from the lowest on.
const CRON_FIELDS: [(u32, u32, &str); 5] = [
    (0, 59, ""),
    (0, 23, ""),
    (1, 31, ""),
    (1, 12, "jan feb mar apr may jun jul aug sep oct nov dec"),
    (0, 6, "sun mon tue wed thu fri sat"),
];
const CRON_MACROS: [&str; 7] = ["@annually", "@daily", "@hourly", "@midnight", "@monthly", "@weekly", "@yearly"];

pub(super) fn by_name(name: &str) -> Option<fn(&str) -> bool> {
    Some(match name {
        "cidr" => is_cidr,
        "cron" => is_cron,
        "dns-label" => is_dns_label,
        "dns-name" => is_dns_name,
        "ip" => |text| parse_ip(text).is_some(),
        "label-value" => is_label_value,
        "port-name" => is_port_name,
        "qualified-name" => is_qualified_name,
        // The database finds a zone in any case, but Kubernetes does not.
        "time-zone" => |text| TimeZone::get(text).is_ok_and(|zone| zone.iana_name() == Some(text)),
        _ => return None,
    })
}

/// A service name of RFC 6335, in lower case.
fn is_port_name(text: &str) -> bool {
    text.len() <= 15 && is_dns_label(text) && !text.contains("--") && text.contains(char::is_alphabetic)
}

/// Kubernetes accepts leading zeros in IPv4 addresses.
fn parse_ip(text: &str) -> Option<IpAddr> {
    text.parse().ok().or_else(|| {
        let octets: Option<Vec<u8>> = text.split('.').map(|part| number(part)?.try_into().ok()).collect();
        <[u8; 4]>::try_from(octets?).ok().map(IpAddr::from)
    })
}

fn is_cidr(text: &str) -> bool {
    let Some((address, length)) = text.split_once('/') else { return false };
    parse_ip(address).zip(number(length)).is_some_and(|(ip, length)| length <= if ip.is_ipv4() { 32 } else { 128 })
}

fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

fn is_cron(text: &str) -> bool {
    if let Some(interval) = text.strip_prefix("@every ") {
        return is_interval(interval.strip_prefix(['+', '-']).unwrap_or(interval));
    }
    let fields: Vec<&str> = text.split_whitespace().collect();
    let is_valid = |(field, limits): (&&str, _)| field.split(',').all(|part| is_cron_range(part, limits));
    CRON_MACROS.contains(&text) || fields.len() == CRON_FIELDS.len() && fields.iter().zip(CRON_FIELDS).all(is_valid)
}

/// `*`, `?`, a value or a range, optionally with a step. Kubernetes ignores an empty part of a list.
fn is_cron_range(text: &str, (lowest, highest, names): (u32, u32, &str)) -> bool {
    let (range, step) = text.split_once('/').unwrap_or((text, "1"));
    let value = |text: &str| {
        let named = (lowest..).zip(names.split_whitespace()).find(|(_, name)| name.eq_ignore_ascii_case(text));
        named.map(|(value, _)| value).or_else(|| text.parse().ok()).filter(|value| (lowest..=highest).contains(value))
    };
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let is_range = ["*", "?"].contains(&first) || value(first).zip(value(last)).is_some_and(|(from, to)| from <= to);
    text.is_empty() || is_range && step.parse().is_ok_and(|step: u32| step > 0)
}

/// A duration such as `1h30m`.
fn is_interval(text: &str) -> bool {
    let is_digit = |next: char| next.is_ascii_digit() || next == '.';
    let mut units = text.split(is_digit).filter(|unit| !unit.is_empty());
    text.starts_with(is_digit)
        && (text == "0" || !text.ends_with(is_digit))
        && units.all(|unit| ["h", "m", "s", "ms", "us", "µs", "ns"].contains(&unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_accept_and_reject() {
        let cases: [(&str, &[&str], &[&str]); 5] = [
            (
                "cron",
                &[
                    "*/5 0-23/2 ? JAN,jul mon-fri",
                    "5/10 * 31 12 0",
                    "+5 * * * *",
                    "@daily",
                    "@every 1h30m",
                    "@every -0",
                ],
                &["", "0 0 * * * *", "60 * * * *", "* * 0 * *", "* * * * 7", "5-1 * * * *", "*/0 * * * *", "@every 5"],
            ),
            ("time-zone", &["UTC", "Etc/UTC", "Europe/Paris"], &["", "Local", "europe/paris", "Europe/Nowhere"]),
            ("ip", &["10.0.0.1", "010.0.0.1", "fd00::1"], &["", "10.0.0", "10.0.0.256", "10.0.0.+1"]),
            ("cidr", &["10.0.0.1/8", "::/128"], &["10.0.0.1", "10.0.0.0/33"]),
            ("port-name", &["http", "9p", "a-b"], &["8080", "a--b", "HTTP", "prometheus-metrics"]),
        ];
        for (name, valid, invalid) in cases {
            let is_valid = by_name(name).unwrap();
            valid.iter().for_each(|text| assert!(is_valid(text), "{name}: {text}"));
            invalid.iter().for_each(|text| assert!(!is_valid(text), "{name}: {text}"));
        }
    }
}
