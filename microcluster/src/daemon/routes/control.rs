//! Handlers for bootstrap, join and shutdown.

mod repeated_init;

use microcluster_client::{BootstrapOptions, ControlRequest, Empty, ShutdownReport, ShutdownRequest};

use self::repeated_init::{in_progress, wait_until_free};
use crate::api::core_action::{CONTROL_BODY_MAX, Chapter, Route, post};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{BothBodies, StrictBody};
use crate::error::{Error, Result};
use crate::membership::changes::StopIntent;
use crate::membership::join::token_encoding::JoinToken;
use crate::membership::local::dns::Advertised;
use crate::state::{InitError, InitRequest, InitialRestore, LifecycleError, State};
use crate::users::FirstAdminCredential;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Control.routes([
        post("/core/control", "Bootstrap a cluster or join one", daemon_initialise)
            .on_socket()
            .allowed_before_init()
            .body_limit(CONTROL_BODY_MAX)
            .details(
                "Set either `bootstrap` or `join_token`, along with the new member's name and its `address` or `host`. \
                 The daemon responds once it is a member. After an error it is not a member and can be initialised \
                 again.",
            )
            .fails(
                400,
                "The name, the address or the token is missing or invalid, or the leader cannot connect to the \
                 address.",
            )
            .fails(
                403,
                "The token has expired or is for another name, or the server at its address belongs to another \
                 cluster.",
            )
            .fails(404, "The cluster does not know the token: it was used or revoked.")
            .fails(409, "The daemon is already initialised, the name or address is in use, or the versions differ.")
            .fails(412, "The daemon has that name in another cluster than the one that issued the token.")
            .fails(
                503,
                "No member is reachable, the daemon is busy, or it cannot confirm that it is still a member. Nothing \
                 was changed.",
            )
            .fails(504, "The join is still in progress, or its outcome is unknown."),
        post("/core/control/shutdown", "Stop the daemon", daemon_shutdown)
            .on_socket()
            .allowed_before_init()
            .details("The daemon responds, shuts down gracefully and exits."),
        post("/core/control/stop", "Stop the daemon, and report on the quorum", daemon_stop)
            .on_socket()
            .allowed_before_init()
            .body_limit(CONTROL_BODY_MAX)
            .details("The daemon shuts down gracefully. It responds once it has passed its vote on or kept it.")
            .fails(409, "A quorum is required, and would not remain. The daemon keeps running.")
            .fails(504, "The daemon stops, but it is unknown whether a quorum remains."),
    ])
}

async fn daemon_initialise(
    state: State,
    BothBodies(request, options): BothBodies<ControlRequest, BootstrapOptions>,
) -> Result<ApiResponse<Empty>> {
    initialise(state, request, options, None).await.map(|()| EMPTY)
}

pub(crate) async fn initialise(
    state: State,
    mut request: ControlRequest,
    mut options: BootstrapOptions,
    restore: Option<InitialRestore>,
) -> Result<()> {
    wait_until_free(&state, &request).await?;
    if let Some(host) = &options.host {
        if request.address.is_some() {
            return Err(Error::bad_request(
                "address and host are both given; give the one that the members should use",
            ));
        }
        let advertised = Advertised::of(host, state.settings().listen, None).await.map_err(Error::bad_request)?;
        (request.address, options.host) = (Some(advertised.address), advertised.host);
    }
    let parsed = parse(request.clone(), options)?;
    let joins = parsed.token.is_some();
    match state.initialise(parsed, restore).await {
        Ok(()) => Ok(()),
        // Another request was faster.
        Err(InitError::NotNow(LifecycleError::Initialising) | InitError::AlreadyInitialised { .. }) => {
            wait_until_free(&state, &request).await?;
            Err(in_progress())
        }
        Err(e @ (InitError::NotNow(_) | InitError::StillJoining | InitError::Interrupted)) => Err(e.into()),
        // Clients of the Go daemon look for this text.
        Err(e) if joins => Err(Error::from(e).of("Failed to join cluster with the given join token")),
        Err(e) => Err(e.into()),
    }
}

/// The daemon responds, then stops.
async fn daemon_shutdown(state: State) -> Result<ApiResponse<Empty>> {
    state.shut_down().await?;
    Ok(EMPTY)
}

/// The daemon responds when it has stepped down.
async fn daemon_stop(
    state: State,
    StrictBody(request): StrictBody<ShutdownRequest>,
) -> Result<ApiResponse<ShutdownReport>> {
    let mut reports = None;
    if let Ok(node) = state.node() {
        let intent = StopIntent::new(request.keep_vote || state.settings().keeps_vote);
        if !request.require_quorum {
            node.membership.announce_stop(intent);
        } else if let ShutdownReport { loses_quorum: true, quorum_risks, .. } =
            node.graceful_stop.secure_quorum(intent).await?
        {
            let risks = if quorum_risks.is_empty() { String::new() } else { format!(": {}", quorum_risks.join(", ")) };
            return Err(Error::conflict(format!(
                "{} keeps running, because the cluster would have no quorum without its vote{risks}; see `microctl \
                 status`, or omit --require-quorum",
                node.name
            )));
        }
        reports = Some(node.graceful_stop.report.subscribe());
    }
    state.shut_down().await?;
    let report = async { reports?.wait_for(Option::is_some).await.ok()?.clone() }.await;
    // The daemon stops in any case, so this must not look like a rejection.
    let unknown = |reason| Error::new(http::StatusCode::GATEWAY_TIMEOUT, format!("cannot check the quorum: {reason}"));
    Ok(ApiResponse(report.transpose().map_err(unknown)?.unwrap_or_default()))
}

/// Checks that the request is complete and consistent.
fn parse(request: ControlRequest, options: BootstrapOptions) -> Result<InitRequest> {
    let certificate_names = options.certificate_names;
    let token = match (request.bootstrap, request.join_token.is_empty()) {
        (true, true) => None,
        (false, false) => Some(JoinToken::decode(request.join_token.expose()).map_err(Error::bad_request)?),
        (true, false) => {
            return Err(Error::bad_request(
                "bootstrap and join_token are both given; bootstrap a new cluster or join one, not both",
            ));
        }
        (false, true) => {
            return Err(Error::bad_request(
                "neither bootstrap nor join_token is given; bootstrap a new cluster or join one with a join token",
            ));
        }
    };
    if token.is_some() && !certificate_names.is_empty() {
        return Err(Error::bad_request(
            "certificate_names applies only to a bootstrap; a joining member uses the cluster's existing certificate",
        ));
    }
    if token.is_some() && options.built_in_ca {
        return Err(Error::bad_request(
            "built_in_ca applies only to a bootstrap; in a cluster, run `microctl certificates ca enable --ca-mode full`",
        ));
    }
    let cluster_name = options.cluster_name;
    if token.is_some() && cluster_name.is_some() {
        return Err(Error::bad_request(
            "cluster_name applies only to a bootstrap; rename a cluster with `microctl cluster settings --name`",
        ));
    }
    if token.is_none() && options.role.is_some_and(|role| role.never_votes) {
        return Err(Error::bad_request("the first member must vote; bootstrap another machine, and join this one"));
    }
    let owner = match &*options.owner {
        "" => None,
        _ if token.is_some() => {
            return Err(Error::bad_request(
                "an owner can be set only at bootstrap; add users to an existing cluster with `microctl users add`",
            ));
        }
        certificate => Some(FirstAdminCredential::parse(certificate)?),
    };
    let missing = |what: &str| Error::bad_request(format!("the {what} of the new member is missing"));
    let name = request.name.ok_or_else(|| missing("name"))?;
    let address = request.address.ok_or_else(|| missing("address"))?;
    let address = address.cluster().map_err(InitError::from)?;
    let (config, host, failure_domain) = (request.config, options.host, options.failure_domain);
    let is_unattended = false;
    Ok(InitRequest {
        name,
        address,
        host,
        config,
        token,
        certificate_names,
        has_built_in_ca: options.built_in_ca,
        cluster_name,
        owner,
        failure_domain,
        role: options.role,
        is_unattended,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fuzz::{almost, cases};

    #[test]
    fn a_request_must_be_complete() {
        let parsed = |json: &str| parse(serde_json::from_str(json).unwrap(), serde_json::from_str(json).unwrap());
        let rejected = |json: &str| parsed(json).unwrap_err();
        for (json, words) in [
            ("{}", "neither"),
            (r#"{"bootstrap":true,"role":{"never_votes":true}}"#, "must vote"),
            (r#"{"bootstrap":true,"address":"127.0.0.1:9001"}"#, "name"),
            (r#"{"bootstrap":true,"name":"c1"}"#, "address"),
            (r#"{"bootstrap":true,"name":"c1","address":"127.0.0.1:0"}"#, "port 0"),
            (r#"{"bootstrap":true,"join_token":"x"}"#, "both"),
            (r#"{"join_token":"x","name":"c1","address":"127.0.0.1:9001"}"#, "token"),
        ] {
            let error = rejected(json);
            assert_eq!(error.status(), 400, "{json}");
            assert!(error.message().contains(words), "{json}: {error}");
        }
        let json = r#"{"bootstrap":true,"name":"c1","address":"127.0.0.1:9001"}"#;
        assert!(parsed(json).unwrap().token.is_none());
        let token = JoinToken {
            secret: crate::membership::join::token_encoding::new_secret(),
            fingerprint: microcluster_client::Fingerprint::of_der(b"x"),
            join_addresses: vec!["127.0.0.1:9001".parse().unwrap()],
        };
        let token = token.encode();
        let json = format!(
            r#"{{"join_token":"{}","name":"c1","address":"127.0.0.1:9001","certificate_names":["db.example"]}}"#,
            token.expose()
        );
        assert!(rejected(&json).message().contains("certificate_names"));
    }

    proptest! {
        #![proptest_config(cases(1000))]

        #[test]
        fn an_accepted_request_has_a_name_and_an_address(
            json in almost(prop_oneof![
                Just(br#"{"bootstrap":true,"name":"c1","address":"127.0.0.1:9001"}"#.to_vec()),
                Just(br#"{"join_token":"eyJzZWNyZXQiOiIifQ==","name":"c1","address":"[::1]:9001","config":{"a":"b"}}"#.to_vec()),
            ]),
        ) {
            if let Ok(request) = serde_json::from_slice::<ControlRequest>(&json) {
                match parse(request.clone(), BootstrapOptions::default()) {
                    Ok(init) => {
                        prop_assert_eq!((Some(&init.name), Some(init.address)), (request.name.as_ref(), request.address));
                        prop_assert!(init.address.port() != 0 && init.token.is_none() == request.bootstrap);
                    }
                    Err(e) => prop_assert_eq!(e.status().as_u16(), 400),
                }
            }
        }
    }
}
