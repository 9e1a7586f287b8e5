//! Tests hypercloud on in-process members.
#![allow(clippy::unwrap_used)]

mod buckets;
mod claims;
mod faults;
mod live;
mod quotas;
mod routes;
mod tenants;
mod usages;
mod year;
