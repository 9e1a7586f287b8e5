//! The live page and its change feed.

use microcluster::axum::response::Html;
use microcluster::{Access, Endpoint, Resources, action, feed};

pub fn resources() -> Resources {
    let page = action(async || Html(include_str!("page.html")));
    Resources::at("1.0")
        .endpoint(Endpoint::new("page").get(page.access(Access::Open)))
        .endpoint(Endpoint::new("watch").get(feed("booking").access(Access::User)))
}
