//! `/inventory`: the live web page, embedded in the binary. The files are public; the data requires authentication.

use microcluster::axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use microcluster::{Access, Action, Endpoint, Resources, Response, action};

pub(crate) fn files() -> Resources {
    Resources::at("inventory")
        .endpoint(Endpoint::new("").get(file("text/html; charset=utf-8", include_str!("page/page.html"))))
        .endpoint(Endpoint::new("page.css").get(file("text/css", include_str!("page/page.css"))))
        .endpoint(Endpoint::new("page.js").get(file("text/javascript", include_str!("page/page.js"))))
}

fn file(content_type: &'static str, text: &'static str) -> Action {
    let headers = [(CONTENT_TYPE, content_type), (CONTENT_SECURITY_POLICY, "default-src 'self'")];
    action(async move || Response::raw((headers, text))).access(Access::Open)
}
