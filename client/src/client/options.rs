//! The headers and the response limit of a client's requests.

use http::{HeaderName, HeaderValue};

use super::Client;

/// # Request options
impl Client {
    /// Adds a header to every request, replacing any earlier header of that name.
    #[must_use]
    pub fn header(&self, name: HeaderName, value: HeaderValue) -> Self {
        let mut client = self.clone();
        client.headers.insert(name, value);
        client
    }

    /// Marks this client's requests as notifications, which the receiver does not forward.
    #[must_use]
    pub fn notification(&self) -> Self {
        Client { notification: true, ..self.clone() }
    }

    /// Sets the maximum size of a response in bytes. The default is 64 MiB.
    #[must_use]
    pub fn response_limit(&self, bytes: usize) -> Self {
        Client { response_limit: bytes, ..self.clone() }
    }
}
