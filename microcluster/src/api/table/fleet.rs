//! The routes of tickets, and of the machines that have registered.

use super::row::{delete, get, post};
use super::{CONTROL_BODY_MAX, FILTER_ERRORS};
use crate::api::groups::{APPROVERS, VIEWERS};
use crate::api::handlers::{registrations, tickets};
use crate::api::routes::Route;
use crate::cluster::schema;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/tickets", "List the tickets", tickets::tickets_list)
            .since(schema::fleet_version())
            .details("By name, without their secrets."),
        post("/core/1.0/tickets", "Make a ticket", tickets::ticket_add)
            .body_max(CONTROL_BODY_MAX)
            .since(schema::fleet_version())
            .details(
                "Machines register with it, and wait for their approval. The cluster does not show the ticket again. \
                 `expire_after` is in nanoseconds; 0 means never.",
            )
            .fails(400, "A ticket that approves by itself needs an expiry and a number of uses.")
            .fails(409, "There is a ticket of that name."),
        delete("/core/1.0/tickets/{name}", "Revoke a ticket", tickets::ticket_revoke)
            .since(schema::fleet_version())
            .details("The cluster forgets the machines that wait with it. Approved machines join.")
            .fails(404, "There is no ticket of that name."),
        get("/core/1.0/registrations", "List the machines that have registered", registrations::registrations_list)
            .groups(&[VIEWERS, APPROVERS])
            .since(schema::fleet_version())
            .details("Those that are no members yet, oldest first.")
            .query(
                "filter",
                "An expression in CEL, such as `machine.ticket == 'rack-a'`. `machine` has the fields of the answer.",
            )
            .fails_with(FILTER_ERRORS),
        post("/core/1.0/registrations/{fingerprint}", "Approve a machine", registrations::machine_approve)
            .groups(&[APPROVERS])
            .body_max(CONTROL_BODY_MAX)
            .since(schema::fleet_version())
            .details("The machine joins. The call can be repeated.")
            .fails(404, "No such machine has registered.")
            .fails(409, "A member, a token or another machine has the name."),
        delete("/core/1.0/registrations/{fingerprint}", "Refuse a machine", registrations::machine_refuse)
            .groups(&[APPROVERS])
            .since(schema::fleet_version())
            .details("It stays refused until it is approved, or does not ask for a day.")
            .fails(404, "No such machine has registered.")
            .fails(409, "The machine is a member already."),
    ]
}
