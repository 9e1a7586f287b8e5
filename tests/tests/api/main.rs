//! API tests against real daemons: access control, invalid input, and compatibility with clients of the Go daemon.

mod access;
mod access_of_users;
mod audit;
mod certificates;
mod config;
mod contract;
mod control;
mod go_clients;
mod hardening;
mod http;
mod idempotency;
mod kubernetes;
mod languages;
mod limit_flags;
mod log;
mod mistakes;
mod openapi;
mod query;
mod ready;
mod sql;
mod sql_load;
mod sql_prompt;
mod target;
mod terminal;
mod tokens;
mod users;
