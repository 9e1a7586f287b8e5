//! Two additional servers, one for each kind of certificate.
//!
//! Neither has an address in the code, so that several members can share a machine. Each stays closed until an operator
//! runs `microctl servers set NAME=ADDRESS`. To give one a default, write `Server::listen("0.0.0.0:8443")`.

use microcluster::{Access, Builder, Endpoint, Json, Name, Resources, Server, State, action, metrics};

pub(crate) fn add(builder: Builder) -> Builder {
    // Without `Access::Open`, only members could call these routes.
    let name = Endpoint::new("name").get(action(name_show).access(Access::Open));
    let metrics = Endpoint::new("metrics").get(metrics().access(Access::Open));
    builder
        // Falls back to the cluster certificate, which is the same on all members.
        .server("public", Server::without_address().resources(Resources::at("1.0").endpoint(name)))
        // Presents `certificates/metrics.crt`, which each member generates.
        .server(
            "metrics",
            Server::without_address().dedicated_certificate().resources(Resources::at("").endpoint(metrics)),
        )
}

/// GET `/1.0/name`: the name of this member.
async fn name_show(state: State) -> Json<Option<Name>> {
    Json(state.name())
}
