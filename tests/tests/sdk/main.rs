//! SDK tests on in-process clusters: an application's servers, resources, handlers and hooks.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod answers;
mod app;
mod compared;
mod compiler_messages;
mod connect;
mod feeds;
mod from_go;
mod hooks_killed;
mod jobs;
mod layers;
mod modules;
mod observe;
mod plain_http;
mod presence;
mod refused;
mod resources;
mod restore;
mod servers;
mod silent;
mod stop;
mod testing;
mod two_members;
mod uncertain;
mod users;
mod websockets;
