//! Pagination of lists.

use http::Method;
use serde::Deserialize;
use serde::de::{DeserializeOwned, Error as _};

use super::Client;
use crate::Error;

#[derive(Deserialize)]
struct Page<T> {
    items: Vec<T>,
    next: Option<String>,
}

impl Client {
    /// Fetches all items of a paginated list: requests `path`, then each page that `next` links to. The
    /// client's timeout and response limit apply to each page.
    ///
    /// ```no_run
    /// # #[derive(serde::Deserialize)]
    /// # struct Host {}
    /// # async fn example(client: microcluster_client::Client) -> Result<(), microcluster_client::Error> {
    /// let hosts: Vec<Host> = client.list("/1.0/hosts?zone=east").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Client::query`]; also [`Error::Body`] if a page links to itself as the next page.
    pub async fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, Error> {
        let (mut path, mut items) = (path.to_owned(), Vec::new());
        loop {
            let page: Page<T> = self.query(Method::GET, &path, ()).await?;
            items.extend(page.items);
            match page.next {
                None => return Ok(items),
                Some(next) if next != path && next.starts_with('/') => path = next,
                Some(next) => {
                    let source = serde_json::Error::custom(format!("{next:?} is not the path of a further page"));
                    return Err(Error::Body { server: self.server().clone(), path, source });
                }
            }
        }
    }
}
