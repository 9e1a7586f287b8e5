//! Runs the handbook's Rust examples as doctests. They are tested here because the crates' packages do not include the
//! handbook.

#[doc = include_str!("../../README.md")]
struct Readme;
#[doc = include_str!("../../doc/clients.md")]
struct Clients;
#[doc = include_str!("../../doc/concepts.md")]
struct Concepts;
#[doc = include_str!("../../doc/controllers.md")]
struct Controllers;
#[doc = include_str!("../../doc/database.md")]
struct Database;
#[doc = include_str!("../../doc/endpoints.md")]
struct Endpoints;
#[doc = include_str!("../../doc/feeds.md")]
struct Feeds;
#[doc = include_str!("../../doc/from-go.md")]
struct FromGo;
#[doc = include_str!("../../doc/hooks.md")]
struct Hooks;
#[doc = include_str!("../../doc/jobs.md")]
struct Jobs;
#[doc = include_str!("../../doc/machines.md")]
struct Machines;
#[doc = include_str!("../../doc/migrations.md")]
struct Migrations;
#[doc = include_str!("../../doc/monitoring.md")]
struct Monitoring;
#[doc = include_str!("../../doc/packaging.md")]
struct Packaging;
#[doc = include_str!("../../doc/porting.md")]
struct Porting;
#[doc = include_str!("../../doc/resources.md")]
struct Resources;
#[doc = include_str!("../../doc/retries.md")]
struct Retries;
#[doc = include_str!("../../doc/servers.md")]
struct Servers;
#[doc = include_str!("../../doc/sql.md")]
struct Sql;
#[doc = include_str!("../../doc/testing.md")]
struct Testing;
#[doc = include_str!("../../doc/tutorial.md")]
struct Tutorial;
#[doc = include_str!("../../doc/users.md")]
struct Users;
