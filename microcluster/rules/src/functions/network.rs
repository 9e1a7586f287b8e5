//! IP addresses and networks.

use super::Row;
use crate::EvaluationError;
use crate::cost::Cost::*;
use crate::value::Value;
use crate::value::network::{Cidr, is_global_unicast, is_link_local_multicast, is_link_local_unicast, parse_ip};

pub(super) const ADDRESSES: &[Row] = &[
    ("isIP(string) -> bool", Read, |a| Ok(Value::Bool(parse_ip(a.text(0)?).is_some()))),
    ("ip(string) -> ip", Read, |a| ip(a.text(0)?).map(Value::Ip)),
    ("ip.isCanonical(string) -> bool", Read, |a| Ok(Value::Bool(ip(a.text(0)?)?.to_string() == a.text(0)?))),
    ("(ip).family() -> int", Fixed, |a| Ok(Value::Int(if a.ip(0)?.is_ipv4() { 4 } else { 6 }))),
    ("(ip).isUnspecified() -> bool", Fixed, |a| Ok(Value::Bool(a.ip(0)?.is_unspecified()))),
    ("(ip).isLoopback() -> bool", Fixed, |a| Ok(Value::Bool(a.ip(0)?.is_loopback()))),
    ("(ip).isLinkLocalMulticast() -> bool", Fixed, |a| Ok(Value::Bool(is_link_local_multicast(a.ip(0)?)))),
    ("(ip).isLinkLocalUnicast() -> bool", Fixed, |a| Ok(Value::Bool(is_link_local_unicast(a.ip(0)?)))),
    ("(ip).isGlobalUnicast() -> bool", Fixed, |a| Ok(Value::Bool(is_global_unicast(a.ip(0)?)))),
];

pub(super) const NETWORKS: &[Row] = &[
    ("isCIDR(string) -> bool", Read, |a| Ok(Value::Bool(Cidr::parse(a.text(0)?).is_some()))),
    ("cidr(string) -> cidr", Read, |a| cidr(a.text(0)?).map(Value::Cidr)),
    ("(cidr).containsIP(ip) -> bool", Fixed, |a| Ok(Value::Bool(a.cidr(0)?.contains(a.ip(1)?)))),
    ("(cidr).containsIP(string) -> bool", Fixed, |a| Ok(Value::Bool(a.cidr(0)?.contains(ip(a.text(1)?)?)))),
    ("(cidr).containsCIDR(cidr) -> bool", Fixed, |a| Ok(Value::Bool(a.cidr(0)?.contains_network(a.cidr(1)?)))),
    ("(cidr).containsCIDR(string) -> bool", Fixed, |a| Ok(Value::Bool(a.cidr(0)?.contains_network(cidr(a.text(1)?)?)))),
    ("(cidr).ip() -> ip", Fixed, |a| Ok(Value::Ip(a.cidr(0)?.ip))),
    ("(cidr).masked() -> cidr", Fixed, |a| Ok(Value::Cidr(a.cidr(0)?.masked()))),
    ("(cidr).prefixLength() -> int", Fixed, |a| Ok(Value::Int(a.cidr(0)?.prefix.into()))),
];

fn ip(text: &str) -> Result<std::net::IpAddr, EvaluationError> {
    parse_ip(text).ok_or_else(|| EvaluationError::invalid(format!("'{text:.40}' is no IP address")))
}

fn cidr(text: &str) -> Result<Cidr, EvaluationError> {
    Cidr::parse(text).ok_or_else(|| EvaluationError::invalid(format!("'{text:.40}' is not a valid CIDR")))
}
