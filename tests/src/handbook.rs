//! Compiles and runs the programs in the handbook. They are tested here because the packages of the
//! crates lack the handbook.

#[doc = include_str!("../../doc/inventory.md")]
struct Inventory;
#[doc = include_str!("../../doc/product.md")]
struct Product;
#[doc = include_str!("../../doc/modules.md")]
struct Modules;
#[doc = include_str!("../../doc/resources.md")]
struct Resources;
#[doc = include_str!("../../doc/controllers.md")]
struct Controllers;
#[doc = include_str!("../../doc/envtest.md")]
struct Envtest;
#[doc = include_str!("../../doc/hooks.md")]
struct Hooks;
#[doc = include_str!("../../doc/jobs.md")]
struct Jobs;
#[doc = include_str!("../../doc/servers.md")]
struct Servers;
#[doc = include_str!("../../doc/database.md")]
struct Database;
#[doc = include_str!("../../doc/changes.md")]
struct Changes;
#[doc = include_str!("../../doc/client.md")]
struct Client;
#[doc = include_str!("../../doc/from-go.md")]
struct FromGo;
#[doc = include_str!("../../doc/command-line.md")]
struct CommandLine;
