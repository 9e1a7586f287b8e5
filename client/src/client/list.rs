//! Lists that come in pages.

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
    /// All items of a list that a product answers in pages: asks for `path`, and then for each page that `next` names.
    /// The client's timeout and limit apply to each page.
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
    /// As [`Client::query`]; [`Error::Body`] also for a page that names itself as the next one.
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
