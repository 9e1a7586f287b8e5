//! Replaces `shipping` in a build without the `s3` feature.

use microcluster_client::{BucketStatus, Timestamp};

use crate::error::Error;
use crate::node::Node;
use crate::state::State;
use crate::support::metrics::Metrics;

/// Has no values, so the member behaves like any other that was started without a bucket.
pub(crate) enum Shipping {}

impl Shipping {
    pub async fn ship_log(&self, _: &State, _: &Node) {
        match *self {}
    }

    pub async fn flush(&self, _: &Node) -> Result<BucketStatus, Error> {
        match *self {}
    }

    pub async fn take_over(&self, _: &Node) -> Result<BucketStatus, Error> {
        match *self {}
    }

    pub async fn flush_before_stop(&self, _: &Node) {
        match *self {}
    }

    pub async fn flush_after_stop(&self, _: &Node, _has_led: bool) {
        match *self {}
    }

    pub fn status(&self, _: Timestamp) -> BucketStatus {
        match *self {}
    }

    pub fn measure(&self, _: Timestamp, _: &Metrics) {
        match *self {}
    }
}
