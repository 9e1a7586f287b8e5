//! Fleet provisioning calls: member labels and roles, tickets, and registrations.

use http::Method;

use super::Client;
use crate::{
    Approval, Error, Fingerprint, Member, MemberUpdate, Name, RegistrationRecord, RoleWish, Secret, TicketRecord,
    TicketRequest, path_segment,
};

/// # Fleet provisioning
impl Client {
    /// Lists the members that match a filter. The filter is a CEL expression over `member`, which has
    /// the fields of a [`Member`], and `time_since_heartbeat`.
    ///
    /// ```no_run
    /// # async fn example(client: microcluster_client::Client) -> Result<(), microcluster_client::Error> {
    /// for member in client.cluster_members_where("member.labels['rack'] == 'a1'").await? {
    ///     println!("{}", member.name);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Error`]; 400 for an invalid filter, 501 if the daemon was built without filters.
    pub async fn cluster_members_where(&self, filter: &str) -> Result<Vec<Member>, Error> {
        self.query(Method::GET, &filtered("/core/1.0/cluster", filter), ()).await
    }

    /// Updates a member's labels and returns the member.
    ///
    /// # Errors
    /// See [`Error`]; 404 when no member has this name.
    pub async fn update_cluster_member(&self, name: &Name, update: &MemberUpdate) -> Result<Member, Error> {
        self.query(Method::PATCH, &format!("/core/1.0/cluster/{name}"), update).await
    }

    /// Sets whether a member may vote and lead. For the name of an unused join token, this applies from the join on.
    ///
    /// # Errors
    /// See [`Error`]; 409 when no other member may vote, 503 while some members run an earlier version.
    #[doc(alias = "set_voter_eligibility")]
    pub async fn wish_role(&self, name: &Name, wish: RoleWish) -> Result<(), Error> {
        self.empty(Method::PUT, &format!("/core/1.0/cluster/{name}/role"), wish).await
    }

    /// Lists the tickets by name.
    ///
    /// # Errors
    /// See [`Error`]. All ticket and registration calls fail with 503 while some members run an earlier
    /// version.
    pub async fn tickets(&self) -> Result<Vec<TicketRecord>, Error> {
        self.query(Method::GET, "/core/1.0/tickets", ()).await
    }

    /// Creates a ticket and returns the encoded [`Ticket`](crate::Ticket). It cannot be retrieved again.
    ///
    /// # Errors
    /// See [`Error`]; 409 if a ticket with this name exists.
    pub async fn add_ticket(&self, request: &TicketRequest) -> Result<Secret, Error> {
        self.query(Method::POST, "/core/1.0/tickets", request).await
    }

    /// Revokes a ticket and deletes its pending registrations.
    ///
    /// # Errors
    /// See [`Error`]; 404 when there is no such ticket.
    pub async fn revoke_ticket(&self, name: &Name) -> Result<(), Error> {
        self.empty(Method::DELETE, &format!("/core/1.0/tickets/{name}"), ()).await
    }

    /// Lists the machines that have registered but not yet joined, oldest first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn registrations(&self) -> Result<Vec<RegistrationRecord>, Error> {
        self.query(Method::GET, "/core/1.0/registrations", ()).await
    }

    /// Lists the registered machines that match a filter. The filter is a CEL expression over
    /// `machine`, which has the fields of a [`RegistrationRecord`].
    ///
    /// # Errors
    /// See [`Error`]; 400 for an invalid filter, 501 if the daemon was built without filters.
    pub async fn registrations_where(&self, filter: &str) -> Result<Vec<RegistrationRecord>, Error> {
        self.query(Method::GET, &filtered("/core/1.0/registrations", filter), ()).await
    }

    /// Approves a machine, which then joins. Returns its registration with the assigned member name.
    ///
    /// # Errors
    /// See [`Error`]; 404 when no such machine has registered, 409 when the name is taken.
    pub async fn approve(&self, machine: &Fingerprint, approval: &Approval) -> Result<RegistrationRecord, Error> {
        self.query(Method::POST, &format!("/core/1.0/registrations/{machine}"), approval).await
    }

    /// Rejects a machine. The rejection holds until the machine is approved or makes no contact for a day.
    ///
    /// # Errors
    /// See [`Error`]; 404 when no such machine has registered.
    #[doc(alias = "reject")]
    pub async fn refuse(&self, machine: &Fingerprint) -> Result<(), Error> {
        self.empty(Method::DELETE, &format!("/core/1.0/registrations/{machine}"), ()).await
    }
}

/// A path with a filter in its query.
fn filtered(path: &str, filter: &str) -> String {
    format!("{path}?filter={}", path_segment(filter))
}
