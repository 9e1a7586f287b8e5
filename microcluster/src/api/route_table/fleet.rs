//! Routes for tickets and registered machines.

use super::FILTER_ERRORS;
use super::row::{delete, get, post};
use crate::api::handlers::{registrations, tickets};
use crate::api::limits::body_limits::CONTROL_BODY_MAX;
use crate::api::rbac::{APPROVERS, VIEWERS};
use crate::api::route::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/tickets", "List the tickets", tickets::tickets_list)
            .details("Sorted by name, without their secrets."),
        post("/core/1.0/tickets", "Create a ticket", tickets::ticket_add)
            .body_max(CONTROL_BODY_MAX)
            .details(
                "Machines register with the ticket and wait for approval. The ticket is shown only once. \
                 `expire_after` is in nanoseconds, and defaults to 30 days; 0 means never.",
            )
            .fails(400, "A ticket with automatic approval needs an expiry and a maximum number of uses.")
            .fails(409, "A ticket of that name already exists."),
        delete("/core/1.0/tickets/{name}", "Revoke a ticket", tickets::ticket_revoke)
            .details("Pending registrations with this ticket are deleted. Approved machines still join.")
            .fails(404, "There is no ticket of that name."),
        get("/core/1.0/registrations", "List the registered machines", registrations::registrations_list)
            .groups(&[VIEWERS, APPROVERS])
            .details("Returns those that are not members yet, oldest first.")
            .query(
                "filter",
                "A CEL expression, such as `machine.ticket == 'rack-a'`. `machine` has the fields of the response.",
            )
            .fails_with(FILTER_ERRORS),
        post("/core/1.0/registrations/{fingerprint}", "Approve a machine", registrations::machine_approve)
            .groups(&[APPROVERS])
            .body_max(CONTROL_BODY_MAX)
            .details("The machine then joins. The call is idempotent.")
            .fails(404, "No such machine has registered.")
            .fails(409, "A member, a token or another machine already has the name."),
        delete("/core/1.0/registrations/{fingerprint}", "Reject a machine", registrations::machine_refuse)
            .groups(&[APPROVERS])
            .details("The machine stays rejected until it is approved or has not polled for a day.")
            .fails(404, "No such machine has registered.")
            .fails(409, "The machine is already a member."),
    ]
}
